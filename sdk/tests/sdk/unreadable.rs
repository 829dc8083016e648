//! An object is shown and deleted whatever its rows hold.

use raft_kv_sdk::mail::Outcome;
use raft_kv_sdk::object::{Objects, workflow::Workflow};
use raft_kv_sdk::prelude::*;
use raft_kv_sdk::testing::{TestHost, TestObjects};
use raft_kv_sdk::{Context, Failure, Migrate, Migration, QueryContext, Response, StateMachine};

#[stored]
pub struct Item {
    size: u32,
}

#[object(workflows = 2)]
pub struct Shelf {
    #[object(index(size: u32))]
    items: Table<u32, Item>,
}

#[methods]
impl Shelf {
    pub fn fill(&mut self, cx: &Cx) {
        (0..600).for_each(|size| self.items.insert(&size, Item { size }));
        cx.timer("dust").after(days(1)).dust();
        cx.to::<Shelf>("other").reply(Self::ended, ()).greet();
        cx.start("rest").rest();
    }

    #[message]
    fn greet(&mut self) {}

    #[timer]
    fn dust(&mut self) {}

    #[callback]
    fn ended(&mut self, _outcome: Outcome<()>) {}

    #[workflow]
    async fn rest(wf: Workflow) -> Result {
        Ok(wf.sleep(days(1)).await?)
    }
}

const DELETE: &[u8] = br#"$delete {"key":"a"}"#;

/// Sends `$delete` from a migration, which has the node's empty routing key.
struct Operator;

impl StateMachine for Operator {
    fn apply(_: &Context<'_>, _: &[u8]) -> Result<Response, Failure> {
        unreachable!()
    }

    fn query(_: &QueryContext<'_>, _: &[u8]) -> Result<Response, Failure> {
        unreachable!()
    }
}

impl Migrate for Operator {
    fn migrate(context: &Context<'_>, _: &Migration<'_>) -> Result<(), Failure> {
        Objects::<Shelf>::apply(context, DELETE).map(drop)
    }
}

fn delete_page(shelves: &mut TestObjects<Shelf>) {
    let mut host = TestHost::<Operator>::new();
    host.stored().append(shelves.stored());
    let [from_name, from_version, to_name, to_version] = [""; 4];
    host.migrate(&Migration { is_upgrade: true, from_name, from_version, to_name, to_version })
        .unwrap();
    shelves.stored().append(host.stored());
}

#[test]
fn damaged_rows_are_shown_and_deleted_and_a_neighbour_keeps_its_own() {
    let mut host = TestObjects::<Shelf>::new();
    host.set_key("ab");
    host.apply(b"fill").unwrap();
    let neighbour = host.stored().clone();
    // The slot keeps a bound on its first timer, which is to stay the neighbour's.
    host.advance_ms(1);
    host.set_key("a");
    host.apply(b"fill").unwrap();
    for (key, value) in host.stored() {
        if key == b"\x08a" || key.starts_with(b"\x06a\0") {
            *value = b"x \xff".to_vec();
        }
    }
    assert!(host.query(b"$check").is_err());
    assert!(host.apply(DELETE).unwrap_err().message.starts_with("unknown_method"));

    let shown = host.show("a").unwrap();
    assert_eq!(shown["fields"]["$unreadable"], r"x \xff");
    for table in ["items", "$timers", "$callbacks", "$workflows"] {
        assert_eq!(shown["tables"][table]["rows"][0]["value"]["$unreadable"], r"x \xff", "{table}");
    }

    delete_page(&mut host);
    host.set_key("a");
    let refusal = host.apply(b"fill").unwrap_err();
    assert!(refusal.message.contains("partly deleted"), "{refusal}");
    while host.show("a").is_ok() {
        delete_page(&mut host);
    }
    for (key, value) in neighbour {
        assert_eq!(host.stored().remove(&key), Some(value));
    }
    assert_eq!(host.stored().first_key_value(), None);
}
