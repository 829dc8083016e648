//! `raftkv.v1.CallLog`.

use std::sync::Arc;

use raft_kv_proto::v1::{CallLogLine, CallLogRequest, CallLogResponse, call_log_server::CallLog};
use raft_kv_service::{AdminFront, PluginLogLine};
use tonic::{Request, Response, Status};

use super::call_of;

pub(super) struct CallLogApi(pub(super) Arc<AdminFront>);

#[raft_kv_macros::grpc_service]
impl CallLog for CallLogApi {
    async fn list(
        &self,
        request: Request<CallLogRequest>,
    ) -> Result<Response<CallLogResponse>, Status> {
        let (keyspace, asked) = (call_of(&request).keyspace, request.get_ref());
        let lines = self.0.plugins.recent_lines().select(keyspace.0, asked.after, |subject| {
            subject.matches(&asked.key, asked.only_failures)
        });
        let mut response = CallLogResponse::default();
        self.0.node_id().clone_into(&mut response.node_id);
        for (line, subject) in lines {
            let mut one = CallLogLine::default();
            one.line = Some(PluginLogLine::message_of(line));
            (one.key, one.method, one.failure) = (subject.key, subject.method, subject.is_failure);
            (one.run, one.sender) = (subject.run, subject.sender);
            (one.sender_keyspace, one.sender_run) = (subject.sender_keyspace, subject.sender_run);
            response.lines.push(one);
        }
        Ok(Response::new(response))
    }
}
