//! `raftkv.v1.Admin`.

pub(super) mod backup;
mod cuts;
mod history;
mod recorded_calls;
mod switch;
mod users;
mod wire;

use std::{num::NonZeroU32, sync::Arc, time::Duration};

use axum::middleware::{self, Next};
use prost::Message;
use raft_kv_proto::{
    message,
    v1::{
        self,
        admin_server::{Admin, AdminServer},
        cuts_server::CutsServer,
        history_server::HistoryServer,
        recorded_calls_server::RecordedCallsServer,
        users_server::UsersServer,
    },
};
use raft_kv_service::{
    AdminFront, Caller, MAX_MODULE_BYTES, NewJoinToken, OperationId, OperationRequest,
    PluginLogLine, TimeChange, current_keyspace, with_caller, with_deadline, with_request_id,
};
use raft_kv_topology::meta::{RebuildShardRequest, RemoveNodeRequest};
use tonic::{Request, Response, Status, metadata::MetadataMap, service::Routes};

use super::{
    super::{
        Parts, audit, idempotency, log_level,
        operation::{self, DEFAULT_WAIT, LONGEST_WAIT, keyspace},
    },
    options,
    status::{name_oversized, oversized_message, oversized_module, status_of},
    until,
};
use crate::{
    ingress::{Auth, InProcess},
    restores::Restores,
};

/// Bytes of a request: a module, and room for the other fields.
const MESSAGE_BYTES: usize = MAX_MODULE_BYTES + (1 << 20);

/// The routes of the service. Routes that are added later do not pass its middleware.
pub(super) fn routes(parts: &Parts) -> Routes {
    let server = AdminServer::new(AdminApi {
        admin: Arc::clone(&parts.admin),
        auth: parts.auth.clone(),
        restores: Arc::clone(&parts.restores),
    });
    let server = server.max_decoding_message_size(MESSAGE_BYTES);
    let cuts = CutsServer::new(cuts::CutsApi(Arc::clone(&parts.admin.backups)))
        .max_decoding_message_size(MESSAGE_BYTES);
    let users = UsersServer::new(users::UsersApi(Arc::clone(&parts.admin)))
        .max_decoding_message_size(MESSAGE_BYTES);
    let history = HistoryServer::new(history::HistoryApi(Arc::clone(&parts.admin.history)))
        .max_decoding_message_size(MESSAGE_BYTES);
    let router = Routes::new(server).add_service(cuts).add_service(users).add_service(history);
    let calls = recorded_calls::RecordedCallsApi(Arc::clone(&parts.admin.recordings));
    let calls = RecordedCallsServer::new(calls).max_decoding_message_size(MESSAGE_BYTES);
    let router = router.add_service(calls).into_axum_router();
    let router = router.route_layer(middleware::from_fn(name_limit));
    let router = router.route_layer(middleware::from_fn(keep_request_id));
    let router = router.route_layer(middleware::from_fn(keep_caller));
    Routes::from(router.route_layer(middleware::from_fn(keep_deadline)))
}

/// Tells a caller whose request is too long the limit that applies to it.
async fn name_limit(request: axum::extract::Request, next: Next) -> axum::response::Response {
    let is_upload = request.uri().path().ends_with("/UploadPlugin");
    let mut response = next.run(request).await;
    name_oversized(response.headers_mut(), || match is_upload {
        true => oversized_module(),
        false => oversized_message(MESSAGE_BYTES),
    });
    response
}

/// Ends a call at its caller's deadline.
async fn keep_deadline(request: axum::extract::Request, next: Next) -> axum::response::Response {
    let deadline = options(&MetadataMap::from_headers(request.headers().clone())).deadline;
    let call = with_deadline(deadline, next.run(request));
    until(deadline, call).await.unwrap_or_else(Status::into_http)
}

/// Gives a call the request id of its metadata. A `request_id` in its message takes precedence.
async fn keep_request_id(request: axum::extract::Request, next: Next) -> axum::response::Response {
    match idempotency::request_id(&request) {
        Ok(id) => with_request_id(id, next.run(request)).await,
        Err(error) => status_of(error).into_http(),
    }
}

