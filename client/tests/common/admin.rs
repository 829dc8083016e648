//! The administrator's service of the test node, over a made-up cluster.

mod changes;

use raft_kv_proto::{message, operation_calls, v1::admin_server::Admin};
use tonic::{Request, Response};

use super::{
    begins::{Answer, Begins, forward},
    *,
};

/// The scripted course of an operation.
#[derive(Clone, Copy, Debug)]
pub struct Course {
    /// The number of polls that find it running.
    pub found_running: usize,
    /// The state that it ends in.
    pub ends: &'static str,
}

impl Course {
    /// It is done at once.
    pub const DONE: Self = Self { found_running: 0, ends: "done" };
    /// It does not end.
    pub const ENDLESS: Self = Self { found_running: usize::MAX, ends: "done" };
}

/// The operations of a cluster, which its nodes share.
#[derive(Default)]
pub struct Operations {
    /// The courses of the next operations. Later ones finish at once.
    courses: Mutex<VecDeque<Course>>,
    all: Mutex<BTreeMap<u64, Begun>>,
    balancer: Mutex<bool>,
}

struct Begun {
    request_id: u64,
    course: Course,
    operation: v1::ClusterOperation,
}

impl Operations {
    /// Queues the course of the next operation.
    pub fn next(&self, course: Course) {
        self.courses.lock().unwrap().push_back(course);
    }

    /// The descriptions of all operations that were begun.
    pub fn descriptions(&self) -> Vec<String> {
        let all = self.all.lock().unwrap();
        all.values().map(|begun| begun.operation.description.clone()).collect()
    }

    /// Begins an operation on a shard or node, unless the request began one before.
    fn begin(
        &self,
        on: &str,
        description: String,
        request_id: u64,
    ) -> Result<v1::ClusterOperation, Status> {
        assert_ne!(request_id, 0, "a request can be told from others");
        if on == "missing" {
            let (what, name) = ("shard".to_owned(), on.to_owned());
            let detail = Detail::NotFound(message!(v1::NotFound { what, name }));
            return Err(status_with_detail(Code::NotFound, "there is no shard missing", detail));
        }
        if on == "busy" {
            let message = "operation 9 is under way".to_owned();
            let detail = Detail::Conflict(message!(v1::Conflict { message: message.clone() }));
            return Err(status_with_detail(Code::FailedPrecondition, message, detail));
        }
        let mut all = self.all.lock().unwrap();
        let known = all.iter().find(|(_, begun)| begun.request_id == request_id);
        let id = known.map_or(all.len() as u64 + 1, |(id, _)| *id);
        all.entry(id).or_insert_with(|| Begun {
            request_id,
            course: self.courses.lock().unwrap().pop_front().unwrap_or(Course::DONE),
            operation: message!(v1::ClusterOperation {
                id,
                kind: "migrate".into(),
                description,
                state: "running".into(),
                step: "move".into(),
                message: "the new replica catches up".into(),
                reason: "user".into(),
                started_unix_ms: 1_000_000,
            }),
        });
        drop(all);
        self.look(id)
    }

    /// Polls an operation, which advances it.
    fn look(&self, id: u64) -> Result<v1::ClusterOperation, Status> {
        let mut all = self.all.lock().unwrap();
        let begun = all.get_mut(&id).ok_or_else(|| {
            let detail = message!(v1::NotFound { what: "operation".into(), name: id.to_string() });
            let message = format!("there is no operation {id}");
            status_with_detail(Code::NotFound, message, Detail::NotFound(detail))
        })?;
        match begun.course.found_running.checked_sub(1) {
            Some(left) => begun.course.found_running = left,
            None => {
                begun.operation.state = begun.course.ends.into();
                begun.operation.message = match begun.course.ends {
                    "rolled_back" => "node4 is down".into(),
                    _ => String::new(),
                };
                begun.operation.ended_unix_ms = 1_003_000;
            }
        }
        Ok(begun.operation.clone())
    }

    fn cancel(&self, id: u64) -> Result<v1::ClusterOperation, Status> {
        if let Some(begun) = self.all.lock().unwrap().get_mut(&id) {
            begun.course = Course { found_running: 1, ends: "rolled_back" };
        }
        self.look(id)
    }
}

fn operation(operation: v1::ClusterOperation) -> Response<v1::OperationResponse> {
    Response::new(message!(v1::OperationResponse { operation: Some(operation) }))
}

