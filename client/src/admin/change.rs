//! The changes of a cluster, and the calls that begin them. Both follow from `admin.proto`.

use std::time::SystemTime;

use raft_kv_proto::{message, operation_calls, v1};
use tonic::{Response, Status};

use super::{Activation, Removal, Rollback};
use crate::rpc::{Connection, admin};

/// A request to begin a change.
#[derive(Clone, Debug)]
pub(super) struct Begin {
    pub change: Change,
    pub timeout_ms: u64,
    pub request_id: u64,
}

type Answer = Result<Response<Option<v1::ClusterOperation>>, Status>;

/// Defines `Change` and `send` from the table of operations.
macro_rules! changes {
    ($(
        #[$doc:meta]
        $name:ident = $method:ident($request:ident) -> $response:ident {
            $(#[$field_doc:meta] $field:ident = $in_message:ident: $type:ty,)*
        }
    )*) => {
        /// A cluster change that takes several steps. Shards are identified by name, and nodes by
        /// id.
        ///
        /// Before a rebuild, [`Admin::try_rebuild`](super::Admin::try_rebuild) says what may be lost.
        #[derive(Clone, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Change {
            $(#[$doc] $name { $(#[$field_doc] $field: $type,)* },)*
            /// Switches shards to another plugin, one after the other.
            ActivatePlugin(Activation),
            /// [`Change::RollBackPlugin`] with all of its options.
            RollBack(Rollback),
            /// [`Change::RemoveNode`] or [`Change::RemoveReplica`] with all of its options.
            Remove(Removal),
        }

        /// Sends the request to a node.
        pub(super) async fn send(channel: Connection, begin: Begin) -> Answer {
            let Begin { change, timeout_ms, request_id } = begin;
            let mut admin = admin(channel);
            Ok(match change {
                $(Change::$name { $($field),* } => {
                    let request = message!(v1::$request {
                        $($in_message: $field,)*
                        timeout_ms,
                        request_id,
                    });
                    admin.$method(request).await?.map(|answer| answer.operation)
                })*
                Change::Remove(removal) => removal.send(&mut admin, timeout_ms, request_id).await?,
                Change::RollBack(rollback) => {
                    let request = rollback.request(timeout_ms, request_id);
                    admin.roll_back_plugin(request).await?.map(|answer| answer.operation)
                }
                Change::ActivatePlugin(activation) => {
                    let request = activation.request(false);
                    let request = message!(v1::ActivatePluginRequest { timeout_ms, request_id, ..request });
                    admin.activate_plugin(request).await?.map(|answer| answer.operation)
                }
            })
        }
    };
}

operation_calls!(changes);

pub(super) fn rebuild(shard: &str, from: &str, force: bool) -> v1::RebuildShardRequest {
    let (shard, from) = (shard.to_owned(), from.to_owned());
    message!(v1::RebuildShardRequest { shard, from, force })
}

/// A request to set a shard's time; `None` selects the cluster's time.
pub(super) fn time(shard: &str, to: Option<SystemTime>) -> v1::SetShardTimeRequest {
    let since_1970 = |to: SystemTime| to.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    // 0 stands for none.
    let unix_ms = |to| u64::try_from(since_1970(to).as_millis()).unwrap_or(u64::MAX).max(1);
    let (shard, to_unix_ms) = (shard.to_owned(), to.map_or(0, unix_ms));
    message!(v1::SetShardTimeRequest { shard, to_unix_ms, dry_run: false })
}

pub(super) fn replica(shard: &str, node: &str) -> v1::ReplicaRequest {
    let (shard, node) = (shard.to_owned(), node.to_owned());
    message!(v1::ReplicaRequest { shard, node, timeout_ms: 0, request_id: 0 })
}
