//! Raft messages between replicas, in a schema of our own.
//!
//! `raft`'s messages are protobuf 2 and must not be parsed from network bytes
//! (RUSTSEC-2024-0437). These are parsed by prost; payloads are moved, not
//! copied, on the way in and out.

mod absent;
mod state_mark;
mod term_check;

use bytes::Bytes;
use prost::Message;
use raft::eraftpb;

pub(crate) use state_mark::StateMark;
pub(crate) use term_check::{ReplicaTerm, TermCheck};

use crate::{
    membership::{Membership, WireMembership},
    snapshot::SnapshotMeta,
    types::{Epoch, GroupId, Index, ReplicaId, Term},
};

/// A message from one replica of a group to another.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RaftMessage {
    /// The group both replicas belong to.
    #[prost(uint64, tag = "1")]
    group: u64,
    /// `raft`'s number for the kind of message.
    #[prost(int32, tag = "2")]
    kind: i32,
    #[prost(uint64, tag = "3")]
    to: u64,
    #[prost(uint64, tag = "4")]
    from: u64,
    #[prost(uint64, tag = "5")]
    term: u64,
    #[prost(uint64, tag = "6")]
    log_term: u64,
    #[prost(uint64, tag = "7")]
    index: u64,
    #[prost(message, repeated, tag = "8")]
    entries: Vec<MessageEntry>,
    #[prost(uint64, tag = "9")]
    commit: u64,
    #[prost(uint64, tag = "10")]
    commit_term: u64,
    #[prost(bool, tag = "11")]
    reject: bool,
    #[prost(uint64, tag = "12")]
    reject_hint: u64,
    #[prost(bytes = "bytes", tag = "13")]
    context: Bytes,
    #[prost(int64, tag = "14")]
    priority: i64,
    /// Index up to which every replica's log holds the group's entries durably,
    /// as far as the sending leader knows: below it logs may be truncated.
    #[prost(uint64, tag = "15")]
    replicated_by_all: u64,
    /// From a leader: the number of this round of messages. From a follower: the
    /// newest round it has seen of the leader of this term. See `group/lease.rs`.
    #[prost(uint64, tag = "16")]
    round: u64,
    /// A snapshot's description ([`SnapshotMeta`]); its data travels apart.
    #[prost(bytes = "bytes", tag = "17")]
    snapshot: Bytes,
    /// Index of the snapshot that the sending follower is fetching or installing;
    /// 0 if it is not.
    #[prost(uint64, tag = "18")]
    installing: u64,
    /// From a leader: a request to quiesce. From a follower: it has quiesced. See
    /// `group/quiescence.rs`.
    #[prost(bool, tag = "19")]
    asleep: bool,
    /// From a leader: the group's time, milliseconds since 1970; 0 if it does not know
    /// yet. See `group/time.rs`.
    #[prost(uint64, tag = "20")]
    time_ms: u64,
    /// The payload of a node heartbeat, which belongs to no group.
    #[prost(message, optional, boxed, tag = "21")]
    life: Option<Box<SignOfLife>>,
    /// The sender's node may have lost its data of the group, so it can rejoin only as a learner.
    #[prost(bool, tag = "22")]
    is_lost: bool,
    /// The sending follower takes in no entries for now, having too much to apply.
    #[prost(bool, tag = "23")]
    is_overfed: bool,
    /// From a leader that asks to quiesce: the members whose nodes it considers dead.
    #[prost(uint64, repeated, tag = "24")]
    sleeps_without: Vec<u64>,
    #[prost(message, optional, tag = "25")]
    state: Option<StateMark>,
    /// The payload of a term check, which belongs to no group.
    #[prost(message, optional, boxed, tag = "100")]
    term_check: Option<Box<TermCheck>>,
}

/// A node heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct SignOfLife {
    /// The sender's incarnation.
    #[prost(uint64, tag = "1")]
    pub(crate) start: u64,
    /// The sender's disk is nearly full.
    #[prost(bool, tag = "2")]
    pub(crate) disk_full: bool,
    #[prost(message, required, tag = "3")]
    pub(crate) clocks: ClockSign,
    /// The sender answers term checks. A node of 0.3.0 does not.
    #[prost(bool, tag = "100")]
    pub(crate) checks_terms: bool,
}

