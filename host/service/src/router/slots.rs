//! Queries, commands and wakes that the node itself sends to slots. The first two have an empty routing key, which
//! no client and no message can have.

use bytes::Bytes;
use raft_kv_storage::Slot;
use raft_lite::Command;

use super::RequestRouter;
use crate::{
    CallOptions, Consistency, Reply, RequestKind, ServiceError, metrics::OperationKind,
    routing::ShardRoute, writes::Asked,
};

impl RequestRouter {
    /// Runs one query in each of these slots of a shard. The caller has checked the user's roles.
    pub(crate) async fn query_slots(
        &self,
        (route, slots): (&ShardRoute, &[Slot]),
        request: Bytes,
        consistency: Consistency,
        options: CallOptions,
    ) -> Result<Vec<Reply>, ServiceError> {
        let query = |slot: &Slot| Command {
            slot: slot.0,
            key: Some(Bytes::new()),
            payload: request.clone(),
            ..Command::default()
        };
        let commands: Vec<_> = slots.iter().map(query).collect();
        let operations = vec![OperationKind::Query; slots.len()];
        let asked = Asked { commands: &commands, operations: &operations };
        let options = CallOptions { direct: false, ..options };
        self.run_on_shard(RequestKind::Query(consistency), route, asked, options).await
    }

    /// Runs a command that removes data. The caller has checked the user's roles.
    pub(crate) async fn apply_to_slot(
        &self,
        route: &ShardRoute,
        command: Command,
        options: CallOptions,
    ) -> Reply {
        let command = Command { key: Some(Bytes::new()), ..command };
        let reply = self.wake_slot(route, command, options).await?.pop();
        reply.unwrap_or_else(|| Err(ServiceError::Internal("no reply".to_owned())))
    }

    /// Runs a wake that adds no data. The caller has checked the user's roles.
    pub(crate) async fn wake_slot(
        &self,
        route: &ShardRoute,
        wake: Command,
        options: CallOptions,
    ) -> Result<Vec<Reply>, ServiceError> {
        let asked = Asked { commands: &[wake], operations: &[OperationKind::Apply] };
        let options = CallOptions { direct: false, makes_room: true, caller: None, ..options };
        self.run_on_shard(RequestKind::Apply, route, asked, options).await
    }
}
