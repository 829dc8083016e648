//! The bytes that the last release of each feature level stored and sent, in `levels/`. They are
//! never regenerated: this build must decode them and re-encode them identically.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{fs, path::Path};

use bytes::Bytes;
use prost::Message;
use raft_kv_formats::{
    FeatureLevel,
    peer::{
        JoinRequest, JoinResponse, MeetRequest, MeetResponse, MetaCopy, Order, OrderRequest,
        OrderResponse, PeerFrame, ReadEventsRequest, ReadEventsResponse, WatchMetaRequest,
    },
    stored::SnapshotData,
};
use raft_kv_topology::{
    ApplyState, KeyspaceId, ShardChange, ShardRecord, Slot, mail,
    meta::{MetaCommand, MetaReply, MetaState},
    transaction,
};
use raft_lite::{Command, Entry, Index, LogPosition, Term};

/// The level of the last release.
const RELEASED: FeatureLevel = FeatureLevel::SAFETY;

/// The named samples of one kind, of all levels that this build has to upgrade from.
fn recorded(kind: &str) -> Vec<(u32, String, Vec<u8>)> {
    let mut samples = Vec::new();
    for level in
        FeatureLevel::BASE.number()..=RELEASED.number().max(FeatureLevel::NEWEST.number() - 1)
    {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("levels/{level}/{kind}"));
        for line in fs::read_to_string(path).unwrap().lines().skip(1) {
            let (name, hex) = line.rsplit_once(' ').unwrap();
            samples.push((level, name.to_owned(), hex::decode(hex).unwrap()));
        }
    }
    assert!(!samples.is_empty());
    samples
}

fn recoded<M: Message + Default>(bytes: &[u8]) -> Vec<u8> {
    M::decode(bytes).unwrap().encode_to_vec()
}

/// Applies a delta to the recorded state of that name, and computes it again.
fn recoded_delta(level: u32, base: &str, delta: &[u8]) -> Vec<u8> {
    let mut stored = recorded("stored").into_iter();
    let (.., base) = stored.find(|(of, name, _)| *of == level && name == base).unwrap();
    let base = MetaState::decode(&base).unwrap();
    base.with_delta(delta).unwrap().delta_since(&base)
}

fn recoded_mail_order(payload: &[u8]) -> Vec<u8> {
    let command = Command { payload: Bytes::copy_from_slice(payload), ..Command::default() };
    let (order, measures) = mail::Order::of_command(&command, KeyspaceId(3)).unwrap();
    order.into_command(KeyspaceId(3), Slot(0), measures).payload.to_vec()
}

fn recoded_transaction_order(command: &[u8]) -> Vec<u8> {
    let command = Command::decode(command).unwrap();
    let order = transaction::Order::peek(&command).unwrap();
    order.into_command(KeyspaceId::DEFAULT, Slot(command.slot)).encode_to_vec()
}

#[test]
fn messages_of_older_levels_are_read_without_loss() {
    for (level, name, bytes) in recorded("sent") {
        let again = match name.as_str() {
            "events" => recoded::<ReadEventsResponse>(&bytes),
            "frame" => recoded::<PeerFrame>(&bytes),
            "join" => recoded::<JoinRequest>(&bytes),
            "join's response" => recoded::<JoinResponse>(&bytes),
            "meet" => recoded::<MeetRequest>(&bytes),
            "meet's response" => recoded::<MeetResponse>(&bytes),
            "meta: delta" if level == 1 => recoded::<MetaCopy>(&bytes),
            "meta: delta" => recoded_delta(level, "meta", &bytes),
            "meta: delta of a removed node" => {
                recoded_delta(level, "meta with a removed node", &bytes)
            }
            "meta: watch" => recoded::<WatchMetaRequest>(&bytes),
            "order's response" => recoded::<OrderResponse>(&bytes),
            "order: change" => recoded::<OrderRequest>(&bytes),
            "read events" => recoded::<ReadEventsRequest>(&bytes),
            _ => recoded::<Order>(&bytes),
        };
        assert_eq!(again, bytes, "level {level}: {name}");
    }
}

#[test]
fn entries_and_records_of_older_levels_are_read_without_loss() {
    let position = LogPosition { index: Index(0), term: Term(0) };
    for (level, name, bytes) in recorded("stored") {
        let again = match name.split_inclusive(':').next().unwrap() {
            "apply state" => ApplyState::decode(&bytes).unwrap().encode().to_vec(),
            "change:" => ShardChange::decode(&bytes).unwrap().encode().to_vec(),
            "entry:" => Entry::decode(position, Bytes::from(bytes.clone())).unwrap().encode(),
            "meta" | "meta with a removed node" => MetaState::decode(&bytes).unwrap().encode(),
            "meta:" => recoded::<MetaCommand>(&bytes),
            "reply of meta" => recoded::<MetaReply>(&bytes),
            "record" | "record:" => ShardRecord::decode(&bytes).unwrap().encode(),
            "snapshot" => recoded::<SnapshotData>(&bytes),
            "row:" if name == "row: head" => recoded::<mail::Head>(&bytes),
            "row:" if name == "row: letter" => recoded::<mail::Letter>(&bytes),
            "row:" if name == "row: dead letter" => recoded::<mail::DeadLetter>(&bytes),
            "order:" => recoded_mail_order(&bytes),
            "home" => recoded::<transaction::Home>(&bytes),
            "lock" => recoded::<transaction::Lock>(&bytes),
            "prepare" | "decide" | "finish" => recoded_transaction_order(&bytes),
            // Keys and values are joined here; the recorded data folder has real rows.
            "rows of meta" | "rows of meta with a removed node" => continue,
            _ => panic!("{name} has no decoder"),
        };
        assert_eq!(again, bytes, "level {level}: {name}");
    }
}
