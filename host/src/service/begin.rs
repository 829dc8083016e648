//! Begins a user's operation in meta, also across a change of meta's leader.

use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout_at};

use super::{CallOptions, Service, ServiceError};
use crate::meta::{Begin, Change};

/// Between two attempts.
const PAUSE: Duration = Duration::from_millis(50);

impl Service {
    /// Gives the operation's id. Meta recognises a repeated request by its id, unless that is 0.
    pub(super) async fn begin_in_meta(&self, begin: Begin) -> Result<u64, ServiceError> {
        let deadline = match begin.request_id {
            0 => Instant::now(),
            _ => self.deadline(CallOptions::default()),
        };
        let mut result = self.tell_meta(Change::Begin(begin.clone())).await;
        while is_worth_repeating(result.as_ref().err(), deadline) {
            sleep(PAUSE).await;
            match timeout_at(deadline.into(), self.tell_meta(Change::Begin(begin.clone()))).await {
                Ok(again @ (Ok(_) | Err(ServiceError::OutcomeUnknown { .. }))) => result = again,
                // A refusal of this attempt does not settle the earlier one.
                _ => break,
            }
        }
        Ok(result?.operation)
    }
}

fn is_worth_repeating(error: Option<&ServiceError>, deadline: Instant) -> bool {
    matches!(error, Some(ServiceError::OutcomeUnknown { .. })) && Instant::now() + PAUSE < deadline
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_begin_in_doubt_is_repeated_and_only_before_the_deadline() {
        let later = Instant::now() + Duration::from_secs(600);
        let unknown = ServiceError::OutcomeUnknown { reason: String::new() };
        let refused = ServiceError::Conflict { message: String::new() };
        assert!(is_worth_repeating(Some(&unknown), later));
        assert!(!is_worth_repeating(Some(&unknown), Instant::now()));
        assert!(!is_worth_repeating(Some(&refused), later));
        assert!(!is_worth_repeating(None, later));
    }
}
