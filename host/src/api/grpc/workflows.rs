//! `raftkv.v1.Workflows`.

use std::sync::Arc;

use raft_kv_proto::v1::{
    CancelRunRequest, CancelRunResponse, ListRunsRequest, ListRunsResponse, RunId,
    WaitForRunRequest, WorkflowRun, workflows_server::Workflows,
};
use tonic::{Request, Response, Status};

use super::{call_of, kv::once, objects::status, watch::interval};
use crate::{api::Parts, service::WriteOptions};

type Answer<T> = Result<Response<T>, Status>;

pub(super) struct WorkflowsApi(pub(super) Arc<Parts>);

#[raft_kv_macros::grpc_service]
impl Workflows for WorkflowsApi {
    async fn list(&self, request: Request<ListRunsRequest>) -> Answer<ListRunsResponse> {
        let page = self.0.objects.runs(request.get_ref(), call_of(&request)).await;
        page.map(Response::new).map_err(status)
    }

    async fn show(&self, request: Request<RunId>) -> Answer<WorkflowRun> {
        let run = self.0.objects.run(request.get_ref(), call_of(&request)).await;
        run.map(Response::new).map_err(status)
    }

    async fn wait(&self, request: Request<WaitForRunRequest>) -> Answer<WorkflowRun> {
        let (call, asked) = (call_of(&request), request.into_inner());
        let (id, wait) = (asked.run.unwrap_or_default(), interval(asked.wait_ms));
        self.0.live.await_run(&id, wait, call).await.map(Response::new).map_err(status)
    }

    async fn cancel(&self, request: Request<CancelRunRequest>) -> Answer<CancelRunResponse> {
        let (call, asked) = (call_of(&request), request.into_inner());
        let (id, once) = (asked.run.unwrap_or_default(), once(asked.once));
        let cancelled = self.0.agent.cancel_run(
            &self.0.objects,
            (&id, asked.force),
            WriteOptions { call, once },
        );
        cancelled.await.map(|()| Response::new(CancelRunResponse::default())).map_err(status)
    }
}
