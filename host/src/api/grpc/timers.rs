//! `raftkv.v1.Timers`.

use std::sync::Arc;

use raft_kv_proto::v1::{FailingTimersRequest, FailingTimersResponse, timers_server::Timers};
use raft_kv_service::{RequestRouter, TimerAction};
use tonic::{Request, Response, Status};

use super::{call_of, status::status_of};

type Answer = Result<Response<FailingTimersResponse>, Status>;

pub(super) struct TimersApi(pub(super) Arc<RequestRouter>);

impl TimersApi {
    async fn run(&self, action: TimerAction, request: Request<FailingTimersRequest>) -> Answer {
        let page = self.0.failing_timers(action, request.get_ref(), call_of(&request)).await;
        page.map(Response::new).map_err(status_of)
    }
}

#[raft_kv_macros::grpc_service]
impl Timers for TimersApi {
    async fn list(&self, request: Request<FailingTimersRequest>) -> Answer {
        self.run(TimerAction::List, request).await
    }

    async fn retry(&self, request: Request<FailingTimersRequest>) -> Answer {
        self.run(TimerAction::Retry, request).await
    }

    async fn remove(&self, request: Request<FailingTimersRequest>) -> Answer {
        self.run(TimerAction::Drop, request).await
    }
}