async fn keep_caller(request: axum::extract::Request, next: Next) -> axum::response::Response {
    let caller = request.extensions().get::<Caller>().copied();
    with_caller(caller, next.run(request)).await
}

struct AdminApi {
    admin: Arc<AdminFront>,
    auth: Auth,
    restores: Arc<Restores>,
}

type Answer<T> = Result<Response<T>, Status>;

impl AdminApi {
    /// Begins an operation and waits for it.
    async fn carry_out(
        &self,
        request: OperationRequest,
        timeout_ms: u64,
        request_id: u64,
    ) -> Result<v1::ClusterOperation, Status> {
        let operation = operation::carry_out(&self.admin, request, request_id, wait(timeout_ms));
        with_request_id(request_id, operation).await.map(Into::into).map_err(status_of)
    }
}

/// Scopes a `request_id` to the request's user, so that different users' ids cannot collide.
fn own_ids<T>(request: &Request<T>) -> impl Fn(u64) -> u64 + use<T> {
    let caller = request.extensions().get::<Caller>().copied();
    move |request_id| caller.map_or(request_id, |caller| caller.own_request(request_id))
}

/// How long to wait for an operation; 0 selects the default.
fn wait(timeout_ms: u64) -> Duration {
    match timeout_ms {
        0 => DEFAULT_WAIT,
        milliseconds => Duration::from_millis(milliseconds).min(LONGEST_WAIT),
    }
}

/// A response that can consist of an operation alone.
trait WithOperation: Default {
    fn operation(&mut self) -> &mut Option<v1::ClusterOperation>;
}

impl WithOperation for v1::OperationResponse {
    fn operation(&mut self) -> &mut Option<v1::ClusterOperation> {
        &mut self.operation
    }
}

impl WithOperation for v1::ReplicaResponse {
    fn operation(&mut self) -> &mut Option<v1::ClusterOperation> {
        &mut self.operation
    }
}

impl WithOperation for v1::PluginResponse {
    fn operation(&mut self) -> &mut Option<v1::ClusterOperation> {
        &mut self.operation
    }
}

fn answer<T: WithOperation>(operation: v1::ClusterOperation) -> Response<T> {
    let mut response = T::default();
    *response.operation() = Some(operation);
    Response::new(response)
}

fn leader_zone_response(zone: String) -> Response<v1::LeaderZoneResponse> {
    let mut response = v1::LeaderZoneResponse::default();
    response.zone = zone;
    Response::new(response)
}

#[raft_kv_macros::grpc_service]
impl Admin for AdminApi {
    operation::table::grpc_handlers!();

