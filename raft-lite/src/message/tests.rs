//! The encoding of valid and damaged messages, and the responses for absent replicas.

use prost::Message;
use rand::{RngExt, SeedableRng, rngs::SmallRng};

use super::*;
use crate::types::HardState;

fn envelope() -> Envelope {
    Envelope {
        state: None,
        replicated_by_all: 8,
        round: 9,
        installing: 3,
        asleep: true,
        time_ms: 5,
        is_lost: true,
        is_overfed: true,
        sleeps_without: vec![6, 7],
    }
}

fn append() -> eraftpb::Message {
    let mut message = eraftpb::Message {
        to: 2,
        from: 1,
        term: 7,
        log_term: 6,
        index: 10,
        commit: 9,
        ..Default::default()
    };
    message.set_msg_type(eraftpb::MessageType::MsgAppend);
    for index in [11, 12] {
        message.entries.push(eraftpb::Entry {
            term: 7,
            index,
            data: Bytes::from_static(b"data"),
            ..Default::default()
        });
    }
    message
}

#[test]
fn a_message_survives_the_wire() {
    let sent = RaftMessage::from_raft(GroupId(4), append(), envelope());
    let received = RaftMessage::decode(sent.encode_to_vec().as_slice()).unwrap();
    assert_eq!(received.group(), GroupId(4));
    assert_eq!(received.envelope(), envelope());
    assert_eq!(received.into_raft().unwrap(), append());
}

#[test]
fn a_replica_that_is_not_here_votes_once_in_a_term() {
    use eraftpb::MessageType::{MsgRequestPreVote, MsgRequestVote};
    let request = |kind: eraftpb::MessageType, from, term| RaftMessage {
        kind: kind as i32,
        from,
        to: 9,
        term,
        ..Default::default()
    };
    // Gives the answer's term and whether it is a yes.
    let vote = |kind, from, term, before: &mut HardState| {
        let (answer, after) = request(kind, from, term).vote_of_absent(*before)?;
        *before = after;
        assert_eq!((answer.to, answer.from), (from, 9));
        Some((answer.term, !answer.reject))
    };
    let mut ballot = HardState::default();
    assert_eq!(vote(MsgRequestPreVote, 1, 7, &mut ballot), Some((7, true)));
    assert_eq!(ballot, HardState::default(), "a pre-vote binds nobody");
    assert_eq!(vote(MsgRequestVote, 1, 7, &mut ballot), Some((7, true)));
    assert_eq!(vote(MsgRequestVote, 2, 7, &mut ballot), Some((7, false)));
    assert_eq!(vote(MsgRequestVote, 1, 7, &mut ballot), Some((7, true)), "it may be lost");
    assert_eq!(vote(MsgRequestPreVote, 2, 6, &mut ballot), Some((7, false)));
    assert_eq!(vote(MsgRequestVote, 2, 6, &mut ballot), None);
    assert_eq!(vote(MsgRequestPreVote, 2, 8, &mut ballot), Some((8, true)));
    assert_eq!(vote(MsgRequestVote, 2, 8, &mut ballot), Some((8, true)));
    assert_eq!((ballot.term, ballot.vote), (Term(8), Some(ReplicaId(2))));
}

#[test]
fn damaged_messages_are_refused_or_harmless() {
    let mut rng = SmallRng::seed_from_u64(1);
    let sent = RaftMessage::from_raft(GroupId(4), append(), envelope()).encode_to_vec();
    for _ in 0..20_000 {
        let mut bytes = sent.clone();
        for _ in 0..rng.random_range(1..4) {
            let place = rng.random_range(0..bytes.len());
            bytes[place] = rng.random();
        }
        bytes.truncate(rng.random_range(0..=bytes.len()));
        let Ok(message) = RaftMessage::decode(bytes.as_slice()) else { continue };
        if let Ok(message) = message.into_raft() {
            let first = message.index + 1;
            let contiguous =
                message.entries.iter().zip(first..).all(|(entry, index)| entry.index == index);
            assert!(contiguous || message.get_msg_type() != eraftpb::MessageType::MsgAppend);
        }
    }
}

#[test]
fn messages_that_would_harm_raft_are_refused() {
    let mut local = RaftMessage::from_raft(GroupId(4), append(), envelope());
    local.kind = eraftpb::MessageType::MsgHup as i32;
    assert_eq!(local.into_raft(), Err(InvalidMessage::NotForTheNetwork("MsgHup")));

    let mut unknown = RaftMessage::from_raft(GroupId(4), append(), envelope());
    unknown.kind = 99;
    assert_eq!(unknown.into_raft(), Err(InvalidMessage::UnknownKind(99)));

    let mut termless = RaftMessage::from_raft(GroupId(4), append(), envelope());
    termless.term = 0;
    assert_eq!(termless.into_raft(), Err(InvalidMessage::NoTerm));

    let mut read = RaftMessage::from_raft(GroupId(4), append(), envelope());
    read.kind = eraftpb::MessageType::MsgReadIndex as i32;
    assert_eq!(read.into_raft(), Err(InvalidMessage::NotOneRead(2)));

    let mut gap = RaftMessage::from_raft(GroupId(4), append(), envelope());
    gap.entries[1].index = 13;
    assert_eq!(gap.into_raft(), Err(InvalidMessage::EntriesNotContiguous(11)));
}

#[test]
fn the_bytes_of_messages_stay_as_they_are() {
    let append = RaftMessage::from_raft(GroupId(4), append(), envelope());
    let clocks = ClockSign { boot_us: 1, unix_ms: 2, echoed_us: 3, held_us: 4 };
    let others = RaftMessage {
        kind: SIGN_OF_LIFE,
        commit_term: 1,
        reject: true,
        reject_hint: 2,
        context: vec![3].into(),
        priority: 4,
        snapshot: vec![5].into(),
        life: Some(Box::new(SignOfLife { start: 6, disk_full: true, clocks, checks_terms: false })),
        ..Default::default()
    };
    let check = RaftMessage::of_term_check(TermCheck {
        number: 1,
        is_answer: true,
        terms: vec![ReplicaTerm { group: 2, replica: 3, term: 4 }],
        refused: vec![ReplicaTerm { group: 5, replica: 6, term: 7 }],
    });
    let samples = [("append", append), ("other fields", others), ("term check", check)];
    let samples = samples.map(|(name, message)| (name, message.encode_to_vec()));
    raft_kv_golden::check_sent("raft_messages", &samples.into());
}

#[test]
fn the_bytes_of_a_state_mark_stay_as_they_are() {
    let state = Some(StateMark { index: 7, hash: 8, differs: true });
    let bytes = RaftMessage { state, ..Default::default() }.encode_to_vec();
    assert_eq!(bytes, [0xca, 1, 13, 8, 7, 17, 8, 0, 0, 0, 0, 0, 0, 0, 24, 1]);
}
