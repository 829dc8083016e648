//! The caps on the plugin limits that a keyspace's admin may set.

use raft_kv_engine::limits_of;
use raft_kv_storage::Allowance;
use raft_kv_topology::meta::RollBackRequest;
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

impl SwitchFront {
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
