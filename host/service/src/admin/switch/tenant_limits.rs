//! The caps on the plugin limits that a keyspace's admin may set, and the fuel that a new keyspace gets within them.

use raft_kv_engine::{SHIPPED_PLUGINS, limits_of};
use raft_kv_proto::{FeatureLevel, keyspace::RestoreMark};
use raft_kv_storage::Allowance;
use raft_kv_topology::meta::{CreateKeyspaceRequest, NEW_KEYSPACE_FUEL, RollBackRequest};
use raft_kv_users::Role;

use super::SwitchFront;
use crate::{KeyspaceId, ServiceError, admin::cluster::plugin_of, caller};

/// The most that users without the cluster's role `admin` may raise a plugin's limits to. 0 is no cap.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TenantLimits {
    /// Fuel for each command.
    pub fuel: u64,
    /// Bytes of memory of an instance.
    pub memory_bytes: u64,
}

impl TenantLimits {
    /// The fuel that a creation is stored with. It stays 0, the sandbox's default, where that is meant: in a restore,
    /// for a shipped plugin, whose bounds are made for that default, and below a cap that allows no more.
    fn fuel_for(self, creation: &CreateKeyspaceRequest, level: FeatureLevel) -> u64 {
        let plugin = &*creation.plugin;
        let is_shipped =
            plugin.is_empty() || SHIPPED_PLUGINS.iter().any(|(name, _)| *name == plugin);
        let fuel =
            if self.fuel == 0 { NEW_KEYSPACE_FUEL } else { self.fuel.min(NEW_KEYSPACE_FUEL) };
        let is_raised = creation.allowance.fuel == 0
            && level >= FeatureLevel::DEFAULTS
            && !is_shipped
            && !RestoreMark::closes(creation.quota.max_rate)
            && fuel > limits_of(creation.allowance).fuel_per_command;
        if is_raised { fuel } else { creation.allowance.fuel }
    }
}

impl SwitchFront {
    /// Gives a new keyspace its fuel, if the request names none. The number is replicated with the creation.
    pub(crate) async fn fill_in_fuel(&self, creation: &mut CreateKeyspaceRequest) {
        if self.meta.level() < FeatureLevel::DEFAULTS {
            // The copy of meta may be behind.
            self.meta_client.catch_up_briefly().await;
        }
        creation.allowance.fuel = self.tenant_limits.fuel_for(creation, self.meta.level());
    }

    /// Checks the limits of an activation against the caller's caps.
    pub(crate) async fn check_caps(
        &self,
        keyspace: KeyspaceId,
        wanted: Allowance,
    ) -> Result<(), ServiceError> {
        let Some(user) = self.capped_user().await else { return Ok(()) };
        self.check_raise(user, keyspace, wanted)
    }

    /// The same for the limits that a rollback restores.
    pub(crate) async fn check_rollback_caps(
        &self,
        request: &RollBackRequest,
    ) -> Result<(), ServiceError> {
        let Some(user) = self.capped_user().await else { return Ok(()) };
        let copy = self.meta.copy().clone();
        copy.shards_among(request.keyspace, &request.shards)
            .filter(|shard| plugin_of(&self.machine, &copy, &shard.plugin).name == request.plugin)
            .try_for_each(|shard| {
                self.check_raise(user, request.keyspace, shard.previous_allowance)
            })
    }

    /// The caller's name if caps apply to it. The copy of meta is brought up to date then.
    async fn capped_user(&self) -> Option<&'static str> {
        let user = caller::user().filter(|_| self.tenant_limits != TenantLimits::default())?;
        user.check_role(Role::Admin).err()?;
        self.meta_client.catch_up_briefly().await;
        Some(user.name())
    }

    /// A keyspace may keep a limit that is above its cap.
    fn check_raise(
        &self,
        user: &'static str,
        keyspace: KeyspaceId,
        wanted: Allowance,
    ) -> Result<(), ServiceError> {
        let copy = self.meta.copy().clone();
        let check = |name: &str, cap: u64, of: fn(Allowance) -> u64| {
            let present = copy.shards_among(keyspace, &[]).map(|shard| of(shard.allowance));
            let (asked, most) = (of(wanted), present.fold(cap, u64::max));
            if cap == 0 || asked <= most {
                return Ok(());
            }
            let message = format!(
                "this would raise the plugin's {name} to {asked}, and user {user} may set at most \
                 {most} (tenant-limits.{name}): activate the version with a lower limit, or ask \
                 the cluster's admin"
            );
            Err(ServiceError::PermissionDenied { user, role: Role::Admin, message })
        };
        let TenantLimits { fuel, memory_bytes } = self.tenant_limits;
        check("fuel", fuel, |one| limits_of(one).fuel_per_command)?;
        check("memory-bytes", memory_bytes, |one| limits_of(one).memory_bytes as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_keyspace_of_an_uploaded_plugin_gets_more_fuel_and_only_up_to_the_cap() {
        let new = CreateKeyspaceRequest { plugin: "shop".into(), ..Default::default() };
        let fuel = |cap, creation: &CreateKeyspaceRequest| {
            TenantLimits { fuel: cap, memory_bytes: 0 }.fuel_for(creation, FeatureLevel::DEFAULTS)
        };
        let caps = [0, 4_000_000_000, 300_000_000, 1_000_000];
        assert_eq!(caps.map(|cap| fuel(cap, &new)), [2_000_000_000, 2_000_000_000, 300_000_000, 0]);
        assert_eq!(TenantLimits::default().fuel_for(&new, FeatureLevel::SAFETY), 0);

        let (mut named, mut restored) = (new.clone(), new.clone());
        named.allowance.fuel = 7;
        restored.quota.max_rate = RestoreMark::Closed.on(0);
        let shipped = CreateKeyspaceRequest { plugin: "etcd".into(), ..new };
        let unnamed = CreateKeyspaceRequest::default();
        assert_eq!([named, restored, shipped, unnamed].map(|one| fuel(0, &one)), [7, 0, 0, 0]);
    }
}