fn replica(operation: v1::ClusterOperation) -> Response<v1::ReplicaResponse> {
    Response::new(message!(v1::ReplicaResponse { replica: 0, operation: Some(operation) }))
}

impl Node {
    /// Begins an operation, and then, if this node is told to, fails.
    fn operate(
        &self,
        on: &str,
        description: String,
        request_id: u64,
    ) -> Result<v1::ClusterOperation, Status> {
        let operation = self.store.operations.begin(on, description, request_id);
        self.begin()?;
        operation
    }
}

fn plugin(operation: v1::ClusterOperation) -> Response<v1::PluginResponse> {
    let plugin = Some(v1::PluginInfo::default());
    Response::new(message!(v1::PluginResponse { operation: Some(operation), plugin }))
}

#[tonic::async_trait]
impl Admin for Node {
    operation_calls!(forward);

    async fn transfer_leader(
        &self,
        request: Request<v1::ReplicaRequest>,
    ) -> Answer<v1::ReplicaResponse> {
        self.begin()?;
        let v1::ReplicaRequest { shard, .. } = request.into_inner();
        match shard.as_str() {
            "missing" => Err(Status::not_found("there is no shard missing")),
            _ => Ok(Response::new(message!(v1::ReplicaResponse { replica: 4, operation: None }))),
        }
    }

    async fn set_shard_time(
        &self,
        request: Request<v1::SetShardTimeRequest>,
    ) -> Answer<v1::SetShardTimeResponse> {
        self.begin()?;
        let v1::SetShardTimeRequest { shard, to_unix_ms, .. } = request.into_inner();
        match shard.as_str() {
            "missing" => Err(Status::not_found("there is no shard missing")),
            _ => Ok(Response::new(message!(v1::SetShardTimeResponse {
                from_unix_ms: 90_000,
                to_unix_ms
            }))),
        }
    }

    async fn operation(
        &self,
        request: Request<v1::OperationRequest>,
    ) -> Answer<v1::OperationResponse> {
        self.begin()?;
        self.store.operations.look(request.get_ref().id).map(operation)
    }

    async fn cancel_operation(
        &self,
        request: Request<v1::OperationRequest>,
    ) -> Answer<v1::OperationResponse> {
        self.begin()?;
        self.store.operations.cancel(request.get_ref().id).map(operation)
    }

    async fn upload_plugin(
        &self,
        request: Request<v1::UploadPluginRequest>,
    ) -> Answer<v1::PluginResponse> {
        let v1::UploadPluginRequest { module, request_id, .. } = request.into_inner();
        let description = format!("add a plugin of {} bytes", module.len());
        let answer = self.operate("plugins", description, request_id).map(plugin);
        self.until_released(&UPLOAD_KEY.into()).await;
        answer
    }

    async fn list_plugins(
        &self,
        _: Request<v1::ListPluginsRequest>,
    ) -> Answer<v1::ListPluginsResponse> {
        self.begin()?;
        Ok(Response::new(v1::ListPluginsResponse::default()))
    }

    async fn activate_plugin(
        &self,
        request: Request<v1::ActivatePluginRequest>,
    ) -> Answer<v1::PluginResponse> {
        let v1::ActivatePluginRequest { name, version, request_id, .. } = request.into_inner();
        let description = format!("activate {name} {version}");
        self.operate("plugins", description, request_id).map(plugin)
    }

    async fn preview_activation(
        &self,
        _: Request<v1::ActivatePluginRequest>,
    ) -> Answer<v1::SwitchPreview> {
        self.begin()?;
        self.until_released(&DRY_RUN_KEY.into()).await;
        Ok(Response::new(v1::SwitchPreview::default()))
    }

    async fn try_roll_back_plugin(
        &self,
        _: Request<v1::RollBackPluginRequest>,
    ) -> Answer<v1::PluginResponse> {
        Err(Status::unimplemented("TryRollBackPlugin"))
    }

    async fn log_level(&self, _: Request<v1::LogLevelRequest>) -> Answer<v1::LogLevelResponse> {
        Err(Status::unimplemented("LogLevel"))
    }

    async fn plugin_logs(
        &self,
        _: Request<v1::PluginLogsRequest>,
    ) -> Answer<v1::PluginLogsResponse> {
        Err(Status::unimplemented("PluginLogs"))
    }