/// The sender's clocks, and an echo of the receiver's. See `cluster_time.rs`.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct ClockSign {
    /// The sender's boot time, in microseconds.
    #[prost(uint64, tag = "1")]
    pub(crate) boot_us: u64,
    /// Its wall clock, milliseconds since 1970.
    #[prost(uint64, tag = "2")]
    pub(crate) unix_ms: u64,
    /// `boot_us` of the receiver's last sign; 0 if none came.
    #[prost(uint64, tag = "3")]
    pub(crate) echoed_us: u64,
    /// How long ago that came.
    #[prost(uint64, tag = "4")]
    pub(crate) held_us: u64,
}

/// The kind of message that tells a replica that it was removed from its group;
/// `raft` knows nothing of it.
const REMOVED: i32 = 1000;
/// The kind of message by which a replica asks whether it still is a member.
const INQUIRY: i32 = 1001;
/// The kind of message by which a node says that it is alive; of no group.
const SIGN_OF_LIFE: i32 = 1002;

/// The kind of message by which a replica says that it is out of service.
const HALTED: i32 = 1003;

/// A halted replica's notice to the other members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Halted {
    /// The conflict between the logs, if that is the cause. It stops all replicas.
    pub(crate) dispute: Option<String>,
}

/// A notice to a replica that it was removed from its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Removal {
    pub(crate) from: ReplicaId,
    /// The members as the sender knows them, and their epoch.
    pub(crate) members: Membership,
    pub(crate) epoch: Epoch,
}

/// A message's fields beyond `raft`'s own.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Envelope {
    pub(crate) replicated_by_all: u64,
    pub(crate) round: u64,
    pub(crate) installing: u64,
    pub(crate) asleep: bool,
    pub(crate) time_ms: u64,
    pub(crate) is_lost: bool,
    pub(crate) is_overfed: bool,
    pub(crate) sleeps_without: Vec<u64>,
    pub(crate) state: Option<StateMark>,
}

/// An entry within a [`RaftMessage`].
#[derive(Clone, PartialEq, prost::Message)]
struct MessageEntry {
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(uint64, tag = "3")]
    index: u64,
    #[prost(bytes = "bytes", tag = "4")]
    data: Bytes,
    #[prost(bytes = "bytes", tag = "5")]
    context: Bytes,
}

/// Why a message from the network is not taken.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidMessage {
    /// A number that stands for no kind of message or entry.
    #[error("unknown kind {0}")]
    UnknownKind(i32),
    /// A kind that never crosses the network.
    #[error("{0} is not a message between replicas")]
    NotForTheNetwork(&'static str),
    /// A message without a term, which `raft` would treat as local.
    #[error("it has no term")]
    NoTerm,
    /// A read message without exactly one entry, which holds its context.
    #[error("a read has {0} entries instead of one")]
    NotOneRead(usize),
    /// Entries that are not contiguous or do not follow the position claimed.
    #[error("entries do not follow index {0}")]
    EntriesNotContiguous(u64),
    /// A snapshot without a description, or with one that can not be read.
    #[error("it does not describe its snapshot")]
    NoSnapshot,
}

impl RaftMessage {
    pub(crate) fn from_raft(group: GroupId, message: eraftpb::Message, envelope: Envelope) -> Self {
        RaftMessage {
            group: group.0,
            kind: message.msg_type as i32,
            to: message.to,
            from: message.from,
            term: message.term,
            log_term: message.log_term,
            index: message.index,
            entries: message.entries.into_iter().map(MessageEntry::from).collect(),
            commit: message.commit,
            commit_term: message.commit_term,
            reject: message.reject,
            reject_hint: message.reject_hint,
            context: message.context,
            priority: message.priority,
            replicated_by_all: envelope.replicated_by_all,
            round: envelope.round,
            snapshot: message.snapshot.into_option().map_or(Bytes::new(), |snapshot| snapshot.data),
            installing: envelope.installing,
            asleep: envelope.asleep,
            time_ms: envelope.time_ms,
            life: None,
            is_lost: envelope.is_lost,
            is_overfed: envelope.is_overfed,
            sleeps_without: envelope.sleeps_without,
            state: envelope.state,
            term_check: None,
        }
    }

    /// A node heartbeat.
    pub(crate) fn sign_of_life(life: SignOfLife) -> Self {
        let life = Some(Box::new(life));
        RaftMessage { kind: SIGN_OF_LIFE, life, ..Default::default() }
    }

    /// The payload, if this is a node heartbeat.
    pub(crate) fn life(&self) -> Option<SignOfLife> {
        self.life.as_deref().copied().filter(|_| self.kind == SIGN_OF_LIFE)
    }

