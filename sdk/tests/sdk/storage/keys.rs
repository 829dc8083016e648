//! Routing keys, and the collections that exist once for each of them.

use raft_kv_sdk::storage::{Agenda, Counter, Index, Map, Queue, routing_keys};
use raft_kv_sdk::testing::TestHost;
use raft_kv_sdk::{
    Context, Failure, Migrate, Migration, QueryContext, Response, StateMachine, codes,
};

const COUNT: Counter = Counter::per_key("a");
const MAP: Map<String, u64> = Map::per_key("a");
const INDEX: Index<u64, String> = Index::per_key("a");
const QUEUE: Queue<u64> = Queue::per_key("a");
const AGENDA: Agenda<String> = Agenda::per_key("a");

/// A command adds a word to every collection. A query tells their sizes, of the map for a prefix.
struct Words;

impl StateMachine for Words {
    fn apply(context: &Context<'_>, command: &[u8]) -> Result<Response, Failure> {
        let word = String::from_utf8_lossy(command).into_owned();
        let count = COUNT.add(context, 1)?;
        MAP.put(context, &word, &count)?;
        INDEX.insert(context, &count, &word)?;
        QUEUE.push(context, &count)?;
        AGENDA.insert(context, 0, &word)?;
        Ok(format!("{} due", AGENDA.due(context, 100)?.len()).into())
    }

    fn query(context: &QueryContext<'_>, request: &[u8]) -> Result<Response, Failure> {
        let words = MAP.scan(context).starting_with(&String::from_utf8_lossy(request)).keys();
        let words = words.collect::<Result<Vec<_>, _>>()?.join(",");
        let (count, queued) = (COUNT.get(context)?, QUEUE.len(context)?);
        Ok(format!("{count} {queued} {} {words}", INDEX.scan(context).keys().count()).into())
    }
}

impl Migrate for Words {
    fn migrate(context: &Context<'_>, _: &Migration<'_>) -> Result<(), Failure> {
        for key in routing_keys(context)? {
            context.with_key(&key, || COUNT.add(context, 10))?;
        }
        assert!(context.key().is_empty());
        Ok(())
    }
}

/// Two keys of one slot, of which one is the beginning of the other.
fn two_keys() -> TestHost<Words> {
    let mut host = TestHost::new();
    for (key, word, due) in [("a", "ant", 1), ("ab", "bee", 1), ("a", "ape", 2), ("a", "an", 3)] {
        host.set_key(key);
        assert_eq!(host.apply(word.as_bytes()), Ok(format!("{due} due").into_bytes()));
    }
    host
}

#[test]
fn keys_of_one_slot_have_collections_of_their_own() {
    let mut host = two_keys();
    assert_eq!(host.query(b""), Ok(b"3 3 3 an,ant,ape".to_vec()));
    host.set_key("ab");
    assert_eq!(host.query(b""), Ok(b"1 1 1 bee".to_vec()));
    assert!(host.stored().contains_key(&b"\x06ab\0\x01\x02a\0\x01"[..]), "the documented layout");
}

#[test]
fn a_scan_is_narrowed_to_strings_with_a_prefix() {
    assert_eq!(two_keys().query(b"an"), Ok(b"3 3 3 an,ant".to_vec()));
}

#[test]
fn a_migration_visits_each_key_once() {
    let mut host = two_keys();
    let migration = Migration {
        is_upgrade: true,
        from_name: "words",
        from_version: "1.0.0",
        to_name: "words",
        to_version: "2.0.0",
    };
    assert_eq!(host.migrate(&migration), Ok(()));
    assert_eq!(host.query(b"x"), Ok(b"13 3 3 ".to_vec()));
    host.set_key("ab");
    assert_eq!(host.query(b"x"), Ok(b"11 1 1 ".to_vec()));
}

#[test]
fn a_routing_key_that_makes_stored_keys_too_long_is_a_failure_and_no_bad_call() {
    let mut host = TestHost::<Words>::new();
    host.set_key(vec![0; 60_000]);
    assert_eq!(host.apply(b"word").unwrap_err().code, codes::TOO_LONG);
    assert_eq!(host.query(b"").unwrap_err().code, codes::TOO_LONG);
}

/// A command adds 10 under the key that it names. A query adds up all keys of the slot.
struct Gifts;

impl StateMachine for Gifts {
    fn apply(context: &Context<'_>, key: &[u8]) -> Result<Response, Failure> {
        Ok(context.with_key(key, || COUNT.add(context, 10))?.to_string().into())
    }

    fn query(context: &QueryContext<'_>, _: &[u8]) -> Result<Response, Failure> {
        let count = |key: Vec<u8>| context.with_key(&key, || COUNT.get(context));
        Ok(routing_keys(context)?
            .into_iter()
            .map(count)
            .sum::<Result<u64, _>>()?
            .to_string()
            .into())
    }
}

#[test]
fn with_key_reaches_keys_with_the_same_tag_and_keys_found_in_the_slot() {
    let mut host = TestHost::<Gifts>::new();
    for (own, other) in [("{bank}alice", "bob{bank}"), ("bank", "{bank}"), ("a\0b", "a\0b")] {
        host.set_key(own);
        assert_eq!(host.apply(other.as_bytes()), Ok(b"10".to_vec()));
    }
    host.set_key("auditor");
    assert_eq!(host.query(b""), Ok(b"30".to_vec()));
}

#[test]
#[should_panic(expected = "is outside this command's slot")]
fn with_key_panics_for_a_key_that_shares_the_slot_only_in_the_test() {
    let mut host = TestHost::<Gifts>::new();
    for own in ["bob", "alice"] {
        host.set_key(own);
        host.apply(b"bob").unwrap();
    }
}

#[test]
fn a_key_that_a_value_names_is_outside_the_slot() {
    struct Sale;
    impl StateMachine for Sale {
        fn apply(context: &Context<'_>, seller: &[u8]) -> Result<Response, Failure> {
            context.put(b"seller", seller);
            Self::query(context, b"")
        }

        fn query(context: &QueryContext<'_>, _: &[u8]) -> Result<Response, Failure> {
            Ok(context.is_in_slot(&context.get(b"seller").unwrap_or_default()).to_string().into())
        }
    }
    let mut host = TestHost::<Sale>::new();
    host.set_key("alice");
    assert_eq!(host.apply(b"bob"), Ok(b"false".to_vec()));
}
