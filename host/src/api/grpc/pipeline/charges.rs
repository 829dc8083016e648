//! Charges a pipeline's operations to its caller, one by one.

use std::{sync::Arc, time::Instant};

use http::Extensions;
use prost::Message;
use raft_kv_proto::v1::PipelineResponse;
use raft_kv_service::{Request, ServiceError};
use tokio::time::sleep_until;

use crate::ingress::{Account, REFUSAL_DELAY};

/// The caller's account; none if no limit is set.
#[derive(Clone)]
pub(super) struct Charges(Option<Arc<Account>>);

impl Charges {
    pub(super) fn of(extensions: &Extensions) -> Self {
        Charges(extensions.get().cloned())
    }

    /// Charges an operation, or refuses it. `bytes` is the length of its message, with any unknown fields.
    pub(super) fn admit(&self, bytes: usize) -> Result<(), ServiceError> {
        let Some(account) = &self.0 else { return Ok(()) };
        account.admit(bytes, Instant::now())
    }

    /// Charges the answers to admitted operations.
    pub(super) fn answered(&self, answers: Vec<PipelineResponse>) -> Vec<PipelineResponse> {
        if let Some(account) = self.0.as_ref().filter(|account| account.limits_bytes()) {
            account.charge(answers.iter().map(Message::encoded_len).sum(), Instant::now());
        }
        answers
    }

    /// When the pipeline is read again after these requests, if one of them was refused for a limit.
    pub(super) fn next_read(&self, requests: &[Result<Request, ServiceError>]) -> Option<Instant> {
        let has_refusal = self.0.is_some()
            && requests.iter().any(|one| matches!(one, Err(ServiceError::CallerLimit { .. })));
        has_refusal.then(|| Instant::now() + REFUSAL_DELAY)
    }
}

pub(super) async fn wait_until(next_read: Option<Instant>) {
    if let Some(time) = next_read {
        sleep_until(time.into()).await;
    }
}
