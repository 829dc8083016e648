//! Sends a batch, and retries its operations until each has a final result.
//!
//! Invariants, which keep the order of the operations on one key over retries:
//! - An operation with a final result is not sent again.
//! - A call whose answer is lost is repeated as a whole. Its writes take effect once, but its reads
//!   run again. So a read never shares a call with a later write of its key.
//! - A node with a full disk refuses puts and runs deletes, and a repeated call might run the put
//!   after all. So a put never shares a call with a later delete of its key.
//! - Within a call, the node runs nothing else behind a write of the same key that may be retried.
//! - A write that ends with an unknown outcome may still take effect, so nothing behind it on its
//!   key is sent any more.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::{Duration, Instant},
};

use futures::FutureExt;
use raft_kv_pacing::Backoff;
use raft_kv_proto::{
    message,
    v1::{self, BatchRequest, OperationResult, operation::Operation as Wire, operation_result},
};
use tokio::time::sleep;

use crate::{
    attempts::{LONGEST_PAUSE, SHORTEST_PAUSE, has_time_after},
    call::Cluster,
    error::{Error, Result, check_size},
    failure::{Failure, Kind, Misnumbered},
    operation::{Operation, Outcome},
    request::parts,
    rpc::kv,
    session::Ticket,
};

/// An operation and its retry state.
struct Entry {
    operation: v1::Operation,
    /// Its latest result; `None` until it is sent.
    result: Option<Result<Outcome>>,
    is_final: bool,
    /// Whether it is a write that may have taken effect in an earlier attempt.
    is_doubtful: bool,
}

/// Operations on one key share a call as long as their classes come in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    Delete,
    Put,
    Read,
}

/// A batch's operations, and the tickets that replaced expired ones.
struct Batch<'a> {
    cluster: &'a Arc<Cluster>,
    entries: Vec<Entry>,
    tickets: Vec<Ticket>,
    /// The longest pause that the last call's answers asked for.
    advised: Duration,
}

/// Numbers a batch's writes, and sends it. Returns a result for each operation.
///
/// # Errors
/// If the first call fails as a whole.
pub(crate) async fn send(
    cluster: &Arc<Cluster>,
    operations: Vec<Operation>,
) -> Result<Vec<Result<Outcome>>> {
    let deadline = Instant::now() + cluster.request_timeout;
    cluster.bind(cluster.request_timeout).await?;
    if operations.iter().any(Operation::needs_level) {
        cluster.check_level(deadline).await?;
    }
    let writes = Vec::from_iter((0..operations.len()).filter(|at| !operations[*at].is_read()));
    for place in &writes {
        if cluster.must_wait(operations[*place].key()) {
            cluster.await_turn(operations[*place].key(), deadline).await?;
        }
    }
    let tickets = cluster.tickets(writes.iter().map(|place| operations[*place].key()));
    let results = persist(cluster, entries_of(operations, &tickets)?, deadline).boxed().await?;
    tickets.into_iter().zip(writes).for_each(|(ticket, place)| ticket.end(&results[place]));
    Ok(results)
}

fn entries_of(operations: Vec<Operation>, tickets: &[Ticket]) -> Result<Vec<Entry>> {
    let mut onces = tickets.iter().map(Ticket::once);
    let entry = |operation: Operation| Entry::new(operation.into_wire(&mut onces));
    let entries: Vec<Entry> = operations.into_iter().map(entry).collect();
    let sizes = entries.iter().map(|entry| parts(&entry.operation));
    check_size(sizes.map(|(key, value)| key.len() + value.len()).sum())?;
    Ok(entries)
}

/// Sends operations until each has a final result, or the request times out.
async fn persist(
    cluster: &Arc<Cluster>,
    entries: Vec<Entry>,
    deadline: Instant,
) -> Result<Vec<Result<Outcome>>> {
    let left = || deadline.saturating_duration_since(Instant::now());
    let mut batch = Batch { cluster, entries, tickets: Vec::new(), advised: Duration::ZERO };
    let mut places = next_call(&batch.entries);
    batch.call(&places, left()).await?;
    let mut backoff = Backoff::new(SHORTEST_PAUSE, LONGEST_PAUSE);
    while batch.entries.iter().any(|entry| !entry.is_final) {
        let is_retry = places.iter().any(|place| !batch.entries[*place].is_final);
        let wait =
            if is_retry { cluster.budget.pause(backoff.pause(), left()) } else { Duration::ZERO };
        let wait = wait.max(std::mem::take(&mut batch.advised).min(cluster.request_timeout));
        if !has_time_after(wait, left(), cluster.request_timeout) {
            break;
        }
        if is_retry {
            sleep(wait).await;
            backoff.advance();
        }
        places = next_call(&batch.entries);
        if let Err(error) = batch.call(&places, left()).await {
            for place in places {
                batch.entries[place].fail(error.clone());
            }
            break;
        }
    }
    Ok(batch.entries.into_iter().map(|entry| entry.result.unwrap_or_else(not_sent)).collect())
}