    async fn status(&self, _request: Request<v1::StatusRequest>) -> Answer<v1::StatusResponse> {
        // This reads the data folder, so it runs on a blocking thread.
        let admin = Arc::clone(&self.admin);
        let status = tokio::task::spawn_blocking(move || admin.status.status()).await;
        let status = status.map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(status.into()))
    }

    async fn checksum(
        &self,
        request: Request<v1::ChecksumRequest>,
    ) -> Answer<v1::ChecksumResponse> {
        let taken =
            self.admin.shards.checksum(&request.get_ref().shard).await.map_err(status_of)?;
        Ok(Response::new(message!(v1::ChecksumResponse {
            applied_index: taken.applied_index,
            checksum: format!("{:016x}", taken.checksum),
            keys: taken.keys,
        })))
    }

    async fn cluster(&self, request: Request<v1::ClusterRequest>) -> Answer<v1::ClusterResponse> {
        let view = match request.get_ref().keyspace.as_str() {
            "" => self.admin.cluster.cluster_view().await,
            name => self.admin.cluster.cluster_view_for(name).await.map_err(status_of)?,
        };
        Ok(Response::new(view.into()))
    }

    async fn faults(&self, _: Request<v1::FaultsRequest>) -> Answer<v1::FaultsResponse> {
        let mut response = v1::FaultsResponse::default();
        let differences = self.admin.differences.differences().await;
        response.faults =
            self.admin.faults.faults().into_iter().chain(differences).map(Into::into).collect();
        Ok(Response::new(response))
    }

    async fn log_level(&self, _: Request<v1::LogLevelRequest>) -> Answer<v1::LogLevelResponse> {
        Ok(Response::new(log_level::show(&self.admin)))
    }

    async fn set_log_level(
        &self,
        request: Request<v1::SetLogLevelRequest>,
    ) -> Answer<v1::LogLevelResponse> {
        let v1::SetLogLevelRequest { filter, duration_ms, .. } = request.into_inner();
        let lasts = (duration_ms > 0).then(|| Duration::from_millis(duration_ms));
        log_level::set(&self.admin, &filter, lasts).await.map(Response::new).map_err(status_of)
    }

    async fn rebuild_shard(
        &self,
        request: Request<v1::RebuildShardRequest>,
    ) -> Answer<v1::RebuildShardResponse> {
        let own = own_ids(&request);
        let v1::RebuildShardRequest { shard, from, force, dry_run, timeout_ms, request_id, .. } =
            request.into_inner();
        if dry_run {
            audit::describe(&format!("dry run: rebuild {shard} from {from}"));
            let preview = self.admin.shards.try_rebuild(&shard, &from, force).await;
            return Ok(Response::new(wire::preview(preview.map_err(status_of)?)));
        }
        let request = OperationRequest::RebuildShard(RebuildShardRequest { shard, from, force });
        let operation = Some(self.carry_out(request, timeout_ms, own(request_id)).await?);
        Ok(Response::new(message!(v1::RebuildShardResponse { operation })))
    }

    async fn add_node(
        &self,
        request: Request<v1::AddNodeRequest>,
    ) -> Answer<v1::OperationResponse> {
        let own = own_ids(&request);
        let v1::AddNodeRequest { node_id, address, request_id, .. } = request.into_inner();
        let add = operation::add_node(&self.admin, node_id, address);
        let operation = with_request_id(own(request_id), add).await;
        operation.map(Into::into).map(answer).map_err(status_of)
    }

    async fn preview_removal(
        &self,
        request: Request<v1::PreviewRemovalRequest>,
    ) -> Answer<v1::RemovalPreview> {
        let v1::PreviewRemovalRequest { node_id: node, replicas, .. } = request.into_inner();
        let removal = RemoveNodeRequest { node, replicas: NonZeroU32::new(replicas) };
        let preview = self.admin.operations.preview_removal(removal).await;
        Ok(Response::new(preview.map_err(status_of)?.into()))
    }

    async fn create_join_token(
        &self,
        request: Request<v1::CreateJoinTokenRequest>,
    ) -> Answer<v1::CreateJoinTokenResponse> {
        let v1::CreateJoinTokenRequest { node_id, valid_for_ms, .. } = request.into_inner();
        audit::describe(&format!("node {node_id}"));
        let valid_for = (valid_for_ms != 0).then(|| Duration::from_millis(valid_for_ms));
        let made =
            self.admin.joins.create_join_token(node_id, valid_for).await.map_err(status_of)?;
        let NewJoinToken { token, valid_for_ms, replaces_member } = made;
        Ok(Response::new(message!(v1::CreateJoinTokenResponse {
            token,
            valid_for_ms,
            replaces_member
        })))
    }

    async fn create_keyspace(
        &self,
        request: Request<v1::CreateKeyspaceRequest>,
    ) -> Answer<v1::CreateKeyspaceResponse> {
        let own = own_ids(&request);
        let request = request.into_inner();
        let (timeout_ms, request_id) = (request.timeout_ms, own(request.request_id));
        let mut warnings = keyspace::warnings(&self.admin, &self.auth, &request);
        let creation = keyspace::creation(request).map_err(status_of)?;
        let operation = self.carry_out(creation, timeout_ms, request_id).await?;
        warnings.extend(self.admin.placement.replication_warning(operation.id));
        Ok(Response::new(message!(v1::CreateKeyspaceResponse {
            operation: Some(operation),
            warnings
        })))
    }

    async fn list_keyspaces(
        &self,
        request: Request<v1::ListKeyspacesRequest>,
    ) -> Answer<v1::ListKeyspacesResponse> {
        if request.get_ref().linearizable {
            self.admin.keyspaces.confirm_keyspaces().await.map_err(status_of)?;
        }
        let views = match request.get_ref().keyspace.as_str() {
            "" => self.admin.keyspaces.keyspace_views().await,
            name => vec![self.admin.keyspaces.keyspace_view(name).await.map_err(status_of)?],
        };
        let keyspaces = views.into_iter().map(Into::into).collect();
        Ok(Response::new(message!(v1::ListKeyspacesResponse { keyspaces })))
    }

    async fn get_leader_zone(
        &self,
        request: Request<v1::GetLeaderZoneRequest>,
    ) -> Answer<v1::LeaderZoneResponse> {
        let zone = self
            .admin
            .keyspaces
            .leader_zone(&request.into_inner().keyspace)
            .await
            .map_err(status_of)?;
        Ok(leader_zone_response(zone.unwrap_or_default()))
    }

    async fn set_leader_zone(
        &self,
        request: Request<v1::SetLeaderZoneRequest>,
    ) -> Answer<v1::LeaderZoneResponse> {
        let v1::SetLeaderZoneRequest { keyspace, zone, .. } = request.into_inner();
        let named = Some(zone.as_str()).filter(|zone| !zone.is_empty());
        keyspace::prefer_zone(&self.admin, &keyspace, named).await.map_err(status_of)?;
        Ok(leader_zone_response(zone))
    }

    async fn grant(&self, request: Request<v1::GrantRequest>) -> Answer<v1::GrantsResponse> {
        let grants = keyspace::set_grant(&self.admin, request.get_ref(), true).await;
        grants.map(Response::new).map_err(status_of)
    }

    async fn revoke(&self, request: Request<v1::GrantRequest>) -> Answer<v1::GrantsResponse> {
        let grants = keyspace::set_grant(&self.admin, request.get_ref(), false).await;
        grants.map(Response::new).map_err(status_of)
    }

    async fn list_grants(
        &self,
        request: Request<v1::ListGrantsRequest>,
    ) -> Answer<v1::GrantsResponse> {
        self.admin
            .keyspaces
            .grants(&request.get_ref().keyspace)
            .await
            .map(Response::new)
            .map_err(status_of)
    }

    async fn set_keyspace_quota(
        &self,
        request: Request<v1::SetKeyspaceQuotaRequest>,
    ) -> Answer<v1::SetKeyspaceQuotaResponse> {
        keyspace::set_quota(&self.admin, request.into_inner()).await.map_err(status_of)?;
        Ok(Response::new(v1::SetKeyspaceQuotaResponse::default()))
    }

    async fn upload_plugin(
        &self,
        request: Request<v1::UploadPluginRequest>,
    ) -> Answer<v1::PluginResponse> {
        let own = own_ids(&request);
        let v1::UploadPluginRequest { module, timeout_ms, request_id, .. } = request.into_inner();
        let upload = operation::upload(&self.admin, module, own(request_id), wait(timeout_ms));
        let (operation, plugin, breaks) =
            with_request_id(own(request_id), upload).await.map_err(status_of)?;
        let (operation, plugin) = (Some(operation.into()), Some(plugin.into()));
        Ok(Response::new(message!(v1::PluginResponse { operation, plugin, breaks })))
    }

    async fn plugin_logs(
        &self,
        request: Request<v1::PluginLogsRequest>,
    ) -> Answer<v1::PluginLogsResponse> {
        let (keyspace, after) = (super::call_of(&request).keyspace, request.get_ref().after);
        let lines = self.admin.plugins.log_lines(keyspace, after);
        let lines = lines.into_iter().map(PluginLogLine::message_of);
        let node_id = self.admin.node_id().to_owned();
        Ok(Response::new(message!(v1::PluginLogsResponse { node_id, lines: lines.collect() })))
    }

    async fn list_plugins(
        &self,
        _request: Request<v1::ListPluginsRequest>,
    ) -> Answer<v1::ListPluginsResponse> {
        Ok(Response::new(wire::plugin_list(self.admin.plugins.plugin_views())))
    }

    async fn activate_plugin(
        &self,
        request: Request<v1::ActivatePluginRequest>,
    ) -> Answer<v1::PluginResponse> {
        self.activate(request).await
    }

    async fn roll_back_plugin(
        &self,
        request: Request<v1::RollBackPluginRequest>,
    ) -> Answer<v1::PluginResponse> {
        self.roll_back(request).await
    }

    async fn try_roll_back_plugin(
        &self,
        request: Request<v1::RollBackPluginRequest>,
    ) -> Answer<v1::PluginResponse> {
        self.try_rollback(request.into_inner()).await.map(wire::dry_run).map(Response::new)
    }

    async fn preview_activation(
        &self,
        request: Request<v1::ActivatePluginRequest>,
    ) -> Answer<v1::SwitchPreview> {
        self.try_activation(request.into_inner()).await.map(wire::switch_preview).map(Response::new)
    }

    async fn preview_rollback(
        &self,
        request: Request<v1::RollBackPluginRequest>,
    ) -> Answer<v1::SwitchPreview> {
        self.try_rollback(request.into_inner()).await.map(wire::switch_preview).map(Response::new)
    }

    async fn delete_plugin(
        &self,
        request: Request<v1::DeletePluginRequest>,
    ) -> Answer<v1::DeletePluginResponse> {
        let v1::DeletePluginRequest { name, version, .. } = request.into_inner();
        audit::describe(&format!("plugin {name} {version}"));
        self.admin.switches.delete_plugin(&name, &version).await.map_err(status_of)?;
        Ok(Response::new(v1::DeletePluginResponse::default()))
    }

    async fn operation(
        &self,
        request: Request<v1::OperationRequest>,
    ) -> Answer<v1::OperationResponse> {
        let v1::OperationRequest { id, timeout_ms, .. } = request.into_inner();
        let within = Duration::from_millis(timeout_ms).min(LONGEST_WAIT);
        let operation = self.admin.operations.find_operation(OperationId(id), within).await;
        operation.map(Into::into).map(answer).map_err(status_of)
    }

    async fn cancel_operation(
        &self,
        request: Request<v1::OperationRequest>,
    ) -> Answer<v1::OperationResponse> {
        let v1::OperationRequest { id, timeout_ms, .. } = request.into_inner();
        let operation = operation::cancel(&self.admin, OperationId(id), wait(timeout_ms)).await;
        operation.map(Into::into).map(answer).map_err(status_of)
    }

    async fn transfer_leader(
        &self,
        request: Request<v1::ReplicaRequest>,
    ) -> Answer<v1::ReplicaResponse> {
        let own = own_ids(&request);
        let v1::ReplicaRequest { shard, node, request_id, .. } = request.into_inner();
        audit::describe(&format!("shard {shard} to {node}"));
        let transfer = self.admin.shards.transfer_leader(&shard, &node);
        let replica = with_request_id(own(request_id), transfer).await.map_err(status_of)?;
        Ok(Response::new(message!(v1::ReplicaResponse { replica, operation: None })))
    }

    async fn set_shard_time(
        &self,
        request: Request<v1::SetShardTimeRequest>,
    ) -> Answer<v1::SetShardTimeResponse> {
        let v1::SetShardTimeRequest { shard, to_unix_ms, dry_run, .. } = request.into_inner();
        audit::describe(&format!("shard {shard} to {to_unix_ms}, dry run: {dry_run}"));
        let to_unix_ms = Some(to_unix_ms).filter(|time| *time != 0);
        let set =
            self.admin.shards.set_time(&shard, to_unix_ms, dry_run).await.map_err(status_of)?;
        let TimeChange { from_unix_ms, to_unix_ms } = set;
        Ok(Response::new(message!(v1::SetShardTimeResponse { from_unix_ms, to_unix_ms })))
    }

    async fn hold_level(&self, _: Request<v1::HoldLevelRequest>) -> Answer<v1::LevelResponse> {
        let level = self.admin.level.hold().await.map_err(status_of)?;
        Ok(Response::new(message!(v1::LevelResponse { status: Some(level.into()) })))
    }

    async fn raise_level(&self, _: Request<v1::RaiseLevelRequest>) -> Answer<v1::LevelResponse> {
        let level = self.admin.level.raise().await.map_err(status_of)?;
        Ok(Response::new(message!(v1::LevelResponse { status: Some(level.into()) })))
    }

    type ReadShardStream = backup::Responses;

    async fn read_shard(
        &self,
        request: Request<v1::ReadShardRequest>,
    ) -> Answer<backup::Responses> {
        let in_process = request.extensions().get().copied();
        let request = backup::in_named_keyspace(request)?;
        let (slot, _) = raft_kv_proto::rows::split_mail_mark(request.slot);
        audit::describe(&format!("slot {slot}, {}", request.content().as_str_name()));
        let shard = backup::read(&self.admin.backups, in_process, None, request).await;
        Ok(Response::new(backup::responses(shard.map_err(status_of)?)))
    }

    async fn download_plugin(
        &self,
        request: Request<v1::DownloadPluginRequest>,
    ) -> Answer<v1::DownloadPluginResponse> {
        audit::describe(&format!("plugin {}", request.get_ref().sha256));
        let (sha256, caller) = (&request.get_ref().sha256, request.extensions().get().copied());
        let module = self.admin.backups.download_plugin(sha256, caller).await;
        Ok(Response::new(message!(v1::DownloadPluginResponse {
            module: module.map_err(status_of)?
        })))
    }

    async fn restore_shard(
        &self,
        request: Request<v1::RestoreShardRequest>,
    ) -> Answer<v1::RestoreShardResponse> {
        let request = backup::in_named_keyspace(request)?;
        let (group, step) = (request.group, request.step().as_str_name());
        audit::describe(&format!("group {group}, backup {:016x}, {step}", request.backup));
        let (front, encoded) = (&self.admin.backups, request.encode_to_vec());
        self.admin
            .once("restore shard", &[&encoded], front.restore_shard(request))
            .await
            .map_err(status_of)?;
        Ok(Response::new(v1::RestoreShardResponse::default()))
    }

    async fn restore_rows(
        &self,
        request: Request<v1::RestoreRowsRequest>,
    ) -> Answer<v1::RestoreRowsResponse> {
        let request = backup::in_named_keyspace(request)?;
        let (slot, _) = raft_kv_proto::rows::split_mail_mark(request.slot);
        audit::describe_block(request.backup, slot, request.rows.len());
        let (front, rows) = (&self.admin.backups, request.rows.clone());
        let keyspace = current_keyspace().0.to_le_bytes();
        let arguments: [&[u8]; 4] =
            [&keyspace, &request.backup.to_le_bytes(), &request.slot.to_le_bytes(), &rows];
        self.admin
            .once("restore rows", &arguments, front.restore_rows(request))
            .await
            .map_err(status_of)?;
        Ok(Response::new(v1::RestoreRowsResponse::default()))
    }

    async fn replace_keyspace(
        &self,
        request: Request<v1::ReplaceKeyspaceRequest>,
    ) -> Answer<v1::ReplaceKeyspaceResponse> {
        let is_own = request.extensions().get::<InProcess>().is_some();
        let request = backup::in_named_keyspace(request)?;
        audit::describe(&format!(
            "backup {:016x}, {}",
            request.backup,
            request.step().as_str_name()
        ));
        let (keyspace, encoded) = (current_keyspace().0.to_le_bytes(), request.encode_to_vec());
        let arguments: [&[u8]; 2] = [&keyspace, &encoded];
        if request.step() == v1::replace_keyspace_request::Step::Begin {
            Box::pin(self.admin.history.mark_before_restore()).await;
            if is_own {
                let check = self.restores.check_closing(current_keyspace(), request.run);
                Box::pin(check).await.map_err(status_of)?;
            }
        }
        let step = Box::pin(self.admin.backups.replace_keyspace(&request));
        let answer = self.admin.once("replace keyspace", &arguments, step).await;
        answer.map(Response::new).map_err(status_of)
    }

    async fn resume_keyspace(
        &self,
        request: Request<v1::ResumeKeyspaceRequest>,
    ) -> Answer<v1::ResumeKeyspaceResponse> {
        let name = request.into_inner().keyspace;
        let was_paused = keyspace::resume(&self.admin, &name).await.map_err(status_of)?;
        Ok(Response::new(message!(v1::ResumeKeyspaceResponse { was_paused })))
    }

    async fn set_balancer(
        &self,
        request: Request<v1::SetBalancerRequest>,
    ) -> Answer<v1::SetBalancerResponse> {
        audit::describe(&format!("enabled: {}", request.get_ref().enabled));
        self.admin.operations.set_balancer(request.get_ref().enabled).await.map_err(status_of)?;
        Ok(Response::new(v1::SetBalancerResponse::default()))
    }
}
