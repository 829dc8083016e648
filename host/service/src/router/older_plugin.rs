//! Shards whose key-value store is older than this node.
//!
//! A store rejects a command that it does not know, so nothing is partly applied. Its "unknown tag"
//! error does not help the caller, though.

use raft_kv_plugin_kv::protocol::failure;
use raft_kv_storage::Slot;

use super::RequestRouter;
use crate::{FailureKind, KeyspaceId, ServiceError, metrics::OperationKind};

impl RequestRouter {
    /// Turns an older key-value store's rejection into an error that says what to do.
    pub(crate) fn explain(
        &self,
        error: &mut ServiceError,
        keyspace: KeyspaceId,
        slot: Slot,
        operation: OperationKind,
    ) {
        let ServiceError::Plugin { kind: FailureKind::Failed, code: failure::MALFORMED, message } =
            &*error
        else {
            return;
        };
        if !names_unknown_part(message) {
            return;
        }
        let Some(what) = newer_ability(operation) else { return };
        let (shard, version) = self.store_of(keyspace, slot);
        *error = ServiceError::Conflict {
            message: format!(
                "shard {shard} runs {version}, which cannot {what} ({message}): activate a newer \
                 version of the plugin kv"
            ),
        };
    }

    /// The name of a slot's shard, and a description of its plugin.
    fn store_of(&self, keyspace: KeyspaceId, slot: Slot) -> (String, String) {
        let older = || "an older version of kv".to_owned();
        let Ok(route) = self.routing.table().owner(keyspace, slot).cloned() else {
            return (String::new(), older());
        };
        let here = self.machine.shard(route.group).and_then(|shard| shard.module().cloned());
        let module = here.or_else(|| {
            let copy = self.meta.copy();
            self.machine.plugin(&copy.shards.get(&route.group)?.plugin)
        });
        let version = module.map(|module| format!("kv {}", module.info().manifest.version));
        (route.name.to_string(), version.unwrap_or_else(older))
    }
}

/// Whether a store refused a tag, flag or condition that it does not know. It has one code for all
/// malformed commands, and an older store cannot be changed, so only its text tells. Later versions
/// put a sentence before the reason.
fn names_unknown_part(message: &str) -> bool {
    message.rsplit_once(": ").map_or(message, |(_, reason)| reason).starts_with("unknown ")
}

/// The feature that a store lacks if it rejects a well-formed operation. Every version has puts and
/// deletes, so only their newer options can be missing.
fn newer_ability(operation: OperationKind) -> Option<&'static str> {
    match operation {
        OperationKind::Put => Some("set or keep the time to live as this put asks"),
        OperationKind::Delete => Some("compare versions before it deletes"),
        OperationKind::Increment => Some("carry out this increment"),
        OperationKind::Atomic => Some("carry out this atomic request"),
        // Raw commands and queries are encoded by the caller.
        OperationKind::Get | OperationKind::Scan | OperationKind::Apply | OperationKind::Query => {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use raft_kv_plugin_kv::protocol::Malformed;

    use super::*;

    #[test]
    fn only_the_stores_refusals_of_unknown_parts_are_blamed_on_its_age() {
        let is_blamed = |refusal: Malformed| names_unknown_part(&refusal.to_string());
        let unknown =
            [Malformed::UnknownTag(9), Malformed::UnknownFlags(9), Malformed::UnknownCondition(9)];
        assert!(unknown.into_iter().all(is_blamed));
        let damaged =
            [Malformed::Truncated("key"), Malformed::Trailing("key"), Malformed::NotABool(9)];
        assert!(!damaged.into_iter().any(is_blamed));
    }
}
