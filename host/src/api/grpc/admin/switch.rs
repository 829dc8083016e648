//! The calls that activate a plugin or roll it back.

use raft_kv_proto::v1;
use raft_kv_service::{DryRun, OperationRequest, SwitchOptions, with_request_id};
use tonic::{Request, Response, Status};

use super::{AdminApi, Answer, answer, audit, operation, own_ids, status_of, wait, wire};

impl AdminApi {
    pub(super) async fn activate(
        &self,
        request: Request<v1::ActivatePluginRequest>,
    ) -> Answer<v1::PluginResponse> {
        let request_id = own_ids(&request)(request.get_ref().request_id);
        let request = request.into_inner();
        if request.dry_run {
            return self.try_activation(request).await.map(wire::dry_run).map(Response::new);
        }
        let options = options_of(&request);
        self.switch(
            OperationRequest::ActivatePlugin(wire::activation(request)),
            request_id,
            options,
        )
        .await
    }

    pub(super) async fn try_activation(
        &self,
        request: v1::ActivatePluginRequest,
    ) -> Result<DryRun, Status> {
        let (options, activation) = (options_of(&request), wire::activation(request));
        audit::describe(&format!("dry run: {activation}"));
        self.admin.switches.preview_activation(activation, options).await.map_err(status_of)
    }

    pub(super) async fn try_rollback(
        &self,
        request: v1::RollBackPluginRequest,
    ) -> Result<DryRun, Status> {
        let (within, request) = (wait(request.timeout_ms), wire::rollback(request));
        audit::describe(&format!("dry run: {request}"));
        self.admin.switches.preview_rollback(request, within).await.map_err(status_of)
    }

    pub(super) async fn roll_back(
        &self,
        request: Request<v1::RollBackPluginRequest>,
    ) -> Answer<v1::PluginResponse> {
        let request_id = own_ids(&request)(request.get_ref().request_id);
        let options = SwitchOptions::new(wait(request.get_ref().timeout_ms));
        let request = OperationRequest::RollBackPlugin(wire::rollback(request.into_inner()));
        self.switch(request, request_id, options).await
    }

    async fn switch(
        &self,
        request: OperationRequest,
        request_id: u64,
        options: SwitchOptions,
    ) -> Answer<v1::PluginResponse> {
        let ended = operation::carry_out_with(&self.admin, request, request_id, options);
        Ok(answer(with_request_id(request_id, ended).await.map_err(status_of)?.into()))
    }
}

pub(super) fn options_of(request: &v1::ActivatePluginRequest) -> SwitchOptions {
    let mut options = SwitchOptions::new(wait(request.timeout_ms));
    options.allow_breaking = request.allow_breaking;
    (options.keeps_fuel, options.keeps_memory) = wire::kept_limits(request);
    options
}
