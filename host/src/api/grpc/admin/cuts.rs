//! `raftkv.v1.Cuts`.

use std::sync::Arc;

use raft_kv_proto::v1::{self, cuts_server::Cuts};
use raft_kv_service::{BackupFront, KeyspaceId, current_keyspace};
use tonic::{Request, Response};

use super::{Answer, audit, backup, status_of};

pub(super) struct CutsApi(pub(super) Arc<BackupFront>);

#[raft_kv_macros::grpc_service]
impl Cuts for CutsApi {
    async fn take_cut(&self, request: Request<v1::TakeCutRequest>) -> Answer<v1::TakeCutResponse> {
        audit::describe(&format!("a cut of {} keyspaces", request.get_ref().keyspaces.len()));
        let taken = self.0.take_cut(request.into_inner()).await;
        taken.map(Response::new).map_err(status_of)
    }

    type ReadShardStream = backup::Responses;

    async fn read_shard(&self, request: Request<v1::ReadCutRequest>) -> Answer<backup::Responses> {
        let in_process = request.extensions().get().copied();
        let v1::ReadCutRequest { cut, shard, keyspace_id, .. } =
            backup::in_named_keyspace(request)?;
        let request = shard.unwrap_or_default();
        let (slot, _) = raft_kv_proto::rows::split_mail_mark(request.slot);
        let other = keyspace_id.map(|id| format!(" of keyspace #{id}")).unwrap_or_default();
        audit::describe(&format!("slot {slot}{other}, {}", request.content().as_str_name()));
        let shard = match keyspace_id.map(KeyspaceId).filter(|id| *id != current_keyspace()) {
            Some(id) => self.0.read_deleted(cut, id, request).await,
            None => backup::read(&self.0, in_process, Some(cut), request).await,
        };
        Ok(Response::new(backup::responses(shard.map_err(status_of)?)))
    }

    async fn renew(&self, request: Request<v1::CutLeaseRequest>) -> Answer<v1::CutLeaseResponse> {
        self.0.renew_cut(request.get_ref().cut).await;
        Ok(Response::new(v1::CutLeaseResponse::default()))
    }

    async fn release(&self, request: Request<v1::CutLeaseRequest>) -> Answer<v1::CutLeaseResponse> {
        self.0.release_cut(request.get_ref().cut).await;
        Ok(Response::new(v1::CutLeaseResponse::default()))
    }
}
