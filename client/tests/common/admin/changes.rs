//! The calls of the test node that begin an operation.

use raft_kv_proto::message;

use super::*;

impl Begins for Node {
    fn create_shard(
        &self,
        request: Request<v1::CreateShardRequest>,
    ) -> Answer<v1::OperationResponse> {
        let v1::CreateShardRequest { shard, nodes, request_id, .. } = request.into_inner();
        let description = format!("create {shard} on {}", nodes.join(","));
        self.operate(&shard, description, request_id).map(operation)
    }

    fn delete_shard(
        &self,
        request: Request<v1::DeleteShardRequest>,
    ) -> Answer<v1::OperationResponse> {
        let v1::DeleteShardRequest { shard, force, request_id, .. } = request.into_inner();
        let description = format!("delete {shard}, force {force}");
        self.operate(&shard, description, request_id).map(operation)
    }

    fn migrate_shard(
        &self,
        request: Request<v1::MigrateShardRequest>,
    ) -> Answer<v1::OperationResponse> {
        let v1::MigrateShardRequest { shard, from, to, request_id, .. } = request.into_inner();
        let description = format!("migrate {shard} from {from} to {to}");
        self.operate(&shard, description, request_id).map(operation)
    }

    fn split_shard(
        &self,
        request: Request<v1::SplitShardRequest>,
    ) -> Answer<v1::OperationResponse> {
        let v1::SplitShardRequest { shard, new_shards, request_id, .. } = request.into_inner();
        let description = format!("split {shard} into {}", new_shards.join(","));
        self.operate(&shard, description, request_id).map(operation)
    }

    fn rebuild_shard(
        &self,
        request: Request<v1::RebuildShardRequest>,
    ) -> Answer<v1::RebuildShardResponse> {
        let v1::RebuildShardRequest { shard, from, force, dry_run, request_id, .. } =
            request.into_inner();
        if dry_run {
            let replica = message!(v1::ShardReplica {
                node_id: from,
                state: "halted".into(),
                reason: "its disk broke".into(),
                applied_index: 5,
                commit_index: 6,
                last_index: 6,
                state_hash: "00000000000000aa".into(),
            });
            let may_be_lost = vec!["entry 6: committed".to_owned()];
            let (operation, replicas) = (None, vec![replica]);
            return Ok(Response::new(message!(v1::RebuildShardResponse {
                operation,
                replicas,
                may_be_lost,
            })));
        }
        let description = format!("rebuild {shard} from {from}, force {force}");
        let operation = Some(self.operate(&shard, description, request_id)?);
        Ok(Response::new(message!(v1::RebuildShardResponse { operation })))
    }

    fn merge_shards(
        &self,
        request: Request<v1::MergeShardsRequest>,
    ) -> Answer<v1::OperationResponse> {
        let v1::MergeShardsRequest { sources, target, request_id, .. } = request.into_inner();
        let description = format!("merge {} into {target}", sources.join(","));
        self.operate(&target, description, request_id).map(operation)
    }

    fn add_replica(&self, request: Request<v1::ReplicaRequest>) -> Answer<v1::ReplicaResponse> {
        let v1::ReplicaRequest { shard, node, request_id, .. } = request.into_inner();
        let description = format!("add {node} to {shard}");
        self.operate(&shard, description, request_id).map(replica)
    }

    fn remove_replica(&self, request: Request<v1::ReplicaRequest>) -> Answer<v1::ReplicaResponse> {
        let v1::ReplicaRequest { shard, node, request_id, .. } = request.into_inner();
        let description = format!("remove {node} from {shard}");
        self.operate(&shard, description, request_id).map(replica)
    }

    fn add_node(&self, request: Request<v1::AddNodeRequest>) -> Answer<v1::OperationResponse> {
        let v1::AddNodeRequest { node_id, address, request_id, .. } = request.into_inner();
        let description = format!("add {node_id} at {address}");
        self.operate(&node_id, description, request_id).map(operation)
    }

    fn remove_node(
        &self,
        request: Request<v1::RemoveNodeRequest>,
    ) -> Answer<v1::OperationResponse> {
        let v1::RemoveNodeRequest { node_id, request_id, .. } = request.into_inner();
        self.operate(&node_id, format!("remove {node_id}"), request_id).map(operation)
    }

    fn roll_back_plugin(
        &self,
        request: Request<v1::RollBackPluginRequest>,
    ) -> Answer<v1::PluginResponse> {
        let v1::RollBackPluginRequest { name, request_id, .. } = request.into_inner();
        self.operate("plugins", format!("roll back {name}"), request_id).map(plugin)
    }
}
