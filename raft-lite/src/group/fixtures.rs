//! Replicas and requests for the unit tests of a group's parts.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        mpsc::{Receiver, channel},
    },
};

use bytes::Bytes;

use super::Replica;
use crate::{
    budget::Budget,
    config::{Config, GroupDescriptor},
    group_storage::GroupStorage,
    liveness::Liveness,
    log_store::{Durability, LogChange, LogEntry, LogState, LogStore, LogWrite, MemoryLogStore},
    membership::Membership,
    proposal::{PendingRead, RequestError},
    startup::ReplicaRecord,
    types::{
        Epoch, GroupId, HardState, INITIAL_POSITION, Index, LogPosition, NodeId, ReplicaId, Term,
    },
};

/// One of two replicas. Its log goes up to index 20, committed as far as it knows up to 10.
pub(super) fn follower() -> Replica {
    follower_among(1, 2)
}

/// The same as replica `own` of `count`.
pub(super) fn follower_among(own: u64, count: u64) -> Replica {
    let (id, start) = (GroupId(1), INITIAL_POSITION);
    let hard_state = HardState { term: Term(6), vote: None, commit: Index(10) };
    let entry = |index| LogEntry::new(Index(index), Term(6), Bytes::new());
    let entries: Vec<LogEntry> = (start.index.0 + 1..=20).map(entry).collect();
    let last = LogPosition { index: Index(20), term: Term(6) };
    let mut write = LogWrite::new();
    write.push(id, LogChange::Create { start, hard_state });
    write.push(id, LogChange::Append(entries));
    let log = Arc::new(MemoryLogStore::new());
    log.write(write, Durability::Synced).unwrap();
    let voters = (1..=count).map(|id| (ReplicaId(id), NodeId(id)));
    let membership = Membership::of_voters(BTreeMap::from_iter(voters));
    let log = GroupStorage::new(
        id,
        log,
        membership.conf_state(),
        LogState { hard_state, start, last },
        start.index,
    );
    let record = ReplicaRecord { applied: start, started: true, applied_by_snapshot: false };
    let descriptor = GroupDescriptor {
        group: id,
        replica: ReplicaId(own),
        membership,
        epoch: Epoch(1),
        record,
        halted: None,
    };
    let config = Config::default();
    let liveness = Arc::new(Liveness::new(0, config.election_ticks));
    Replica::new(descriptor, log, &config, liveness).unwrap()
}

/// The same replica, just elected in term 7: its log ends at index 21.
pub(super) fn leader() -> Replica {
    let mut replica = follower();
    replica.node.raft.become_candidate();
    replica.node.raft.become_leader();
    replica
}

/// A read, and where its answer arrives.
pub(super) fn read() -> (PendingRead, Receiver<Result<Index, RequestError>>) {
    let (answer, answered) = channel();
    let reply = Box::new(move |result| drop(answer.send(result)));
    (PendingRead::new(reply, Budget::new(1).take(1).unwrap()), answered)
}
