//! Sends a transaction. It is numbered, routed and retried like a write of its deciding key, but always as a
//! unary call.

use std::{sync::Arc, time::Instant};

use bytes::Bytes;
use futures::{FutureExt, TryFutureExt};
use raft_kv_proto::{
    CALL_METADATA,
    v1::{TransactRequest, TransactionCall, transaction_call::Action},
};
use tonic::Status;

use super::{Cluster, PATIENCE, Probe, Target, end_upload, largest_shared_bytes};
use crate::{
    Error, Result, TransactionError,
    attempts::{Attempts, Way},
    error::check_size,
    failure::Failure,
    request::deciding_key,
    rpc::transactions,
};

impl Cluster {
    pub async fn transact(
        self: &Arc<Self>,
        calls: Vec<TransactionCall>,
    ) -> Result<Vec<Bytes>, TransactionError> {
        check_size(size_of(&calls))?;
        let mut attempts =
            Attempts::new(Instant::now(), self.request_timeout, PATIENCE, &self.budget);
        attempts.is_read = calls.iter().all(|call| matches!(call.action, Some(Action::Query(_))));
        self.bind(self.request_timeout).boxed().await?;
        let keys = calls.iter().map(|call| &call.key[..]);
        let key = deciding_key(keys, self.routing.slots()).to_vec();
        if !attempts.is_read && self.must_wait(&key) {
            self.await_turn(&key, attempts.deadline).await?;
        }
        if self.routing.is_old(Instant::now()) {
            self.refresh_in_background();
        }
        let mut target = match self.pool.is_direct {
            true => self.find(&key, false, attempts.deadline).boxed().await,
            false => self.any_node(),
        };
        let mut ticket = (!attempts.is_read).then(|| self.ticket(&key));
        let mut request = TransactRequest::default();
        request.calls = calls;
        let (result, call) = loop {
            request.once = ticket.as_ref().map(|ticket| ticket.once());
            let mut call = None;
            let failure = match self.send(&target, &request, &attempts, &mut call).await {
                Ok(results) => break (Ok(results), None),
                Err(failure) => failure,
            };
            let misnumbered = failure.kind.misnumbered();
            let next = match self.pool.is_direct {
                true => self.next(&key, &target, failure, &mut attempts).boxed().await,
                false => self.next_node(&target, failure, &mut attempts).await,
            };
            match next {
                Ok(next) => target = next,
                Err(error) => break (Err(error), call),
            }
            if let Some((cause, refused)) = misnumbered.zip(request.once) {
                // No attempt has taken effect, so a new sequence number is safe.
                ticket = Some(self.renumber(&key, refused, cause));
            }
        };
        if let Some(ticket) = ticket {
            ticket.end(&result);
        }
        result.map_err(|error| TransactionError {
            // An earlier attempt's unknown outcome may have replaced the last one's refusal.
            call: call.filter(|_| !error.may_have_taken_effect()),
            error,
        })
    }

    /// Makes one attempt, and notes in `failed` which call the node has blamed.
    async fn send(
        &self,
        target: &Target,
        request: &TransactRequest,
        attempts: &Attempts,
        failed: &mut Option<usize>,
    ) -> Result<Vec<Bytes>, Failure> {
        let is_upload = size_of(&request.calls) > largest_shared_bytes(attempts);
        let by = match is_upload && target.way == Way::Forwarded {
            true => attempts.deadline,
            false => attempts.until(Instant::now(), target.way),
        };
        let mut heading = self.heading_until(by);
        if is_upload {
            heading.upload = Some(target.node.begin_upload(&self.heading, by).boxed().await);
        }
        let mut service = transactions(target.node.channel(heading.clone()));
        let answer = match is_exact(request) {
            true => service.transact_exact(request.clone()).left_future(),
            false => service.transact(request.clone()).right_future(),
        };
        let answer = answer.map_err(|status| {
            *failed = position_in(&status).filter(|position| *position < request.calls.len());
            status
        });
        let answer = self.answer(&target.node, by, Probe::Prompt, answer).await;
        let response = answer.inspect_err(|failure| end_upload(&heading, failure))?;
        self.budget.earn();
        Ok(response.into_inner().results)
    }

    /// Refuses the handle of an object that is not in this keyspace.
    pub async fn check_same_keyspace(self: &Arc<Self>, other: &Arc<Self>) -> Result<()> {
        let own = self.find_keyspace(self.request_timeout).await?;
        let theirs = other.find_keyspace(self.request_timeout).await?;
        let place = match self.pool.cluster == other.pool.cluster {
            true if own == theirs => return Ok(()),
            true => format!("the keyspace {} (id {})", theirs.name, theirs.id),
            false => "another cluster".to_owned(),
        };
        let message = format!(
            "the object is in {place}, and a transaction stays in its client's keyspace, {}: send a \
             message instead",
            own.name
        );
        Err(Error::invalid("keyspace", message))
    }
}

fn is_exact(request: &TransactRequest) -> bool {
    request.calls.iter().any(|call| call.expect_exact.is_some())
}

fn position_in(status: &Status) -> Option<usize> {
    status.metadata().get(CALL_METADATA)?.to_str().ok()?.parse().ok()
}

fn size_of(calls: &[TransactionCall]) -> usize {
    let size = |call: &TransactionCall| {
        let action = call.action.as_ref().map_or(0, Action::encoded_len);
        let expected: usize = call.expect.iter().chain(&call.expect_exact).map(Bytes::len).sum();
        call.key.len() + action + call.arguments.len() + expected
    };
    calls.iter().map(size).sum()
}
