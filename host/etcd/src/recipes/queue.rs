//! The contenders for one lock or election, in the order in which their keys were created.
//!
//! Invariants:
//! - a call wins only after one read has shown its key, and no older one;
//! - a call that is cancelled or fails removes its key, unless that had won before or a retry has taken it over.

use std::{mem, time::Duration};

use bytes::Bytes;
use raft_kv_plugin_etcd::protocol::{
    Compare, CompareTarget, DeleteRangeRequest, KeyValue, Operation, PutRequest, RangeRequest,
    Request, SortOrder, SortTarget, TxnRequest,
};
use raft_kv_users::Role;
use tokio::{
    runtime::Handle,
    time::{timeout, timeout_at},
};
use tonic::Status;

use super::follow::{Following, patiently};
use crate::{
    access::require,
    api::{self, response_op::Response},
    error, kv, lease,
    store::{Effect, Store},
};

/// The TTL in seconds of the lease for a request that names none, as in etcd.
const DEFAULT_TTL: i64 = 60;
/// Leaving the queue is tried for this long, so that it outlasts an outage.
const LONGEST_LEAVING: Duration = Duration::from_secs(600);

#[derive(Clone)]
pub(super) struct Queue {
    store: Store,
    prefix: Bytes,
}

#[derive(Default)]
pub(super) struct Contender {
    pub key: Bytes,
    pub lease: i64,
    pub created: i64,
    /// The store's revision when the call joined the queue, and when it last read it.
    pub joined: i64,
    pub at: i64,
}

/// A contender that leaves the queue when this is dropped.
struct Place {
    contender: Contender,
    store: Store,
    /// The revision at which this call wrote the key. None if the key has to stay.
    written: Option<i64>,
}

impl Drop for Place {
    fn drop(&mut self) {
        let (Some(mod_revision), Ok(runtime)) = (self.written, Handle::try_current()) else {
            return;
        };
        let (key, store) = (self.contender.key.clone(), self.store.unchecked());
        let target = CompareTarget::Mod.into();
        let compare =
            vec![Compare { key: key.clone(), target, mod_revision, ..Compare::default() }];
        let leave = Request::Txn(TxnRequest { compare, ..TxnRequest::of([delete(key)]) });
        // If this fails, the key ends with its lease.
        runtime.spawn(async move {
            timeout(LONGEST_LEAVING, patiently(|| store.apply(&leave, Effect::KeepsAlive))).await
        });
    }
}

impl Queue {
    /// Copies the name, which would keep the memory of its whole request.
    pub fn new(store: &Store, name: Bytes) -> Self {
        Queue { store: store.clone(), prefix: [&name[..], b"/"].concat().into() }
    }

    pub fn name(&self) -> Bytes {
        self.prefix.slice(..self.prefix.len() - 1)
    }

    pub fn range(&self) -> (Bytes, Bytes) {
        (self.prefix.clone(), [&self.name()[..], b"0"].concat().into())
    }

    /// The store's revision, and the oldest key.
    pub async fn first(&self) -> Result<(i64, Option<KeyValue>), Status> {
        let first = RangeRequest { keys_only: false, ..self.by_age(SortOrder::Ascend) };
        let txn = TxnRequest::of([Operation::Range(first)]);
        kv::txn(&self.store, txn).await.map(first_pair)
    }

    /// Joins the queue, and waits until no older key is left. None if its own key is gone by then.
    pub async fn win(&self, lease: i64, value: Bytes) -> Result<Option<Contender>, Status> {
        // Leaving the queue has to work after the client's deadline too.
        let mut queue = self.clone();
        let deadline = queue.store.options.deadline.take();
        let winning = async {
            // A task, so that a key is also removed if it is written after the call was cancelled.
            let joining = tokio::spawn(queue.clone().join(lease, value));
            let (mut place, is_first) = joining.await.map_err(|_| error::stopping())??;
            let has_won = is_first || queue.wait(&mut place.contender).await?;
            place.written = None;
            Ok::<_, Status>(has_won.then(|| mem::take(&mut place.contender)))
        };
        let Some(deadline) = deadline else { return winning.await };
        let late = |_| Status::deadline_exceeded("context deadline exceeded");
        timeout_at(deadline.into(), winning).await.map_err(late)?
    }

