//! `raftkv.v1.RecordedCalls`.

use std::sync::Arc;

use raft_kv_proto::v1::{self, recorded_calls_server::RecordedCalls};
use raft_kv_service::{CallPoll, Recordings, current_keyspace};
use tonic::{Request, Response};

use super::{Answer, status_of, switch::options_of, wire};
use crate::api::recordings;

pub(super) struct RecordedCallsApi(pub(super) Arc<Recordings>);

#[raft_kv_macros::grpc_service]
impl RecordedCalls for RecordedCallsApi {
    async fn poll(&self, request: Request<v1::PollCallsRequest>) -> Answer<v1::PollCallsResponse> {
        let v1::PollCallsRequest { lease, key, candidate, resume, stop, without_records, .. } =
            request.into_inner();
        let candidate = candidate.map(|request| {
            let options = options_of(&request);
            (wire::activation(request), options)
        });
        let keyspace = current_keyspace();
        let poll = CallPoll { keyspace, lease, key, candidate, resume, stop, without_records };
        recordings::poll(&self.0, poll).await.map(Response::new).map_err(status_of)
    }
}
