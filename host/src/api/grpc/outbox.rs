//! `raftkv.v1.Outbox`.

use std::sync::Arc;

use raft_kv_proto::v1::{
    BacklogsRequest, BacklogsResponse, OutboxRequest, OutboxResponse, outbox_server::Outbox,
};
use raft_kv_service::{OutboxAction, OutboxFront};
use tonic::{Request, Response, Status};

use super::{call_of, status::status_of};
use crate::api::outbox;

type Answer<T = OutboxResponse> = Result<Response<T>, Status>;

pub(super) struct OutboxApi(pub(super) Arc<OutboxFront>);

impl OutboxApi {
    async fn run(&self, action: OutboxAction, request: Request<OutboxRequest>) -> Answer {
        let page = outbox::run(&self.0, action, request.get_ref(), call_of(&request)).await;
        page.map(Response::new).map_err(status_of)
    }
}

#[raft_kv_macros::grpc_service]
impl Outbox for OutboxApi {
    async fn list(&self, request: Request<OutboxRequest>) -> Answer {
        self.run(OutboxAction::List, request).await
    }

    async fn retry(&self, request: Request<OutboxRequest>) -> Answer {
        self.run(OutboxAction::Retry, request).await
    }

    async fn remove(&self, request: Request<OutboxRequest>) -> Answer {
        self.run(OutboxAction::Drop, request).await
    }

    async fn backlogs(&self, _: Request<BacklogsRequest>) -> Answer<BacklogsResponse> {
        Ok(Response::new(self.0.backlogs().await))
    }
}