    /// Tells replica `to` that it was removed from its group.
    pub(crate) fn removed(group: GroupId, to: ReplicaId, removal: &Removal) -> Self {
        RaftMessage {
            group: group.0,
            kind: REMOVED,
            from: removal.from.0,
            to: to.0,
            index: removal.epoch.0,
            context: WireMembership::from(&removal.members).encode_to_vec().into(),
            ..Default::default()
        }
    }

    /// The payload, if this is a removal notice.
    pub(crate) fn removal(&self) -> Option<Removal> {
        let members = self.is_removal().then(|| WireMembership::decode(self.context.clone()));
        let members = Membership::from(members?.ok()?);
        Some(Removal { from: self.from(), members, epoch: Epoch(self.index) })
    }

    /// Asks replica `to` to say so if the sender was removed.
    pub(crate) fn inquiry(group: GroupId, from: ReplicaId, to: ReplicaId) -> Self {
        RaftMessage { group: group.0, kind: INQUIRY, from: from.0, to: to.0, ..Default::default() }
    }

    /// Tells replica `to` that the sender is out of service.
    pub(crate) fn of_halted(
        group: GroupId,
        from: ReplicaId,
        to: ReplicaId,
        halted: Halted,
    ) -> Self {
        RaftMessage {
            group: group.0,
            kind: HALTED,
            from: from.0,
            to: to.0,
            context: halted.dispute.unwrap_or_default().into(),
            ..Default::default()
        }
    }

    /// The payload, if this is a halt notice.
    pub(crate) fn halted(&self) -> Option<Halted> {
        let reason = || String::from_utf8_lossy(&self.context).into_owned();
        let dispute = (!self.context.is_empty()).then(reason);
        (self.kind == HALTED).then_some(Halted { dispute })
    }

    /// Turns the message into `raft`'s, if it is one that `raft` can be given
    /// without harm.
    pub(crate) fn into_raft(self) -> Result<eraftpb::Message, InvalidMessage> {
        use eraftpb::MessageType::{MsgReadIndex, MsgReadIndexResp};
        let kind = network_kind(self.kind)?;
        // A read travels as an entry without an index, and its request has no term.
        let is_read = matches!(kind, MsgReadIndex | MsgReadIndexResp);
        if self.term == 0 && kind != MsgReadIndex {
            return Err(InvalidMessage::NoTerm);
        }
        if is_read && self.entries.len() != 1 {
            return Err(InvalidMessage::NotOneRead(self.entries.len()));
        }
        let mut message = eraftpb::Message {
            to: self.to,
            from: self.from,
            term: self.term,
            log_term: self.log_term,
            index: self.index,
            commit: self.commit,
            commit_term: self.commit_term,
            reject: self.reject,
            reject_hint: self.reject_hint,
            context: self.context,
            priority: self.priority,
            ..Default::default()
        };
        message.set_msg_type(kind);
        let mut previous = self.index;
        let mut entries = Vec::with_capacity(self.entries.len());
        for entry in self.entries {
            if !is_read {
                if Some(entry.index) != previous.checked_add(1) {
                    return Err(InvalidMessage::EntriesNotContiguous(previous));
                }
                previous = entry.index;
            }
            entries.push(entry.into_raft()?);
        }
        message.set_entries(entries.into());
        if kind == eraftpb::MessageType::MsgSnapshot {
            let meta = SnapshotMeta::decode(self.snapshot).ok_or(InvalidMessage::NoSnapshot)?;
            message.set_snapshot(meta.to_raft());
        }
        Ok(message)
    }

    /// Whether it only says that its sender is alive.
    pub fn is_sign_of_life(&self) -> bool {
        self.life().is_some()
    }

    /// Whether it asks for a vote.
    pub fn asks_for_vote(&self) -> bool {
        use eraftpb::MessageType::{MsgRequestPreVote, MsgRequestVote};
        [MsgRequestVote as i32, MsgRequestPreVote as i32].contains(&self.kind)
    }

    /// Bytes the message takes up, roughly.
    pub fn size(&self) -> usize {
        let entries = self.entries.iter().map(|e| e.data.len() + e.context.len() + 32);
        let check = self.term_check().map_or(0, TermCheck::size);
        64 + self.context.len() + self.snapshot.len() + check + entries.sum::<usize>()
    }

    /// The group the message belongs to.
    pub fn group(&self) -> GroupId {
        GroupId(self.group)
    }

    /// The replica that sent it.
    pub fn from(&self) -> ReplicaId {
        ReplicaId(self.from)
    }

    /// The replica it is for.
    pub fn to(&self) -> ReplicaId {
        ReplicaId(self.to)
    }

    /// The sender's term.
    pub fn term(&self) -> Term {
        Term(self.term)
    }