    async fn set_log_level(
        &self,
        _: Request<v1::SetLogLevelRequest>,
    ) -> Answer<v1::LogLevelResponse> {
        Err(Status::unimplemented("SetLogLevel"))
    }

    async fn delete_plugin(
        &self,
        _: Request<v1::DeletePluginRequest>,
    ) -> Answer<v1::DeletePluginResponse> {
        self.begin()?;
        Ok(Response::new(v1::DeletePluginResponse::default()))
    }

    async fn create_join_token(
        &self,
        _: Request<v1::CreateJoinTokenRequest>,
    ) -> Answer<v1::CreateJoinTokenResponse> {
        Err(Status::unimplemented("real nodes are tested for this"))
    }

    async fn create_keyspace(
        &self,
        _: Request<v1::CreateKeyspaceRequest>,
    ) -> Answer<v1::CreateKeyspaceResponse> {
        Err(Status::unimplemented(""))
    }

    async fn list_keyspaces(
        &self,
        _: Request<v1::ListKeyspacesRequest>,
    ) -> Answer<v1::ListKeyspacesResponse> {
        Ok(Response::new(v1::ListKeyspacesResponse::default()))
    }

    async fn faults(&self, _: Request<v1::FaultsRequest>) -> Answer<v1::FaultsResponse> {
        Ok(Response::new(v1::FaultsResponse::default()))
    }

    async fn grant(&self, _: Request<v1::GrantRequest>) -> Answer<v1::GrantsResponse> {
        Err(Status::unimplemented(""))
    }

    async fn revoke(&self, _: Request<v1::GrantRequest>) -> Answer<v1::GrantsResponse> {
        Err(Status::unimplemented(""))
    }

    async fn list_grants(&self, _: Request<v1::ListGrantsRequest>) -> Answer<v1::GrantsResponse> {
        Err(Status::unimplemented(""))
    }

    async fn get_leader_zone(
        &self,
        _: Request<v1::GetLeaderZoneRequest>,
    ) -> Answer<v1::LeaderZoneResponse> {
        Err(Status::unimplemented(""))
    }

    async fn set_leader_zone(
        &self,
        _: Request<v1::SetLeaderZoneRequest>,
    ) -> Answer<v1::LeaderZoneResponse> {
        Err(Status::unimplemented(""))
    }

    async fn set_keyspace_quota(
        &self,
        _: Request<v1::SetKeyspaceQuotaRequest>,
    ) -> Answer<v1::SetKeyspaceQuotaResponse> {
        Err(Status::unimplemented(""))
    }

    async fn hold_level(&self, _: Request<v1::HoldLevelRequest>) -> Answer<v1::LevelResponse> {
        Err(Status::unimplemented("no levels"))
    }

    async fn raise_level(&self, _: Request<v1::RaiseLevelRequest>) -> Answer<v1::LevelResponse> {
        Err(Status::unimplemented("no levels"))
    }

    async fn set_balancer(
        &self,
        request: Request<v1::SetBalancerRequest>,
    ) -> Answer<v1::SetBalancerResponse> {
        self.begin()?;
        *self.store.operations.balancer.lock().unwrap() = request.get_ref().enabled;
        Ok(Response::new(v1::SetBalancerResponse::default()))
    }

    async fn cluster(&self, _: Request<v1::ClusterRequest>) -> Answer<v1::ClusterResponse> {
        self.begin()?;
        let operations = &self.store.operations;
        let begun = operations.all.lock().unwrap();
        Ok(Response::new(message!(v1::ClusterResponse {
            cluster_id: "6f3a".into(),
            version: 12,
            slots: SLOTS,
            unowned_slots: vec![message!(v1::SlotRange { start: 200, end: SLOTS })],
            balancer: *operations.balancer.lock().unwrap(),
            level: None,
            nodes: nodes(),
            shards: shards(),
            zones: Vec::new(),
            operations: begun.values().map(|begun| begun.operation.clone()).collect(),
        })))
    }

    type ReadShardStream = futures::stream::Empty<Result<v1::ReadShardResponse, Status>>;

    async fn read_shard(&self, _: Request<v1::ReadShardRequest>) -> Answer<Self::ReadShardStream> {
        Err(Status::unimplemented("no backups"))
    }

