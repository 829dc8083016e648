//! Receipts: the outcomes of admin requests, kept so that a retry takes no second effect.
//!
//! Invariants:
//! - a command and its receipt are applied together, or not at all;
//! - the first outcome stays; only a pending receipt is replaced, by the outcome of the same request;
//! - no receipt is dropped to make room: the new request is refused instead.

use bytes::Bytes;
use prost::Message;

use super::{
    command::{Change, MetaCommand, MetaReply},
    findings::Report,
    operation::{Operation, OperationId},
    state::MetaState,
};

/// A receipt is kept this long from the first attempt, and for as long as its operation is listed.
const KEPT_MS: u64 = 30 * 60_000;
/// No new request is accepted while the receipts take this much. Every node has a copy of them.
pub const MAX_RECEIPT_BYTES: usize = 2 << 20;
/// Each counts at least this much, which bounds their number.
const LEAST_BYTES: usize = 128;
/// Longer texts in a receipt are cut.
const TEXT_BYTES: usize = 4096;

/// The outcome of an admin request.
#[derive(Clone, PartialEq, Message)]
pub struct Receipt {
    /// The request's id, which is specific to its user.
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    /// A hash of the call and its arguments.
    #[prost(fixed64, tag = "2")]
    pub fingerprint: u64,
    /// By meta's replicated time.
    #[prost(uint64, tag = "3")]
    pub expires_ms: u64,
    /// The request has begun outside meta, and has no outcome yet.
    #[prost(bool, tag = "4")]
    pub is_pending: bool,
    /// The answer, or the plan of a pending request. Meta does not read it. With `ended`, the
    /// report of that operation follows, from level 5.
    #[prost(bytes = "vec", tag = "5")]
    pub answer: Vec<u8>,
    #[prost(message, optional, tag = "6")]
    pub refusal: Option<KeptRefusal>,
    /// The operation that the request began or cancelled.
    #[prost(uint64, optional, tag = "7")]
    pub operation: Option<u64>,
    /// That operation, once it is no longer listed.
    #[prost(message, optional, tag = "8")]
    pub ended: Option<OperationSummary>,
}

/// Why a request was refused.
#[derive(Clone, PartialEq, Message)]
pub struct KeptRefusal {
    /// One of this type's constants, which are the codes of [`MetaReply`].
    #[prost(uint32, tag = "1")]
    pub code: u32,
    /// The kind of thing that is missing, or the invalid field.
    #[prost(string, tag = "2")]
    pub subject: String,
    /// The reason, or the name of the missing thing.
    #[prost(string, tag = "3")]
    pub message: String,
    /// The valid values of the field; empty if meta refused it.
    #[prost(string, tag = "4")]
    pub limit: String,
}

impl KeptRefusal {
    pub const NOT_FOUND: u32 = 1;
    pub const CONFLICT: u32 = 2;
    pub const INVALID: u32 = 3;
}

/// An operation as callers see it.
#[derive(Clone, PartialEq, Message)]
pub struct OperationSummary {
    #[prost(string, tag = "1")]
    pub kind: String,
    #[prost(string, tag = "2")]
    pub description: String,
    #[prost(string, tag = "3")]
    pub state: String,
    #[prost(string, tag = "4")]
    pub step: String,
    #[prost(string, tag = "5")]
    pub message: String,
    #[prost(string, tag = "6")]
    pub reason: String,
    #[prost(uint64, tag = "7")]
    pub started_ms: u64,
    #[prost(uint64, tag = "8")]
    pub ended_ms: u64,
}

impl From<&Operation> for OperationSummary {
    fn from(operation: &Operation) -> Self {
        OperationSummary {
            kind: operation.kind.request().name().to_owned(),
            description: operation.description(),
            state: operation.outcome.name().to_owned(),
            step: operation.kind.step_name().to_owned(),
            message: operation.message.clone(),
            reason: operation.origin.to_string(),
            started_ms: operation.started_ms,
            ended_ms: operation.ended_ms,
        }
    }
}

/// See [`Change::Attempt`].
#[derive(Clone, PartialEq, Message)]
pub struct Attempt {
    /// The receipt to keep. Meta adds its expiry and the command's outcome.
    #[prost(message, required, tag = "1")]
    pub receipt: Receipt,
    /// An encoded [`MetaCommand`], if the request takes effect in meta.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub command: Option<Bytes>,
}