    /// Whether the message has to keep its place among the group's appends, which
    /// can be large. All others may overtake them.
    pub fn is_append(&self) -> bool {
        self.kind == eraftpb::MessageType::MsgAppend as i32
    }

    /// Whether it is a follower's response to an append.
    pub fn is_acknowledgement(&self) -> bool {
        self.kind == eraftpb::MessageType::MsgAppendResponse as i32
    }

    /// Whether both messages carry entries for the same place of one replica's log.
    pub fn repeats(&self, other: &RaftMessage) -> bool {
        let place = |it: &RaftMessage| (it.group, it.to, it.term, it.index, it.entries.is_empty());
        !self.entries.is_empty() && place(self) == place(other)
    }

    /// Whether it is a follower's response to an append or a heartbeat.
    pub(crate) fn is_echo(&self) -> bool {
        use eraftpb::MessageType::{MsgAppendResponse, MsgHeartbeatResponse};
        self.kind == MsgAppendResponse as i32 || self.kind == MsgHeartbeatResponse as i32
    }

    /// Whether the message says that its receiver was removed from the group.
    pub(crate) fn is_removal(&self) -> bool {
        self.kind == REMOVED
    }

    /// Whether the message asks whether its sender still is a member.
    pub(crate) fn is_inquiry(&self) -> bool {
        self.kind == INQUIRY
    }

    /// Whether it appends to a log that ends at `index`.
    pub(crate) fn appends_after(&self, index: Index) -> bool {
        self.is_append() && self.index == index.0
    }

    /// Whether only a leader sends such a message.
    pub(crate) fn is_from_leader(&self) -> bool {
        use eraftpb::MessageType::{MsgAppend, MsgHeartbeat, MsgSnapshot};
        [MsgAppend, MsgHeartbeat, MsgSnapshot].into_iter().any(|kind| kind as i32 == self.kind)
    }

    /// The snapshot that the message offers, if it does.
    pub(crate) fn snapshot(&self) -> Option<SnapshotMeta> {
        let offers = self.kind == eraftpb::MessageType::MsgSnapshot as i32;
        offers.then(|| SnapshotMeta::decode(self.snapshot.clone())).flatten()
    }

    pub(crate) fn envelope(&self) -> Envelope {
        Envelope {
            replicated_by_all: self.replicated_by_all,
            round: self.round,
            installing: self.installing,
            asleep: self.asleep,
            time_ms: self.time_ms,
            is_lost: self.is_lost,
            is_overfed: self.is_overfed,
            sleeps_without: self.sleeps_without.clone(),
            state: self.state,
        }
    }
}

impl From<eraftpb::Entry> for MessageEntry {
    fn from(entry: eraftpb::Entry) -> Self {
        MessageEntry {
            kind: entry.entry_type as i32,
            term: entry.term,
            index: entry.index,
            data: entry.data,
            context: entry.context,
        }
    }
}

impl MessageEntry {
    fn into_raft(self) -> Result<eraftpb::Entry, InvalidMessage> {
        use eraftpb::EntryType;
        let kind = match self.kind {
            0 => EntryType::EntryNormal,
            2 => EntryType::EntryConfChangeV2,
            other => return Err(InvalidMessage::UnknownKind(other)),
        };
        let mut entry = eraftpb::Entry {
            term: self.term,
            index: self.index,
            data: self.data,
            context: self.context,
            ..Default::default()
        };
        entry.set_entry_type(kind);
        Ok(entry)
    }
}

/// The kinds of message that replicas send each other.
fn network_kind(kind: i32) -> Result<eraftpb::MessageType, InvalidMessage> {
    use eraftpb::MessageType::*;
    let kinds = [
        MsgAppend,
        MsgAppendResponse,
        MsgRequestVote,
        MsgRequestVoteResponse,
        MsgHeartbeat,
        MsgHeartbeatResponse,
        MsgSnapshot,
        MsgTimeoutNow,
        MsgReadIndex,
        MsgReadIndexResp,
        MsgRequestPreVote,
        MsgRequestPreVoteResponse,
    ];
    if let Some(found) = kinds.into_iter().find(|known| *known as i32 == kind) {
        return Ok(found);
    }
    for (known, name) in [(MsgHup, "MsgHup"), (MsgBeat, "MsgBeat"), (MsgPropose, "MsgPropose")] {
        if known as i32 == kind {
            return Err(InvalidMessage::NotForTheNetwork(name));
        }
    }
    Err(InvalidMessage::UnknownKind(kind))
}

#[cfg(test)]
mod tests;
