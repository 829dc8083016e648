//! Orders that put an object back.

use prost::Message;
use raft_kv_topology::{OBJECT_PROTOCOL, slot_of};

use super::{
    mail::{after_sending, client},
    *,
};

/// An order that gives the object `a` these fields.
fn order(fixture: &Fixture, fields: &str) -> ObjectRestore {
    ObjectRestore {
        plugin: fixture.machine.shard(GROUP).unwrap().record.plugin.to_vec(),
        key: "a".to_owned(),
        rows: vec![StoredRow { key: b"\x08a".to_vec(), value: fields.into() }],
        ..ObjectRestore::default()
    }
}

fn command(order: &ObjectRestore) -> Command {
    let (slot, payload) = (slot_of(b"a", 10).0, order.encode_to_vec().into());
    Command { slot, payload, protocol: OBJECT_PROTOCOL, ..Command::default() }
}

fn obstacle_in(outcome: &CommandOutcome) -> Option<Obstacle> {
    let CommandOutcome::Applied(receipt) = outcome else { panic!("{outcome:?}") };
    let obstacle = ObjectReceipt::decode(receipt.clone()).unwrap().obstacle;
    obstacle.map(|number| number.try_into().unwrap())
}

fn rows(fixture: &Fixture) -> Vec<StoredRow> {
    let reader = fixture.machine.reader(GROUP, Freshness::Latest).unwrap();
    reader.past_object(slot_of(b"a", 10), "", "a").unwrap().rows
}

#[test]
fn the_retry_of_a_restore_undoes_no_later_write() {
    let fixture = fixture();
    let [first, later] = ["1", "2"].map(|fields| order(&fixture, fields));
    let once = Command { session: 7, sequence: 1, not_after_ms: 1000, ..command(&first) };
    let answer = fixture.apply(vec![entry(6, 3, vec![once.clone()])]);
    assert_eq!(rows(&fixture), first.rows);
    fixture.apply(vec![entry(7, 4, vec![command(&later)])]);
    assert_eq!(fixture.apply(vec![entry(8, 5, vec![once])]), answer);
    assert_eq!(rows(&fixture), later.rows);
}

#[test]
fn a_restore_is_refused_for_a_waiting_letter_another_plugin_or_another_keyspace() {
    let (fixture, _) = after_sending(&[">00+1"]);
    let fitting = order(&fixture, "1");
    let other_plugin = ObjectRestore { plugin: vec![0; 32], ..fitting.clone() };
    let other_keyspace = ObjectRestore { keyspace: 9, ..fitting.clone() };
    let orders = [&fitting, &other_plugin, &other_keyspace].map(command);
    let outcomes = fixture.apply(vec![entry(8, 3, orders.to_vec())]);
    assert_eq!(obstacle_in(&outcomes[0]), Some(Obstacle::WaitingMessage));
    assert_eq!(obstacle_in(&outcomes[1]), Some(Obstacle::OtherPlugin));
    assert_eq!(outcomes[2], CommandOutcome::Rejected(Rejection::SlotNotOwned));
    assert!(rows(&fixture).is_empty());

    // A letter of the same batch is not stored yet, and counts too. That of another key does not.
    let neighbour = ObjectRestore { key: "{a}b".to_owned(), rows: Vec::new(), ..fitting };
    let sending = client("{a}b", ">00+1");
    let commands = [command(&neighbour), sending, command(&neighbour)];
    let entries = (9..).zip(commands).map(|(index, one)| entry(index, 4, vec![one]));
    let outcomes = fixture.apply(entries.collect());
    assert_eq!(obstacle_in(&outcomes[0]), None);
    assert_eq!(obstacle_in(&outcomes[2]), Some(Obstacle::WaitingMessage));
}
