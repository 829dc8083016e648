//! The plugin, the limits and the configuration that a switch gives a shard.

use bytes::Bytes;
use raft_kv_topology::{
    Allowance, PluginId, Previous, ShardChange, ShardDescriptor,
    meta::{Activate, Activation, Direction, Switch},
};
use raft_lite::GroupId;

use crate::call::Call;

pub(super) struct Goal {
    pub(super) plugin: PluginId,
    pub(super) allowance: Allowance,
    pub(super) config: Bytes,
}

impl Goal {
    /// The goal of an activation for a shard that has this configuration.
    pub(super) fn of_terms(terms: &Activation, plugin: PluginId, config: &Bytes) -> Self {
        let config = terms.config.as_ref().unwrap_or(config).clone();
        Goal { plugin, allowance: terms.allowance(), config }
    }

    pub(super) fn of_switch(activate: &Activate, switch: &Switch) -> Self {
        match activate.direction {
            Direction::Forward => Goal::of_terms(&activate.terms, switch.to, &switch.config_before),
            Direction::Back => {
                let Previous { allowance, config, .. } = switch.previous_before.clone();
                Goal { plugin: switch.to, allowance, config }
            }
        }
    }

    pub(super) fn of_undo(switch: &Switch) -> Self {
        let config = switch.config_before.clone();
        Goal { plugin: switch.from, allowance: switch.allowance_before, config }
    }

    /// Fresh instances do not count: the guard may order them at any time.
    pub(super) fn is_like(&self, other: &Goal) -> bool {
        self.plugin == other.plugin
            && self.allowance.has_limits_of(&other.allowance)
            && self.config == other.config
    }

    pub(super) fn is_met_by(&self, shard: &ShardDescriptor) -> bool {
        let config = shard.config.clone();
        self.is_like(&Goal { plugin: shard.plugin, allowance: shard.allowance, config })
    }

    pub(super) fn into_trial(self, group: GroupId, force: bool) -> Call {
        Call::try_switch(group, &self.plugin, self.allowance, self.config, force)
    }

    pub(super) fn into_change(self, force: bool, restores: Option<Previous>) -> ShardChange {
        let Goal { plugin, allowance, config } = self;
        ShardChange::Activate { plugin, allowance, config, force, restores }
    }
}

#[cfg(test)]
mod tests {
    use raft_kv_topology::meta::ActivateStep;

    use super::*;

    /// Else an activation would be done again, or not be undone.
    #[test]
    fn a_shard_runs_its_plugin_whatever_the_guard_decides_meanwhile() {
        let allowance = Allowance { fuel: 7, ..Allowance::default() };
        let guarded = Allowance { fresh_instances: true, ..allowance };
        let shard =
            ShardDescriptor { plugin: [1; 32], allowance: guarded, ..ShardDescriptor::default() };
        let runs =
            |plugin, allowance| Goal { plugin, allowance, config: Bytes::new() }.is_met_by(&shard);
        assert!(runs([1; 32], allowance));
        assert!(!runs([2; 32], allowance));
        assert!(!runs([1; 32], Allowance::default()));
    }

    #[test]
    fn an_undone_switch_leaves_instances_as_they_were() {
        let allowance = Allowance { fuel: 7, fresh_instances: true, ..Allowance::default() };
        let switch =
            Switch::of(&ShardDescriptor { allowance, ..ShardDescriptor::default() }, [2; 32]);
        let back = Activate {
            terms: Default::default(),
            direction: Direction::Back,
            slots: Vec::new(),
            switched: Default::default(),
            step: ActivateStep::Activate,
        };
        assert_eq!(switch.allowance_before, allowance);
        assert_eq!(Goal::of_switch(&back, &switch).allowance, Allowance::default());
    }
}