impl Batch<'_> {
    /// Sends the operations at these indexes in one call, and records their results.
    async fn call(&mut self, places: &[usize], time: Duration) -> Result<()> {
        let operations = places.iter().map(|place| self.entries[*place].operation.clone());
        let request = message!(BatchRequest { operations: operations.collect() });
        let batch = |channel, request| async move { kv(channel).batch(request).await };
        let called = self.cluster.call_within(time, request, batch).await?;
        let results = called.answer.results;
        if results.len() != places.len() {
            let message = format!("{} of {} operations", results.len(), places.len());
            return Err(Error::BadResponse { message });
        }
        let mut has_shared = false;
        for (place, result) in places.iter().zip(results) {
            let entry = &mut self.entries[*place];
            match read(result) {
                Ok(outcome) => (entry.result, entry.is_final) = (Some(Ok(outcome)), true),
                Err(failure) => {
                    if let Kind::Throttled(pause) = failure.kind {
                        self.advised = self.advised.max(pause);
                    }
                    has_shared |= failure.kind.misnumbered() == Some(Misnumbered::Shared);
                    let is_unknown = called.doubtful || matches!(failure.kind, Kind::Unknown);
                    entry.is_doubtful |= is_unknown && entry.class() != Class::Read;
                    self.tickets.extend(entry.note_failure(failure, self.cluster));
                }
            }
        }
        if has_shared {
            stop_overtaken(&mut self.entries);
        }
        if places.iter().any(|place| self.entries[*place].is_unsettled()) {
            stop_successors(&mut self.entries);
        }
        Ok(())
    }
}

impl Entry {
    fn new(operation: v1::Operation) -> Self {
        Self { operation, result: None, is_final: false, is_doubtful: false }
    }

    fn class(&self) -> Class {
        match self.operation.operation {
            Some(Wire::Delete(_)) => Class::Delete,
            Some(Wire::Put(_) | Wire::Increment(_)) => Class::Put,
            Some(Wire::Get(_)) | None => Class::Read,
        }
    }

    /// Whether it is a write with an unknown outcome that will not be retried.
    fn is_unsettled(&self) -> bool {
        self.is_doubtful
            && self.is_final
            && matches!(&self.result, Some(Err(error)) if error.may_have_taken_effect())
    }

    /// Notes a node's answer that it failed. A write whose number was refused gets a new one,
    /// whose ticket is returned.
    fn note_failure(&mut self, failure: Failure, cluster: &Cluster) -> Option<Ticket> {
        let is_without_effect = failure.is_without_effect();
        let Failure { error, kind } = failure;
        self.is_final = match kind {
            Kind::NotLeader(_) | Kind::Stale(_) | Kind::Throttled(_) | Kind::Unknown => false,
            // With a new number it could take effect twice.
            Kind::Misnumbered(_) => self.is_doubtful,
            Kind::NoKeyspace => {
                cluster.keyspace.note_missing();
                true
            }
            _ => true,
        };
        if !is_without_effect {
            self.result = Some(Err(error));
            return None;
        }
        self.fail(error);
        let (Kind::Misnumbered(cause), false) = (kind, self.is_final) else { return None };
        let (key, once) = once_of(&mut self.operation)?;
        let ticket = cluster.renumber(key, *once, cause);
        *once = ticket.once();
        Some(ticket)
    }

    /// Notes the error of one attempt, which must not deny what an earlier attempt may have done.
    fn fail(&mut self, error: Error) {
        let error = if self.is_doubtful && !error.may_have_taken_effect() {
            let message = format!("{error}; it may have taken effect when it was sent before");
            Error::Unavailable { message }
        } else {
            error
        };
        self.result = Some(Err(error));
    }
}

