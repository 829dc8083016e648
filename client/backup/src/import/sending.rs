//! Puts batches of records, and keeps account of which were written.
//!
//! The puts of a batch succeed or fail one by one. Only the cluster knows a user's roles and its own limits,
//! so the records after a refused one may be written. No further batch is sent then.

use std::{collections::HashSet, time::Instant};

use raft_kv_client::{Error as ClientError, Operation, PutOptions, RaftKVClient, Version};
use raft_kv_pacing::TokenBucket;

use super::{
    record::Record,
    report::{Cause, Fault, Place, Span, Stopped},
};
use crate::{
    create::now_unix_ms,
    options::{Options, Stage, wait_until},
    patience::{Patience, is_retryable},
};

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    NotWritten,
    Unknown,
    Written,
}

/// The error of an attempt, and the record that the cluster refused, if it did.
type Failure = (Option<Place>, ClientError);

pub(super) struct Sender<'a> {
    client: &'a RaftKVClient,
    options: &'a Options,
    if_absent: bool,
    pace: TokenBucket,
    /// The batches that are complete.
    written: Option<Span>,
    keys: u64,
    bytes: u64,
    pub(super) kept_keys: u64,
}

impl<'a> Sender<'a> {
    pub(super) fn new(client: &'a RaftKVClient, if_absent: bool, options: &'a Options) -> Self {
        let pace = options.pace();
        Sender { client, options, if_absent, pace, written: None, keys: 0, bytes: 0, kept_keys: 0 }
    }

    pub(super) async fn send(&mut self, batch: &[Record]) -> Result<(), Box<Stopped>> {
        let bytes: usize = batch.iter().map(Record::bytes).sum();
        wait_until(self.pace.reserve(bytes, Instant::now())).await;
        let mut states = vec![State::NotWritten; batch.len()];
        let (mut patience, mut most) = (Patience::new(self.options), 0);
        while let Err((place, error)) = self.attempt(batch, &mut states).await {
            let more = states.iter().filter(|state| **state == State::Written).count();
            // Under a rate quota a batch may need many attempts.
            if more > most {
                (patience, most) = (Patience::new(self.options), more);
            }
            if patience.after(error.clone().into()).await.is_err() {
                let written = spans(self.written, batch, &states, State::Written);
                let unknown = spans(None, batch, &states, State::Unknown);
                let (keys, cause) = (self.keys + more as u64, Cause::Cluster(error));
                return Err(Box::new(Stopped { place, cause, keys, written, unknown }));
            }
            if !self.if_absent {
                reopen_successors(batch, &mut states);
            }
        }
        self.written = spans(self.written, batch, &states, State::Written).pop();
        self.keys += batch.len() as u64;
        self.bytes += bytes as u64;
        self.options.report(Stage::Writing, self.bytes, (0, 0));
        Ok(())
    }

    /// Ends the import at a fault of the input.
    pub(super) fn stop(&self, fault: Fault) -> Box<Stopped> {
        let mut stopped = Stopped::before_writing(fault);
        stopped.keys = self.keys;
        stopped.written.extend(self.written);
        stopped
    }

    /// Sends the records that are not known to be written. A refusal takes precedence over other
    /// errors.
    async fn attempt(&mut self, batch: &[Record], states: &mut [State]) -> Result<(), Failure> {
        let open: Vec<usize> =
            (0..batch.len()).filter(|at| states[*at] != State::Written).collect();
        let now_ms = now_unix_ms();
        let puts: Vec<Operation> =
            open.iter().map(|at| write_of(&batch[*at], self.if_absent, now_ms)).collect();
        let (outcomes, is_answered) = match self.client.batch(puts).await {
            Ok(outcomes) => (outcomes, true),
            Err(error) => (vec![Err(error); open.len()], false),
        };
        let mut failure: Option<Failure> = None;
        for (at, outcome) in open.into_iter().zip(outcomes) {
            let is_kept = matches!(outcome, Err(ClientError::VersionMismatch { .. }));
            let has_expired = batch[at].expires_at_ms.is_some_and(|deadline| deadline <= now_ms);
            self.kept_keys += u64::from(is_kept && !has_expired);
            let Some(error) = outcome.err().filter(|_| !is_kept) else {
                states[at] = State::Written;
                continue;
            };
            if error.may_have_taken_effect() {
                states[at] = State::Unknown;
            }
            let refused = (is_answered && !is_retryable(&error)).then_some(batch[at].place);
            if failure.as_ref().is_none_or(|(first, _)| first.is_none() && refused.is_some()) {
                failure = Some((refused, error));
            }
        }
        failure.map_or(Ok(()), Err)
    }
}

/// A record replaces its key, so one that has expired leaves none. With `if_absent`, neither touches a key that exists.
fn write_of(record: &Record, if_absent: bool, now_ms: u64) -> Operation {
    let expected = if_absent.then_some(Version::ABSENT);
    let options = match record.ttl_at(now_ms) {
        None => PutOptions::new(),
        Some(ttl) if ttl.is_zero() => {
            return Operation::Delete { key: record.key.clone(), expected };
        }
        Some(ttl) => PutOptions::new().ttl(ttl),
    };
    let options = expected.into_iter().fold(options, PutOptions::if_version);
    Operation::Put { key: record.key.clone(), value: record.value.clone(), options }
}

/// A key's last record must win, so retrying a record also retries the later ones of its key.
fn reopen_successors(batch: &[Record], states: &mut [State]) {
    let mut open_keys = HashSet::new();
    for (record, state) in batch.iter().zip(states) {
        if *state != State::Written {
            open_keys.insert(&record.key[..]);
        } else if open_keys.contains(&record.key[..]) {
            *state = State::Unknown;
        }
    }
}

/// The records in a state. `before` ends directly before the batch.
fn spans(before: Option<Span>, batch: &[Record], states: &[State], wanted: State) -> Vec<Span> {
    let (mut spans, mut is_adjacent) = (Vec::from_iter(before), true);
    for (record, state) in batch.iter().zip(states) {
        if *state == wanted {
            match spans.last_mut() {
                Some(span) if is_adjacent => span.last = record.place,
                _ => spans.push(Span { first: record.place, last: record.place }),
            }
        }
        is_adjacent = *state == wanted;
    }
    spans
}
