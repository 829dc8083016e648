//! Admin calls that take effect once for their request id. Meta keeps a [`Receipt`] of each.
//!
//! A call whose effect is a command of meta is applied together with its receipt: [`AdminCall::commit`].
//! Any other first claims its id, then acts, and then records its outcome: [`AdminCall::perform`].
//! Without an id, both only carry the call out.

use bytes::Bytes;
use prost::Message;
use raft_kv_common::{bounds::Bound, failpoint};
use raft_kv_topology::meta::{Attempt, Change, KeptRefusal, OperationId, Receipt};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::MetaClient;
use crate::{ServiceError, caller};

type Result<T> = std::result::Result<T, ServiceError>;

/// One attempt of the admin call that this task serves.
pub(crate) struct AdminCall<'a> {
    client: &'a MetaClient,
    /// None if the call leaves no receipt.
    id: Option<u64>,
    fingerprint: u64,
}

/// The state of a call after its claim.
pub(crate) enum Claim<P, T> {
    /// No attempt has finished. All follow the plan of the first.
    Pending(P),
    /// The operation that an earlier attempt began, if any, and its answer.
    Done(OperationId, T),
}

impl<'a> AdminCall<'a> {
    /// The name and the encoding of the arguments must not change between versions.
    pub fn new(client: &'a MetaClient, name: &str, arguments: &[&[u8]]) -> Self {
        let id = Some(caller::request_id()).filter(|id| *id != 0);
        let add = |hash, argument: &&[u8]| xxh3_64_with_seed(argument, hash);
        let fingerprint = arguments.iter().fold(xxh3_64(name.as_bytes()), add);
        AdminCall { client, id, fingerprint }
    }

    /// Whether other attempts may share this one's plan.
    pub fn has_receipt(&self) -> bool {
        self.id.is_some()
    }

    /// Has meta apply a command, or keep the refusal of the checks before it. Returns the first attempt's
    /// outcome: the operation that it began, if any, and the answer that came with its command.
    pub async fn commit<T: Message + Default>(
        &self,
        mut checked: Result<(Change, T)>,
    ) -> Result<(OperationId, T)> {
        if let (Ok((Change::Begin(begin), _)), Some(user)) = (&mut checked, caller::user()) {
            user.name().clone_into(&mut begin.origin.detail);
        }
        let Some(id) = self.id else {
            let (change, answer) = checked?;
            let reply = match &change {
                Change::Begin(begin) if begin.request_id != 0 => {
                    self.client.tell_meta_persistently(change).await
                }
                _ => self.client.tell_meta(change).await,
            };
            return Ok((reply?.begun(), answer));
        };
        let checked = checked.map(|(change, answer)| (change.to_bytes(), answer));
        outcome_of(self.send(self.attempt(id, checked)?).await?)
    }

    fn attempt(&self, id: u64, checked: Result<(Bytes, impl Message)>) -> Result<Attempt> {
        let (command, outcome) = match checked {
            Ok((command, answer)) => (Some(command), Ok(answer)),
            Err(error) => (None, Err(error)),
        };
        Ok(Attempt { receipt: self.receipt(id, outcome)?, command })
    }

    /// [`Self::commit`] for a call that needs no answer kept.
    pub async fn apply(&self, checked: Result<Change>) -> Result<OperationId> {
        Ok(self.commit(checked.map(|change| (change, ()))).await?.0)
    }

    /// [`Self::commit`] for a command that is no [`Change`]. Returns a version of meta that has its effect.
    ///
    /// Other users' receipts must not block a revocation, so it goes without one if there is no room.
    pub async fn commit_encoded<T: Message + Default + Clone>(
        &self,
        checked: Result<(Bytes, T)>,
        is_revocation: bool,
    ) -> Result<(u64, T)> {
        if let Some(id) = self.id {
            let attempt = Change::Attempt(self.attempt(id, checked.clone())?);
            let reply = self.client.tell_meta_persistently(attempt).await?;
            if reply.receipt.is_some() || !is_revocation {
                return Ok((reply.version, outcome_of(self.kept(reply.receipt).await?)?.1));
            }
        }
        let (command, answer) = checked?;
        Ok((self.client.propose_to_meta(command).await?.version, answer))
    }