/// The places of the operations that can go in one call now: for each key, those without a final
/// result up to the first that has to wait for the ones before it.
fn next_call(entries: &[Entry]) -> Vec<usize> {
    let open = || entries.iter().enumerate().filter(|(_, entry)| !entry.is_final);
    if open().map(|(_, entry)| entry.class()).is_sorted() {
        return open().map(|(place, _)| place).collect();
    }
    // The class of each key's latest operation in the call; `None` once one has to wait.
    let mut latest: HashMap<&[u8], Option<Class>> = HashMap::new();
    let mut places = Vec::new();
    for (place, entry) in open() {
        let class = entry.class();
        let of_key = latest.entry(parts(&entry.operation).0).or_insert(Some(class));
        *of_key = of_key.is_some_and(|before| before <= class).then_some(class);
        if of_key.is_some() {
            places.push(place);
        }
    }
    places
}

/// Ends the open operations that a later one of their key has passed. Another copy of the process can
/// acknowledge just the first numbers of a batch.
fn stop_overtaken(entries: &mut [Entry]) {
    let mut passed_keys: HashSet<&[u8]> = HashSet::new();
    for entry in entries.iter_mut().rev() {
        let key = parts(&entry.operation).0;
        entry.is_final |= passed_keys.contains(key);
        if matches!(entry.result, Some(Ok(_))) {
            passed_keys.insert(key);
        }
    }
}

/// Ends the operations that follow an unsettled write of their key: it could take effect after them.
fn stop_successors(entries: &mut [Entry]) {
    let mut stopped_keys: HashSet<&[u8]> = HashSet::new();
    for entry in entries {
        let is_unsettled = entry.is_unsettled();
        let key = parts(&entry.operation).0;
        entry.is_final |= stopped_keys.contains(key);
        if is_unsettled {
            stopped_keys.insert(key);
        }
    }
}

/// A write's key and deduplication header; `None` for a read.
fn once_of(operation: &mut v1::Operation) -> Option<(&[u8], &mut v1::Once)> {
    let (key, once) = match operation.operation.as_mut()? {
        Wire::Put(v1::PutRequest { key, once, .. })
        | Wire::Delete(v1::DeleteRequest { key, once, .. })
        | Wire::Increment(v1::IncrementRequest { key, once, .. }) => (key, once),
        Wire::Get(_) => return None,
    };
    Some((&key[..], once.as_mut()?))
}

fn read(result: OperationResult) -> Result<Outcome, Failure> {
    match result.result {
        Some(operation_result::Result::Error(error)) => Err(Failure::from_operation(error)),
        result => Outcome::from_result(message!(OperationResult { result }))
            .map_err(|error| Failure { error, kind: Kind::Final }),
    }
}

fn not_sent() -> Result<Outcome> {
    let message = "the operation was not sent: an earlier operation on its key did not end in \
                   time, or has an unknown outcome";
    Err(Error::Unavailable { message: message.to_owned() })
}

#[cfg(test)]
mod tests {
    use std::iter;

    use super::*;
    use crate::operation::Operation;

    /// The calls that a batch takes if nothing fails.
    fn calls(operations: &[Operation]) -> Vec<Vec<usize>> {
        let entry =
            |operation: &Operation| Entry::new(operation.clone().into_wire(&mut iter::empty()));
        let mut entries: Vec<Entry> = operations.iter().map(entry).collect();
        let mut calls = Vec::new();
        while entries.iter().any(|entry| !entry.is_final) {
            let places = next_call(&entries);
            for place in &places {
                entries[*place].is_final = true;
            }
            calls.push(places);
        }
        calls
    }

    #[test]
    fn only_an_operation_that_a_repeated_call_could_reorder_waits_for_the_next_call() {
        let put = |key: &str| Operation::put(key, "v");
        let get = |key: &str| Operation::get(key);
        let delete = |key: &str| Operation::delete(key);
        assert_eq!(
            calls(&[get("b"), delete("a"), put("a"), put("a"), get("a")]),
            [[0, 1, 2, 3, 4]]
        );
        assert_eq!(calls(&[get("a"), put("a"), get("a"), put("b")]), [[0, 3], [1, 2]]);
        assert_eq!(calls(&[put("a"), delete("a")]), [[0], [1]]);
    }
}