    /// Also says whether the key is the oldest.
    async fn join(self, lease: i64, value: Bytes) -> Result<(Place, bool), Status> {
        let lease = lease_or_new(&self.store, lease).await?;
        let id = format!("{}{:x}", if lease < 0 { "-" } else { "" }, lease.unsigned_abs());
        let key = Bytes::from([&self.prefix[..], id.as_bytes()].concat());
        let write = put(key.clone(), value, lease);
        let contender = Contender { key: key.clone(), lease, ..Contender::default() };
        let mut place = Place { contender, store: self.store.clone(), written: None };
        loop {
            let failure = TxnRequest::of([Operation::Range(pair_of(key.clone()))]).success;
            let create = TxnRequest { failure, ..if_created(key.clone(), 0, write.clone()) };
            let (joined, old) = first_pair(kv::txn(&self.store, create).await?);
            let created = old.as_ref().map_or(joined, |old| old.create_revision);
            (place.contender.created, place.contender.joined) = (created, joined);
            place.written = old.is_none().then_some(joined);
            if old.is_none() {
                return Ok((place, false));
            }
            let (at, is_there, ahead) = self.look(&place.contender).await?;
            let is_first = is_there && ahead.is_none();
            place.contender.at = at;
            // This write keeps a cancelled call with the same lease from removing the key.
            let again =
                kv::txn(&self.store, if_created(key.clone(), created, write.clone())).await?;
            if again.succeeded {
                place.written = again.header.filter(|_| !is_first).map(|header| header.revision);
                return Ok((place, is_first));
            }
        }
    }

    /// Says whether the contender has won. It watches only the key before its own.
    async fn wait(&self, contender: &mut Contender) -> Result<bool, Status> {
        loop {
            let waiting = &*contender;
            let (at, is_there, ahead) = patiently(|| self.look(waiting)).await?;
            contender.at = at;
            let Some(ahead) = ahead else { return Ok(is_there) };
            let mut changes = Following::new(&self.store, ahead, Bytes::new(), at);
            while changes.next().await?.is_some_and(|event| !event.is_delete) {}
        }
    }

    /// The store's revision, whether the contender's key exists, and the key before it.
    async fn look(&self, contender: &Contender) -> Result<(i64, bool, Option<Bytes>), Status> {
        let max_create_revision = contender.created - 1;
        let ahead = RangeRequest { max_create_revision, ..self.by_age(SortOrder::Descend) };
        let txn = if_created(contender.key.clone(), contender.created, Operation::Range(ahead));
        let response = kv::txn(&self.store, txn).await?;
        // The caller's roles may have changed during its wait.
        require(self.store.allows(Role::Write, &contender.key, &[]))?;
        let is_there = response.succeeded;
        let (revision, ahead) = first_pair(response);
        Ok((revision, is_there, ahead.map(|kv| Bytes::copy_from_slice(&kv.key))))
    }

    fn by_age(&self, order: SortOrder) -> RangeRequest {
        let (key, range_end) = self.range();
        let (sort_order, sort_target) = (order.into(), SortTarget::Create.into());
        RangeRequest {
            range_end,
            limit: 1,
            sort_order,
            sort_target,
            keys_only: true,
            ..pair_of(key)
        }
    }
}

pub(super) async fn lease_or_new(store: &Store, lease: i64) -> Result<i64, Status> {
    match lease {
        0 => Ok(lease::grant(store, api::LeaseGrantRequest { ttl: DEFAULT_TTL, id: 0 }).await?.id),
        _ => Ok(lease),
    }
}

/// The revision of a transaction with one operation, and the pair that it has read.
fn first_pair(mut response: api::TxnResponse) -> (i64, Option<KeyValue>) {
    let pair = match response.responses.pop().and_then(|one| one.response) {
        Some(Response::ResponseRange(mut range)) => range.kvs.pop(),
        _ => None,
    };
    (response.header.map_or(0, |header| header.revision), pair)
}

/// Runs an operation if a key was created at this revision. 0 stands for a missing key.
pub(super) fn if_created(key: Bytes, create_revision: i64, operation: Operation) -> TxnRequest {
    let target = CompareTarget::Create.into();
    let compare = vec![Compare { key, target, create_revision, ..Compare::default() }];
    TxnRequest { compare, ..TxnRequest::of([operation]) }
}

fn pair_of(key: Bytes) -> RangeRequest {
    RangeRequest { key, ..RangeRequest::default() }
}

pub(super) fn put(key: Bytes, value: Bytes, lease: i64) -> Operation {
    Operation::Put(PutRequest { key, value, lease, ..PutRequest::default() })
}

pub(super) fn delete(key: Bytes) -> Operation {
    Operation::Delete(DeleteRangeRequest { key, ..DeleteRangeRequest::default() })
}
