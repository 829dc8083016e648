//! Queries, commands and wakes that the node itself sends to slots. The first two have an empty routing key, which
//! no client and no message can have.

use bytes::Bytes;
use raft_kv_engine::ShardReader;
use raft_kv_storage::Slot;
use raft_lite::Command;

use super::RequestRouter;
use crate::{
    CallOptions, Consistency, Reply, RequestKind, ServiceError, metrics::OperationKind,
    routing::ShardRoute, writes::Asked,
};

fn queries_of(slots: &[Slot], request: &Bytes) -> Vec<Command> {
    let query = |slot: &Slot| Command {
        slot: slot.0,
        key: Some(Bytes::new()),
        payload: request.clone(),
        ..Command::default()
    };
    slots.iter().map(query).collect()
}

impl RequestRouter {
    /// Runs one query in each of these slots of a shard. The caller has checked the user's roles.
    pub(crate) async fn query_slots(
        &self,
        (route, slots): (&ShardRoute, &[Slot]),
        request: Bytes,
        consistency: Consistency,
        options: CallOptions,
    ) -> Result<Vec<Reply>, ServiceError> {
        let commands = queries_of(slots, &request);
        let operations = vec![OperationKind::Query; slots.len()];
        let asked = Asked { commands: &commands, operations: &operations };
        let options = CallOptions { direct: false, ..options };
        self.run_on_shard(RequestKind::Query(consistency), route, asked, options).await
    }

    /// The same in a snapshot of the shard.
    pub(crate) async fn query_slots_in(
        &self,
        reader: &ShardReader,
        (route, slots): (&ShardRoute, &[Slot]),
        request: Bytes,
        options: CallOptions,
    ) -> Result<Vec<Reply>, ServiceError> {
        let queries = queries_of(slots, &request);
        let mut replies = self.reads.query_snapshot(route, reader, &queries, options).await?;
        for (query, reply) in queries.iter().zip(&mut replies) {
            if let Err(error) = reply {
                self.fuel.explain_fuel(error, route.keyspace, query, OperationKind::Query);
            }
        }
        Ok(replies)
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

    /// Runs an order for the engine, within the quotas. `write` has its slot, protocol and session. If the order
    /// could not be made, a retry still gets its first answer. The caller has checked the user's roles.
    pub(crate) async fn order_slot(
        &self,
        route: &ShardRoute,
        write: Command,
        order: Result<Bytes, ServiceError>,
        options: CallOptions,
    ) -> Reply {
        let options = CallOptions { direct: false, makes_room: false, caller: None, ..options };
        let payload = match order {
            Ok(payload) => payload,
            Err(refusal) if write.session == 0 => return Err(refusal),
            Err(refusal) => {
                let write = Command { payload: Bytes::new(), ..write };
                return self
                    .answer_in(write.session, &write, options)
                    .await
                    .unwrap_or(Err(refusal));
            }
        };
        let commands = [Command { key: Some(Bytes::new()), payload, ..write }];
        let asked = Asked { commands: &commands, operations: &[OperationKind::Apply] };
        let reply = self.run_on_shard(RequestKind::Apply, route, asked, options).await?.pop();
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
