//! The bytes that grants and messages add at feature level 4.

use prost::Message;
use raft_kv_formats::FeatureLevel;
use raft_kv_golden::{Samples, check_stored};
use raft_kv_topology::{
    Keyspace, KeyspaceId, Slot,
    mail::{
        self, DeadLetter, Deliver, Head, Hold, Lane, Letter, Mend, MendAction, Order, Outcome,
        Scope, Settle, Settlement,
    },
    meta::{Grantee, KeyspaceEntry, MetaState, SetGrant},
};

use super::level_2::rows_of;

#[test]
fn bytes_of_grants_stay_as_they_are() {
    let keyspace = Keyspace { id: KeyspaceId(3), first: Slot(20_000), slots: 4 };
    let mut meta = MetaState {
        level: FeatureLevel::APPLICATIONS,
        keyspaces: [(keyspace.id, KeyspaceEntry { keyspace, ..Default::default() })].into(),
        ..MetaState::default()
    };
    let mut samples = Samples::new();
    for (name, source, to, is_granted) in [
        ("meta: grant a keyspace", KeyspaceId::DEFAULT, Grantee::Keyspace(keyspace.id), true),
        ("meta: grant an endpoint", keyspace.id, Grantee::Endpoint("a".into()), true),
        ("meta: revoke", keyspace.id, Grantee::Keyspace(KeyspaceId::DEFAULT), false),
    ] {
        let command = SetGrant::new(source, to, is_granted).to_bytes();
        meta.apply(&command, 7).checked().unwrap();
        samples.insert(name, command.to_vec());
    }
    samples.extend([("meta", meta.encode()), ("rows of meta", rows_of(&meta))]);
    check_stored("stored_level_4", &samples);
    assert_eq!(MetaState::decode(&samples["meta"]), Ok(meta));
}

fn made<T: Default>(fill: impl FnOnce(&mut T)) -> T {
    let mut value = T::default();
    fill(&mut value);
    value
}

fn letter() -> Letter {
    made(|it: &mut Letter| {
        (it.number, it.bucket, it.sent_ms, it.hops) = (1, 2, 3, 4);
        (it.to.scope, it.to.name) = (Scope::Keyspace.into(), "a".into());
        [it.stream, it.key, it.payload] = ["s", "k", "p"].map(Into::into);
        [it.from, it.token, it.idempotency_key] = ["f", "t", "i"].map(Into::into);
    })
}

#[test]
fn bytes_of_messages_stay_as_they_are() {
    let outcome = || Outcome::refused(5, "r");
    let finality = || Some(made(|it: &mut Hold| it.module = "m".into()).finality(6));
    let head = made(|it: &mut Head| {
        (it.stream, it.generation, it.last, it.dead) = ("s".into(), 1, 2, 3);
        it.lanes = vec![made(|it: &mut Lane| (it.to, it.letters, it.bytes) = (letter().to, 4, 5))];
    });
    let dead = made(|it: &mut DeadLetter| {
        (it.letter, it.outcome, it.callback_error) = (letter(), outcome(), Some("e".into()));
    });
    let deliver = made(|it: &mut Deliver| {
        (it.stream, it.channel, it.source, it.floor) = ("s".into(), "c".into(), "a".into(), 1);
        (it.letters, it.finality, it.was_held) = (vec![letter()], finality(), true);
    });
    let settle = made(|it: &mut Settle| {
        (it.stream, it.channel) = ("s".into(), "c".into());
        it.settlements = vec![made(|it: &mut Settlement| (it.number, it.outcome) = (1, outcome()))];
        (it.finality, it.was_held) = (finality(), true);
    });
    let payload = |order: Order| order.into_command(KeyspaceId(3), Slot(4), true).payload.to_vec();
    let samples = Samples::from([
        ("key: head", mail::HEAD_KEY.to_vec()),
        ("key: letter", mail::letter_key(&letter().channel(), 1)),
        ("key: dead letter", mail::dead_key(1)),
        ("row: head", head.encode_to_vec()),
        ("row: letter", letter().encode_to_vec()),
        ("row: dead letter", dead.encode_to_vec()),
        ("order: deliver", payload(Order::Deliver(deliver))),
        ("order: settle", payload(Order::Settle(settle))),
        ("order: mend", payload(Order::Mend(Mend::of(&letter(), MendAction::DropWaiting)))),
    ]);
    check_stored("stored_messages", &samples);
}
