//! A poll of recorded calls, for gRPC and HTTP.

use raft_kv_proto::v1::PollCallsResponse;
use raft_kv_service::{CallPoll, Recordings, ServiceError};

use super::audit;

/// The first poll of a recording or a trial gets an audit line with its kind, but not its key or configuration.
pub(super) async fn poll(
    recordings: &Recordings,
    poll: CallPoll,
) -> Result<PollCallsResponse, ServiceError> {
    if poll.lease != 0 && poll.resume.is_empty() {
        audit::describe(&match &poll.candidate {
            Some((terms, _)) => {
                format!("start a shadow trial of {} {}", terms.plugin, terms.version)
            }
            None => "start a recording of one key".to_owned(),
        });
    }
    recordings.poll(poll).await
}
