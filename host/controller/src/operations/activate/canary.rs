//! The canary: the shard that runs a plugin first, and what it is judged by.

use std::collections::BTreeSet;

use raft_kv_topology::{
    ShardDescriptor,
    meta::{Activate, ActivateStep, OperationKind},
};
use raft_lite::{GroupId, Index};

use super::{Purpose, Switching, heirs, look};
use crate::{
    attempt::{Attempt, Next, wait},
    call::{Look, ONLY_PROBES},
    exchange::Reply,
};

/// One round of looks at the canary and at the shards split off it.
pub(crate) struct Watch {
    name: String,
    /// The group that the canary's switch is on record for.
    switched: GroupId,
    /// Whether the canary's time was over when the round began.
    is_over: bool,
    left: BTreeSet<GroupId>,
    /// Whether a command or a query has succeeded.
    has_evidence: bool,
    /// Whether one of them was not a probe of `deploy`.
    has_live_call: bool,
    warnings: Vec<String>,
}

impl Switching<'_> {
    /// A fault of the plugin or a replica that differs rolls the activation back at once. Failure codes
    /// are compared at the end, so that a burst does not decide.
    pub(super) fn watch_canary(&self, until_ms: u64) -> Next {
        let (copy, Activate { terms, switched, .. }) = (self.at.copy, self.activate);
        let name = terms.canary.as_ref().map(|canary| canary.shard.clone()).unwrap_or_default();
        let Ok(shard) = copy.shard_in(terms.keyspace, &name) else {
            return self.give_up(format!("shard {name} is gone"));
        };
        // The canary is switched first; it has another group by now if it was rebuilt.
        let own = switched.get_key_value(&shard.group);
        let Some((&first, switch)) = own.or(switched.first_key_value()) else {
            return self.go_on(self.activate.clone());
        };
        self.watch_next(Watch {
            name,
            switched: first,
            is_over: self.at.cx.unix_ms >= until_ms,
            left: heirs(copy, first, switch).into_iter().chain([shard.group]).collect(),
            has_evidence: false,
            has_live_call: false,
            warnings: Vec::new(),
        })
    }

    fn watch_next(&self, mut watch: Watch) -> Next {
        if let Some(group) = watch.left.pop_first() {
            return look(group, Purpose::Watch(Box::new(watch)));
        }
        let name = &watch.name;
        if !watch.is_over {
            return wait(format!("the canary, shard {name}, is watched"));
        }
        if !watch.has_evidence {
            return self.give_up(format!(
                "no command or query succeeded on the canary, shard {name}: send it requests, watch \
                 it for longer, or activate without a canary"
            ));
        }
        if !watch.has_live_call {
            watch.warnings.push(format!("on the canary, shard {name}, {ONLY_PROBES}"));
        }
        let mut after = self.activate.clone();
        if let Some(switch) = after.switched.get_mut(&watch.switched) {
            watch.warnings.extend(switch.warning.take());
            switch.warning = Some(watch.warnings.join("; ")).filter(|warning| !warning.is_empty());
        }
        self.go_on(after)
    }

    /// Judges one of the watched shards. Followers answer queries too, so every replica counts.
    pub(super) fn judge(&self, mut watch: Watch, leader: Look, replicas: Reply) -> Next {
        let shard = leader.record.clone();
        let switch = &self.activate.switched[&watch.switched];
        let place = format!("on the canary, shard {}", shard.name);
        // A change of limits alone has the index of an older switch, and makes no replicas differ.
        let is_new = switch.from != switch.to;
        if is_new && has_differed(self.at, &shard, switch.index.unwrap_or(0)) {
            return self.give_up(format!("the replicas' states differed {place}"));
        }
        // The counts of a replica that lags are those of an earlier activation.
        let has_switched = |Look { record, .. }: &Look| {
            record.activated_at == shard.activated_at && record.runs_like(&shard)
        };
        let replicas = replicas.responses().filter_map(|answer| Look::of(answer.ok()?.replica?));
        let mut warning = None;
        for look in [leader].into_iter().chain(replicas.filter(has_switched)) {
            if look.plugin_faults > 0 {
                return self.give_up(format!(
                    "{} commands or queries failed by the plugin's fault {place} (the first: {})",
                    look.plugin_faults, look.plugin_first_fault
                ));
            }
            if watch.is_over && !look.plugin_regression.is_empty() {
                return self.give_up(format!("{} {place}", look.plugin_regression));
            }
            watch.has_evidence |= look.plugin_successes > 0;
            if look.plugin_warning != ONLY_PROBES {
                watch.has_live_call |= look.plugin_successes > 0;
                warning = warning.or(Some(look.plugin_warning).filter(|text| !text.is_empty()));
            }
        }
        watch.warnings.extend(warning.map(|warning| format!("{place}, {warning}")));
        self.watch_next(watch)
    }

    /// Goes on with the other shards.
    fn go_on(&self, after: Activate) -> Next {
        self.at.step(OperationKind::Activate(Activate { step: ActivateStep::Activate, ..after }))
    }
}

/// Whether the guard has fenced a replica of a shard for its state at or after `since`, an index as
/// plugins see it. Such a replica is still halted, or its rebuild is on record.
fn has_differed(at: &Attempt<'_>, shard: &ShardDescriptor, since: u64) -> bool {
    let Attempt { cx, copy, operation, .. } = at;
    let is_since =
        |differed_at: Option<Index>| differed_at.is_some_and(|at| shard.shown_index(at) >= since);
    let is_halted = shard.nodes.values().any(|node| {
        cx.observed
            .replica(node, shard.group, cx.now)
            .is_some_and(|seen| is_since(seen.differed_at))
    });
    is_halted
        || copy.operations.values().any(|other| {
            other.id > operation.id
                && other.kind.group() == Some(shard.group)
                && is_since(other.origin.differed_at())
        })
}
