//! `raftkv.v1.SlotLocks`.

use std::sync::Arc;

use raft_kv_proto::v1::{SlotLocksRequest, SlotLocksResponse, slot_locks_server::SlotLocks};
use raft_kv_service::Inspection;
use tonic::{Request, Response, Status};

use super::status::status_of;

pub(super) struct LocksApi(pub(super) Arc<Inspection>);

#[raft_kv_macros::grpc_service]
impl SlotLocks for LocksApi {
    async fn list(
        &self,
        request: Request<SlotLocksRequest>,
    ) -> Result<Response<SlotLocksResponse>, Status> {
        self.0.slot_locks(request.into_inner().keyspace).await.map(Response::new).map_err(status_of)
    }
}