    /// Reserves the id with a plan, or keeps the refusal of the checks, unless an earlier attempt did.
    pub async fn claim<P, T>(&self, plan: Result<P>) -> Result<Claim<P, T>>
    where
        P: Message + Default,
        T: Message + Default,
    {
        let Some(id) = self.id else { return plan.map(Claim::Pending) };
        // A refusal is pending too, so that it cannot overrule an attempt that has acted.
        let receipt = Receipt { is_pending: true, ..self.receipt(id, plan)? };
        let kept = self.send(Attempt { receipt, command: None }).await?;
        match kept.is_pending {
            true => outcome_of(kept).map(|(_, plan)| Claim::Pending(plan)),
            false => outcome_of(kept).map(|(operation, answer)| Claim::Done(operation, answer)),
        }
    }

    /// Carries out a call outside meta. Until one attempt has recorded its outcome, each runs `act` with
    /// the same plan: it must do nothing more where the plan is already fulfilled.
    pub async fn perform<P, T, F>(&self, plan: Result<P>, act: impl FnOnce(P) -> F) -> Result<T>
    where
        P: Message + Default,
        T: Message + Default,
        F: Future<Output = Result<T>>,
    {
        let outcome = match self.claim(plan).await? {
            Claim::Pending(plan) => act(plan).await,
            Claim::Done(_, answer) => return Ok(answer),
        };
        let Some(id) = self.id else { return outcome };
        failpoint::hit("admin-call-performed").await;
        let receipt = self.receipt(id, outcome)?;
        let kept = self.send(Attempt { receipt, command: None }).await.map_err(|error| {
            let reason = format!("the request was carried out, but not recorded: {error}");
            ServiceError::OutcomeUnknown { reason }
        })?;
        Ok(outcome_of(kept)?.1)
    }

    /// The receipt for an outcome. A retryable error is no outcome, and is passed on.
    fn receipt(&self, id: u64, outcome: Result<impl Message>) -> Result<Receipt> {
        let receipt = Receipt { id, fingerprint: self.fingerprint, ..Receipt::default() };
        let none = String::new;
        let (code, subject, message, limit) = match outcome {
            Ok(answer) => return Ok(Receipt { answer: answer.encode_to_vec(), ..receipt }),
            Err(ServiceError::NotFound { what, name }) => {
                (KeptRefusal::NOT_FOUND, what, name, none())
            }
            Err(ServiceError::Conflict { message }) => {
                (KeptRefusal::CONFLICT, none(), message, none())
            }
            Err(ServiceError::InvalidArgument { field, limit, message }) => {
                (KeptRefusal::INVALID, field, message, limit)
            }
            Err(retryable) => return Err(retryable),
        };
        Ok(Receipt { refusal: Some(KeptRefusal { code, subject, message, limit }), ..receipt })
    }

    /// Returns the receipt on record.
    async fn send(&self, attempt: Attempt) -> Result<Receipt> {
        let reply = self.client.tell_meta_persistently(Change::Attempt(attempt)).await?;
        self.kept(reply.receipt).await
    }

    /// Checks the receipt in meta's reply.
    async fn kept(&self, receipt: Option<Receipt>) -> Result<Receipt> {
        let kept = receipt.ok_or_else(|| ServiceError::of_bound(Bound::AdminReceipts))?;
        if kept.fingerprint != self.fingerprint {
            let message = "the request id or idempotency key was used for another admin request, so \
                           nothing was done: give each request a new one";
            return Err(ServiceError::invalid("request_id", "a new id for each request", message));
        }
        failpoint::hit("admin-receipt-kept").await;
        Ok(kept)
    }
}

fn outcome_of<T: Message + Default>(receipt: Receipt) -> Result<(OperationId, T)> {
    let Some(KeptRefusal { code, subject, message, limit }) = receipt.refusal else {
        let answer = T::decode(receipt.answer.as_slice());
        let answer = answer.map_err(|error| ServiceError::Internal(error.to_string()))?;
        return Ok((OperationId(receipt.operation.unwrap_or(0)), answer));
    };
    Err(match code {
        KeptRefusal::NOT_FOUND => ServiceError::NotFound { what: subject, name: message },
        KeptRefusal::CONFLICT => ServiceError::Conflict { message },
        _ if limit.is_empty() => ServiceError::invalid_in_meta(&subject, &message),
        _ => ServiceError::InvalidArgument { field: subject, limit, message },
    })
}