impl Attempt {
    /// The reply has the receipt on record for the id, or none if there is no room for it.
    pub(super) fn apply(self, state: &mut MetaState, now_ms: u64) -> MetaReply {
        let reply = |state: &MetaState, receipt| MetaReply {
            version: state.version,
            level: state.level.to_wire(),
            receipt,
            ..MetaReply::default()
        };
        let Attempt { mut receipt, command } = self;
        let known = state.receipts.get(&receipt.id).filter(|known| is_kept(known, state, now_ms));
        receipt.expires_ms = match known {
            Some(known) if receipt.completes(known) => known.expires_ms,
            Some(known) => return reply(state, Some(known.clone())),
            None if is_full(state, now_ms) => return reply(state, None),
            None => now_ms.saturating_add(KEPT_MS),
        };
        if let Some(command) = command {
            receipt.carry_out(&command, state, now_ms);
        }
        if let Some(refusal) = &mut receipt.refusal {
            cut(&mut refusal.message);
        }
        remove_expired(state, now_ms);
        state.receipts.insert(receipt.id, receipt.clone());
        state.version = state.version.saturating_add(1);
        reply(state, Some(receipt))
    }
}

impl Receipt {
    /// The report of the operation in `ended`, if that had one.
    #[doc(hidden)]
    pub fn report(&self) -> Option<Report> {
        // A report has a required field, and so is never empty.
        Report::decode(&self.answer[..]).ok().filter(|_| !self.answer.is_empty())
    }

    fn completes(&self, known: &Receipt) -> bool {
        known.is_pending && !self.is_pending && self.fingerprint == known.fingerprint
    }

    fn carry_out(&mut self, command: &Bytes, state: &mut MetaState, now_ms: u64) {
        let command = MetaCommand::decode(command.clone()).unwrap_or_default();
        let outcome = match command.change {
            Some(Change::Begin(_)) => state.carry_out(command, now_ms).map(Some),
            Some(Change::Cancel(id)) => state.carry_out(command, now_ms).map(|_| Some(id)),
            _ => state.carry_out(command, now_ms).map(|_| None),
        };
        match outcome {
            Ok(operation) => self.operation = operation,
            Err(error) => {
                let MetaReply { error: code, subject, message, .. } =
                    MetaReply::default().refused(&error);
                self.refusal = Some(KeptRefusal { code, subject, message, limit: String::new() });
            }
        }
    }
}

fn is_kept(receipt: &Receipt, state: &MetaState, now_ms: u64) -> bool {
    now_ms <= receipt.expires_ms
        || receipt.operation.is_some_and(|id| state.operations.contains_key(&OperationId(id)))
}

fn is_full(state: &MetaState, now_ms: u64) -> bool {
    let kept = state.receipts.values().filter(|receipt| is_kept(receipt, state, now_ms));
    kept.map(|receipt| receipt.encoded_len().max(LEAST_BYTES)).sum::<usize>() >= MAX_RECEIPT_BYTES
}

fn cut(text: &mut String) {
    if text.len() > TEXT_BYTES {
        text.truncate(text.floor_char_boundary(TEXT_BYTES));
        text.push('…');
    }
}

pub(super) fn remove_expired(state: &mut MetaState, now_ms: u64) {
    let expired = state.receipts.values().filter(|receipt| !is_kept(receipt, state, now_ms));
    for id in expired.map(|receipt| receipt.id).collect::<Vec<u64>>() {
        state.receipts.remove(&id);
    }
}

/// Copies an operation that leaves the list into the receipts that name it.
pub(super) fn note_forgotten(
    state: &mut MetaState,
    operation: &Operation,
    report: Option<&Report>,
) {
    let description = state.describe_on_record(operation);
    let names_it = |receipt: &Receipt| receipt.operation == Some(operation.id.0);
    for receipt in state.receipts.values_mut_where(names_it) {
        let summary = receipt.ended.insert(operation.into());
        summary.description.clone_from(&description);
        cut(&mut summary.description);
        cut(&mut summary.message);
        if let Some(mut report) = report.cloned() {
            report.losses.clear();
            report.breaks.truncate(1);
            report.breaks.iter_mut().for_each(cut);
            // The two messages have different tags, so each can still be decoded.
            receipt.answer.extend(report.encode_to_vec());
        }
    }
}
