//! `raftkv.v1.Workflows`.

use std::sync::Arc;

use raft_kv_proto::v1::{
    CancelRunRequest, CancelRunResponse, ListRunsRequest, ListRunsResponse, RetryHeldRunsRequest,
    RetryHeldRunsResponse, RetryRunResponse, RunId, ShowRunFromRequest, WaitForRunRequest,
    WorkflowRun, workflows_server::Workflows,
};
use raft_kv_service::{CallOptions, ServiceError, WriteOptions};
use tonic::{Request, Response, Status};

use super::{call_of, kv::once, objects::status, watch::interval};
use crate::api::Parts;

type Answer<T> = Result<Response<T>, Status>;

pub(super) struct WorkflowsApi(pub(super) Arc<Parts>);

impl WorkflowsApi {
    async fn explained(
        &self,
        run: Result<WorkflowRun, ServiceError>,
        call: CallOptions,
    ) -> Answer<WorkflowRun> {
        let run = self.0.agent.runs.explain_run(run.map_err(status)?, call);
        Box::pin(run).await.map(Response::new).map_err(status)
    }
}

#[raft_kv_macros::grpc_service]
impl Workflows for WorkflowsApi {
    async fn list(&self, request: Request<ListRunsRequest>) -> Answer<ListRunsResponse> {
        let page = self.0.agent.runs.list_runs(request.get_ref(), call_of(&request)).await;
        page.map(Response::new).map_err(status)
    }

    async fn show(&self, request: Request<RunId>) -> Answer<WorkflowRun> {
        let call = call_of(&request);
        self.explained(self.0.objects.run(request.get_ref(), call).await, call).await
    }

    async fn show_from(&self, request: Request<ShowRunFromRequest>) -> Answer<WorkflowRun> {
        let (call, asked) = (call_of(&request), request.into_inner());
        let id = asked.run.unwrap_or_default();
        self.explained(self.0.objects.run_from(&id, asked.first_step, call).await, call).await
    }

    async fn wait(&self, request: Request<WaitForRunRequest>) -> Answer<WorkflowRun> {
        let (call, asked) = (call_of(&request), request.into_inner());
        let (id, wait) = (asked.run.unwrap_or_default(), interval(asked.wait_ms));
        self.explained(self.0.live.await_run(&id, wait, call).await, call).await
    }

    async fn cancel(&self, request: Request<CancelRunRequest>) -> Answer<CancelRunResponse> {
        let (call, asked) = (call_of(&request), request.into_inner());
        let (id, once) = (asked.run.unwrap_or_default(), once(asked.once));
        let cancelled = self.0.agent.runs.cancel_run(&id, asked.force, WriteOptions { call, once });
        cancelled.await.map(|()| Response::new(CancelRunResponse::default())).map_err(status)
    }

    async fn retry(&self, request: Request<RunId>) -> Answer<RetryRunResponse> {
        let retried = self.0.agent.runs.retry_run(request.get_ref(), call_of(&request));
        let mut response = RetryRunResponse::default();
        response.retried = retried.await.map_err(status)?;
        Ok(Response::new(response))
    }

    async fn retry_held(
        &self,
        request: Request<RetryHeldRunsRequest>,
    ) -> Answer<RetryHeldRunsResponse> {
        let (call, asked) = (call_of(&request), request.into_inner());
        let page = self.0.agent.runs.retry_held_runs(asked, call).await;
        page.map(Response::new).map_err(status)
    }
}
