//! The polls under way. A node's waiters for one slot share one, so their number costs the leader nothing.

use std::{collections::BTreeMap, sync::Arc};

use futures::{
    FutureExt,
    future::{BoxFuture, Shared, WeakShared},
};
use parking_lot::Mutex;
use raft_kv_proto::v1::SlotIndexes;
use raft_kv_storage::Slot;

use crate::{KeyspaceId, ServiceError, reads::Reads};

type Poll = BoxFuture<'static, Result<SlotIndexes, ServiceError>>;
/// A slot, and its last known change.
type Subject = ((KeyspaceId, Slot), u64);

#[derive(Clone, Default)]
pub(super) struct Polls(Arc<Mutex<BTreeMap<Subject, WeakShared<Poll>>>>);

/// Removes a poll's entry when it ends, or loses its last waiter.
struct Listed(Polls, Subject);

impl Polls {
    /// The poll for a slot's next change after `changed`, which is begun if there is none.
    pub(super) fn join(
        &self,
        reads: &Arc<Reads>,
        slot: (KeyspaceId, Slot),
        changed: u64,
    ) -> Shared<Poll> {
        let (subject, mut polls) = ((slot, changed), self.0.lock());
        if let Some(poll) = polls.get(&subject).and_then(WeakShared::upgrade) {
            return poll;
        }
        let (reads, listed) = (Arc::clone(reads), Listed(self.clone(), subject));
        let poll = async move {
            let _listed = listed;
            reads.poll_slot(slot, Some(changed), None).await
        };
        let poll = poll.boxed().shared();
        polls.extend(poll.downgrade().map(|weak| (subject, weak)));
        poll
    }
}

impl Drop for Listed {
    fn drop(&mut self) {
        let Listed(Polls(polls), subject) = self;
        polls.lock().remove(subject);
    }
}
