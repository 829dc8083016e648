//! The plugin's own checks of an import, which the command line never trips.

use raft_kv_plugin_etcd::protocol::import::{Abort, Append, Begin, Finish, Item};

use super::*;

fn send<C: Call>(store: &mut Store, call: &C) -> Result<C::Answer, Failure> {
    let reply = store.0.apply(&call_bytes(call, 0))?;
    Ok(Answered::<C::Answer>::decode(&reply[..]).unwrap().answer)
}

fn begin(store: &mut Store, revision: i64, items: u64) -> Result<u64, Failure> {
    let mut plan = Begin::default();
    (plan.revision, plan.compacted, plan.items) = (revision, -1, items);
    send(store, &plan)
}

fn append(store: &mut Store, first: u64, items: &[Item]) -> Result<(), Failure> {
    let mut batch = Append::default();
    (batch.first, batch.items) = (first, items.to_vec());
    send(store, &batch)
}

fn created(revision: i64, lease: i64) -> Item {
    let (key, value) = (bytes(&revision.to_string()), bytes("v"));
    let pair = KeyValue {
        key,
        value,
        lease,
        version: 1,
        create_revision: revision,
        mod_revision: revision,
    };
    Item::of_change(Position::start_of(revision), pair)
}

#[test]
fn an_import_ends_only_with_a_whole_history_and_its_leases_outlast_it() {
    let (mut store, items) = (Store::new(), [Item::of_lease(1, 10), created(2, 1), created(3, 0)]);
    begin(&mut store, 3, 3).unwrap();
    append(&mut store, 1, &items[1..]).unwrap_err();
    append(&mut store, 0, &items[2..]).unwrap_err();
    append(&mut store, 0, &items[..2]).unwrap();
    send(&mut store, &Finish::default()).unwrap_err();
    store.0.run_for_ms(3_600_000).unwrap();
    append(&mut store, 0, &items).unwrap();
    for late in [created(2, 0), created(4, 0), Item::of_lease(2, 10)] {
        append(&mut store, 3, &[late]).unwrap_err();
    }
    send(&mut store, &Finish::default()).unwrap();
    store.0.run_for_ms(9_000).unwrap();
    assert_eq!(store.pairs(), ["2=v", "3=v"]);
    store.0.run_for_ms(2_000).unwrap();
    assert_eq!(store.pairs(), ["3=v"]);
}

#[test]
fn an_import_that_lacks_a_lease_can_only_be_aborted() {
    let mut store = Store::new();
    begin(&mut store, 3001, 3000).unwrap();
    append(&mut store, 0, &Vec::from_iter((2..3002).map(|revision| created(revision, 1)))).unwrap();
    send(&mut store, &Finish::default()).unwrap_err();
    assert!(send(&mut store, &Abort::default()).unwrap());
    begin(&mut store, 3001, 3000).unwrap_err();
    while send(&mut store, &Abort::default()).unwrap() {}
    assert_eq!((store.status().revision, store.status().bytes), (1, 0));
    assert_eq!(begin(&mut store, 3001, 3000).unwrap(), 0);
}