    async fn download_plugin(
        &self,
        _: Request<v1::DownloadPluginRequest>,
    ) -> Answer<v1::DownloadPluginResponse> {
        Err(Status::unimplemented("no backups"))
    }

    async fn restore_shard(
        &self,
        _: Request<v1::RestoreShardRequest>,
    ) -> Answer<v1::RestoreShardResponse> {
        Err(Status::unimplemented("no backups"))
    }

    async fn restore_rows(
        &self,
        _: Request<v1::RestoreRowsRequest>,
    ) -> Answer<v1::RestoreRowsResponse> {
        Err(Status::unimplemented("no backups"))
    }

    async fn checksum(&self, _: Request<v1::ChecksumRequest>) -> Answer<v1::ChecksumResponse> {
        Err(Status::unimplemented("no checksums"))
    }

    async fn status(&self, _: Request<v1::StatusRequest>) -> Answer<v1::StatusResponse> {
        self.begin()?;
        let shard = |name: &str, start, end| {
            message!(v1::ShardStatus {
                name: name.into(),
                group: 1,
                slots: vec![message!(v1::SlotRange { start, end })],
                leader: "node1".into(),
                role: "leader".into(),
                term: 3,
                commit_index: 17,
                applied_index: 16,
                plugin: Some(message!(v1::PluginInfo {
                    name: "kv".into(),
                    version: "0.1.0".into(),
                    sha256: "00".into(),
                })),
            })
        };
        let quarantined = message!(v1::ShardStatus {
            leader: String::new(),
            role: "quarantined".into(),
            plugin: None,
            reason: "its state differs".into(),
            ..shard("shard_10", 128, 256)
        });
        Ok(Response::new(message!(v1::StatusResponse {
            node_id: "node1".into(),
            address: "127.0.0.1:5001".into(),
            version: "0.1.0".into(),
            feature_level: 5,
            uptime_seconds: 125,
            slots: 256,
            disk_usage_bytes: 1536,
            shards: vec![shard("shard_0", 0, 128), quarantined],
        })))
    }
}

#[tonic::async_trait]
impl v1::outbox_server::Outbox for Node {
    async fn backlogs(&self, _: Request<v1::BacklogsRequest>) -> Answer<v1::BacklogsResponse> {
        Ok(Response::new(v1::BacklogsResponse::default()))
    }
}

#[tonic::async_trait]
impl v1::slot_locks_server::SlotLocks for Node {
    async fn list(&self, _: Request<v1::SlotLocksRequest>) -> Answer<v1::SlotLocksResponse> {
        Ok(Response::new(v1::SlotLocksResponse::default()))
    }
}

fn nodes() -> Vec<v1::ClusterNode> {
    let node = |number: u32| {
        message!(v1::ClusterNode {
            node_id: format!("node{number}"),
            address: format!("127.0.0.1:500{number}"),
            state: "up".into(),
            meta: true,
            replicas: 2,
            leaders: 1,
            disk_usage_bytes: 1536,
            disk_free_bytes: 3 << 40,
            version: "0.1.0".into(),
        })
    };
    let down = message!(v1::ClusterNode {
        node_id: "node3".into(),
        address: "127.0.0.1:5003".into(),
        state: "down".into(),
        draining: true,
        replicas: 1,
    });
    vec![node(1), node(2), down]
}

fn shards() -> Vec<v1::ClusterShard> {
    let serving = message!(v1::ClusterShard {
        keyspace: "default".into(),
        shard_id: "shard_0".into(),
        group: 2,
        slots: vec![
            message!(v1::SlotRange { start: 0, end: 100 }),
            message!(v1::SlotRange { start: 150, end: 151 })
        ],
        epoch: 3,
        leader: "node1".into(),
        replicas: vec!["node1".into(), "node2".into()],
        learners: vec!["node3".into()],
        state: "serving".into(),
        bytes: 1 << 20,
        applied_index: 17,
        plugin: Some(message!(v1::PluginInfo {
            name: "kv".into(),
            version: "0.1.0".into(),
            sha256: "00".into(),
        })),
        operation: 7,
    });
    let alone = message!(v1::ClusterShard {
        keyspace: "default".into(),
        shard_id: "shard_1".into(),
        group: 3,
        slots: vec![message!(v1::SlotRange { start: 151, end: 200 })],
        replicas: vec!["node3".into()],
        state: "no_leader".into(),
        reason: "node3 is down".into(),
    });
    vec![serving, alone]
}
