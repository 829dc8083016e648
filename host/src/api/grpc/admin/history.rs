//! `raftkv.v1.History`.

use std::sync::Arc;

use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use raft_kv_proto::{
    message,
    v1::{self, history_server::History},
};
use raft_kv_service::HistoryFront;
use raft_kv_text::rfc3339_millis;
use tonic::{Request, Response, Status};

use super::{Answer, audit, backup::read_ahead, status_of};

type Changes = BoxStream<'static, Result<v1::FollowResponse, Status>>;

pub(super) struct HistoryApi(pub(super) Arc<HistoryFront>);

/// A refused request is audited with the name that it gave, which nothing has checked yet.
fn describe(keyspace: &str) {
    if !keyspace.is_empty() {
        audit::describe(&format!("keyspace {keyspace:.64}"));
    }
}

#[raft_kv_macros::grpc_service]
impl History for HistoryApi {
    async fn list(
        &self,
        request: Request<v1::ListHistoryRequest>,
    ) -> Answer<v1::ListHistoryResponse> {
        let keyspace = request.into_inner().keyspace;
        describe(&keyspace);
        self.0.list(&keyspace).await.map(Response::new).map_err(status_of)
    }

    async fn mark(
        &self,
        request: Request<v1::MarkHistoryRequest>,
    ) -> Answer<v1::MarkHistoryResponse> {
        let keyspace = request.into_inner().keyspace;
        describe(&keyspace);
        let unix_ms = self.0.mark(&keyspace).await.map_err(status_of)?;
        Ok(Response::new(message!(v1::MarkHistoryResponse { unix_ms })))
    }

    async fn open(
        &self,
        request: Request<v1::OpenMomentRequest>,
    ) -> Answer<v1::OpenMomentResponse> {
        describe(&request.get_ref().keyspace);
        let opened = self.0.open(request.into_inner()).await.map_err(status_of)?;
        let (name, id, time) =
            (&opened.keyspace, opened.keyspace_id, rfc3339_millis(opened.unix_ms));
        audit::describe(&format!("keyspace {name} (#{id}) at {time}"));
        Ok(Response::new(opened))
    }

    async fn download_module(
        &self,
        request: Request<v1::MomentModuleRequest>,
    ) -> Answer<v1::MomentModuleResponse> {
        audit::describe(&format!("plugin {:.64}", request.get_ref().sha256));
        let module = self.0.module(request.into_inner()).await.map_err(status_of)?;
        Ok(Response::new(message!(v1::MomentModuleResponse { module })))
    }

    type FollowStream = Changes;

    async fn follow(&self, request: Request<v1::FollowRequest>) -> Answer<Changes> {
        describe(&request.get_ref().keyspace);
        let changes = Arc::clone(&self.0).follow(request.into_inner()).await.map_err(status_of)?;
        let messages = stream::try_unfold(changes, |mut changes| async move {
            changes.next().await.map(|next| next.map(|next| (next, changes)))
        });
        Ok(Response::new(read_ahead(messages.boxed())))
    }

    async fn reach(
        &self,
        _request: Request<v1::HistoryReachRequest>,
    ) -> Answer<v1::HistoryReachResponse> {
        Ok(Response::new(message!(v1::HistoryReachResponse { from_unix_ms: self.0.reach() })))
    }

    async fn purge(
        &self,
        request: Request<v1::PurgeHistoryRequest>,
    ) -> Answer<v1::PurgeHistoryResponse> {
        let asked = request.get_ref().purge;
        let answer = self.0.purge(asked).await.map_err(status_of)?;
        let verb = if asked == 0 { "begins" } else { "follows" };
        audit::describe(&format!("{verb} purge {}", answer.purge));
        Ok(Response::new(answer))
    }
}
