//! Messages, callbacks and HTTP calls of objects.

#[path = "../../../tests/fixtures/accounts.rs"]
mod accounts;

use std::sync::mpsc;

use raft_kv_sdk::__private::timers;
use raft_kv_sdk::{
    Context, Failure, QueryContext, StateMachine, Wake, object::Objects, testing::TestHost,
};
use raft_kv_sdk::{http::Response, object::Outcome, prelude::*, testing::TestObjects};
use serde_json::json;

use self::accounts::{Account, Bank};

type Accounts = TestObjects<Account>;

fn notes(accounts: &mut Accounts) -> Vec<String> {
    accounts.of::<Bank>().at("b").notes().unwrap()
}

fn rows_of(accounts: &mut Accounts, key: &[u8]) -> usize {
    accounts.stored().keys().filter(|row| row.windows(key.len()).any(|part| part == key)).count()
}

/// A version of `Account` without messages, whose step refuses every table.
#[object(layout = 2, step(2, up = keep, down = keep))]
struct Mute {}

fn keep(row: &mut StoredRow) -> Result {
    ensure!(raft_kv_sdk::object::__private::row_parts(row).0.is_none(), Internal);
    Ok(())
}

#[methods]
impl Mute {}

#[object(added)]
struct Chain {
    seen: Vec<u32>,
}

#[methods(added)]
impl Chain {
    pub fn later(&mut self, cx: &Cx, numbers: Vec<u32>) {
        for number in numbers {
            cx.to::<Self>("end").after(seconds(1)).reply(Self::back, (number, 100)).see(number);
        }
    }

    #[message]
    pub fn flood(&mut self, cx: &Cx, count: u32, keyspace: String) {
        (0..count).for_each(|_| cx.keyspace(&keyspace).put("k", ""));
    }

    pub fn mistake(&mut self, cx: &Cx) {
        cx.to::<Self>("end").reply(Self::unmarked, ()).see(0);
    }

    pub fn seen(&self) -> Vec<u32> {
        self.seen.clone()
    }

    #[message]
    fn see(&mut self, number: u32) {
        self.seen.push(number);
    }

    #[callback]
    fn back(&mut self, _outcome: Outcome<()>, number: u32, offset: u32) {
        self.seen.push(number + offset);
    }

    fn unmarked(&mut self, _: Outcome<()>) {}
}

#[test]
fn handlers_take_only_their_own_keyspaces_messages_and_callbacks_none() {
    let mut accounts = Accounts::new();
    for command in ["deposit {\"sum\":1}", "paid {\"sum\":1}", "Bank.relayed", "$send {}", ""] {
        let bytes = command.as_bytes();
        for result in [
            accounts.apply(bytes),
            accounts.query(bytes),
            accounts.receive(Some("other"), "k", bytes),
        ] {
            assert_eq!(Error::from(result.unwrap_err()).name(), "unknown_method", "{command}");
        }
        assert_eq!(accounts.receive(None, "k", bytes).is_ok(), command.starts_with("deposit"));
    }
    let failure = accounts.apply(b"Bank.hear {\"txet\":1}").unwrap_err();
    assert!(failure.message.contains("Bank.hear has no argument"), "{failure}");
}

#[test]
fn a_handler_knows_its_sender() -> Result {
    let mut accounts = Accounts::new();
    accounts.at("ada").tell("b".into(), "3".into())?;
    accounts.of::<Bank>().at("b").hear("1".into())?;
    accounts.receive(Some("shop"), "cart", br#"Bank.hear {"text":"2"}"#)?;
    accounts.deliver()?;
    assert_eq!(notes(&mut accounts), ["1 from a client", "2 from shop/cart", "3 from /ada"]);
    Ok(())
}

#[test]
fn a_deletion_cancels_callbacks_and_delayed_messages_also_for_a_successor() -> Result {
    let mut accounts = Accounts::new();
    accounts.at("ada").pay("bob".into(), 1, None)?;
    accounts.at("ada").pay("bob".into(), 10, Some(5))?;
    let tables = &accounts.show("ada")?["tables"];
    assert_eq!(
        tables["$callbacks"]["rows"][0]["value"],
        json!({"method": "paid", "arguments": {"sum": 1}})
    );
    assert_eq!(tables["$timers"]["rows"][0]["value"]["method"], "$send");
    accounts.query(b"$check")?;
    accounts.at("ada").erase()?;
    assert_eq!(rows_of(&mut accounts, b"ada"), 0);
    accounts.at("ada").pay("bob".into(), 100, None)?;
    accounts.at("eve").pay("bob".into(), 1000, None)?;
    accounts.at("eve").erase()?;
    accounts.run_for(minutes(1))?;
    assert_eq!((accounts.at("ada").state()?.paid, accounts.at("bob").state()?.balance), (1, 1101));
    assert_eq!(accounts.show("ada")?["tables"].get("$callbacks"), None);
    assert_eq!([b"ada", b"eve"].map(|key| rows_of(&mut accounts, key)), [1, 0]);
    Ok(())
}

#[test]
fn a_version_without_messages_loses_none() -> Result {
    let mut accounts = Accounts::new();
    accounts.at("ada").forward("bob".into())?;
    accounts.at("ada").pay("bob".into(), 10, None)?;
    accounts.at("ada").pay("bob".into(), 100, Some(5))?;
    let mut mute = accounts.switch_to::<Mute>()?;
    assert_eq!(mute.run_for(minutes(1)).unwrap_err().name(), "unknown_method");
    assert_eq!(mute.dead_letters().len(), 2);
    let mut accounts = mute.switch_to::<Account>()?;
    accounts.retry_dead_letters()?;
    accounts.run_for(minutes(2))?;
    let (ada, bob) = (accounts.at("ada").state()?, accounts.at("bob").state()?);
    assert_eq!((ada.balance, ada.pending, ada.refunded, bob.balance), (-101, 0, 1, 101));
    Ok(())
}

#[test]
fn delayed_messages_of_one_time_keep_their_order() -> Result {
    let mut chains = TestObjects::<Chain>::new();
    chains.at("start").later((0..20).collect())?;
    chains.at("start").later((20..40).collect())?;
    chains.run_for(seconds(1))?;
    assert_eq!(chains.at("end").seen()?, Vec::from_iter(0..40));
    assert_eq!(chains.at("start").seen()?, Vec::from_iter(100..140));
    Ok(())
}

#[test]
fn a_message_that_cannot_be_sent_fails_its_call() {
    let mut accounts = Accounts::new();
    for (method, arguments, name) in [
        ("pay", json!({"to": "", "sum": 1}), "invalid_destination"),
        ("pay", json!({"to": "", "sum": 1, "delay": 1}), "invalid_destination"),
        ("tell", json!({"bank": "b", "text": "x".repeat(256 << 10)}), "message_too_large"),
        (
            "Bank.relay",
            json!({"keyspace": "a/b", "method": "m", "text": ""}),
            "invalid_destination",
        ),
        ("Bank.charge", json!({"path": "/../admin"}), "invalid_request"),
    ] {
        let error =
            Error::from(accounts.apply(format!("{method} {arguments}").as_bytes()).unwrap_err());
        assert_eq!((error.kind(), error.name()), (Invalid, name));
        assert!(accounts.outbox().is_empty() && accounts.stored().is_empty());
    }
    let error = TestObjects::<Chain>::new().at("a").mistake().unwrap_err();
    assert!(error.message().ends_with("Chain::unmarked"), "{error}");
}

#[test]
fn a_full_outbox_stops_clients_but_not_handlers() -> Result {
    let mut chains = TestObjects::<Chain>::new();
    chains.at("a").flood(10_000, "full".into())?;
    (1..16).try_for_each(|number| chains.at("a").flood(1, number.to_string()))?;
    for keyspace in ["full", "seventeenth"] {
        let error = chains.at("a").flood(1, keyspace.into()).unwrap_err();
        assert_eq!((error.kind(), error.name()), (ErrorKind::Exhausted, "outbox_full"));
    }
    chains.receive(None, "a", br#"flood {"count":1,"keyspace":"full"}"#)?;
    chains.on_keyspace("full", |_| Ok(Vec::new()));
    chains.deliver()?;
    assert_eq!(chains.outbox().len(), 15);
    chains.at("a").flood(1, "seventeenth".into())
}

#[test]
fn an_endpoints_status_decides_the_outcome_and_retries_keep_their_key() -> Result {
    let large = "x".repeat(256 << 10);
    for (status, body, note, attempts) in [
        (201, r#"{"text":"paid"}"#, "paid", 1),
        (200, &large, "not kept", 1),
        (402, &large, "status 402", 1),
        (302, "", "unknown", 1),
        // The first nine pauses take 51 s, and each later one 30 s.
        (503, "", "unknown", 2888),
    ] {
        let (mut accounts, (sender, requests)) = (Accounts::new(), mpsc::channel());
        let response = Response::new(status).with_body(body);
        accounts.on_http("payments", move |request| {
            sender.send(request.clone()).unwrap();
            response.clone()
        });
        accounts.of::<Bank>().at("b").charge("/charges".into())?;
        accounts.deliver()?;
        accounts.run_for(days(1))?;
        assert_eq!(notes(&mut accounts), [note]);
        let requests = Vec::from_iter(requests.try_iter());
        assert_eq!(requests, vec![requests[0].clone(); attempts]);
        assert_eq!(requests[0].header("content-type"), Some("application/json"));
        assert_eq!(requests[0].header("idempotency-key").map(str::len), Some(32));
    }
    Ok(())
}

#[test]
fn a_dropped_payment_is_not_refunded_and_an_unreadable_answer_is_a_dead_letter() -> Result {
    let mut accounts = Accounts::new();
    accounts.at("ada").pay("bob".into(), 5, None)?;
    accounts.drop_waiting()?;
    let ada = accounts.at("ada").state()?;
    assert_eq!((ada.balance, ada.pending), (-5, 0));
    accounts.on_keyspace("cache", |_| Ok(b"odd".to_vec()));
    accounts.of::<Bank>().at("b").publish("k".into())?;
    let error = accounts.deliver().unwrap_err();
    assert!(error.message().contains("callback deleted cannot read its answer"), "{error}");
    assert_eq!(accounts.dead_letters().len(), 3);
    assert_eq!(rows_of(&mut accounts, b"raftkv:callbacks"), 3);
    accounts.drop_dead_letters();
    assert_eq!(rows_of(&mut accounts, b"raftkv:callbacks"), 0);
    Ok(())
}

#[test]
fn the_interface_marks_handlers_and_callbacks_and_names_destinations() -> Result {
    let interface = Accounts::new().interface()?;
    let [.., state, deposit, paid] = &interface["methods"].as_array().unwrap()[..] else {
        panic!()
    };
    let marks = [state, deposit, paid]
        .map(|method| ["kind", "message", "callback"].map(|name| &method[name]));
    assert_eq!(
        json!(marks),
        json!([["query", null, null], ["timer", true, null], ["timer", null, true]])
    );
    assert_eq!(paid["arguments"][0]["name"], "sum");
    assert_eq!(
        json!([interface["keyspaces"], interface["endpoints"]]),
        json!([["cache", "jobs"], ["payments"]])
    );
    Ok(())
}

#[test]
fn a_refusal_after_an_inconclusive_attempt_is_unknown() -> Result {
    for (statuses, note) in [
        ([500, 404], "unknown"),
        ([500, 402], "status 402"),
        ([503, 404], "unknown"),
        ([429, 404], "status 404"),
        ([409, 200], "b"),
        ([409, 409], "status 409"),
    ] {
        let (mut accounts, mut next) = (Accounts::new(), statuses.into_iter());
        accounts.on_http("payments", move |request| {
            Response::new(next.next().unwrap_or(statuses[1])).with_body(&*request.body)
        });
        accounts.of::<Bank>().at("b").charge("/charges".into())?;
        accounts.run_for(minutes(1))?;
        assert_eq!(notes(&mut accounts), [note], "{statuses:?}");
    }
    Ok(())
}

/// Takes each command for a wake, whose key carries a node's note or an operator's request.
struct Wakes;

impl StateMachine for Wakes {
    fn apply(context: &Context<'_>, wake: &[u8]) -> Result<raft_kv_sdk::Response, Failure> {
        Objects::<Account>::__dispatch(context, wake)
    }

    fn query(context: &QueryContext<'_>, query: &[u8]) -> Result<raft_kv_sdk::Response, Failure> {
        Objects::<Account>::query(context, query)
    }
}

fn wake(accounts: &mut Accounts, key: &[u8], payload: &[u8]) {
    let mut host = TestHost::<Wakes>::new();
    host.set_time_ms(accounts.time_ms());
    host.set_key(key);
    std::mem::swap(host.stored(), accounts.stored());
    host.apply(payload).unwrap();
    std::mem::swap(host.stored(), accounts.stored());
}

#[test]
fn a_delayed_message_waits_for_room_and_is_refused_if_dropped() -> Result {
    let mut accounts = Accounts::new();
    while accounts.at("eve").tell("b".repeat(60_000), String::new()).is_ok() {}
    accounts.at("ada").pay("bob".into(), 5, Some(0))?;
    let failure = accounts.wake().unwrap_err();
    wake(&mut accounts, &timers::Note::encode(false, false, &failure.message), &[1]);
    let shown = accounts.show("ada")?;
    assert_eq!(shown["tables"]["$timers"]["rows"][0]["value"]["failing"]["attempts"], 0);
    let mut request = timers::Request::default();
    (request.drops, request.key) = (true, b"ada".to_vec());
    wake(&mut accounts, &request.encode(), timers::REQUEST);
    wake(&mut accounts, b"-", &[]);
    let ada = accounts.at("ada").state()?;
    assert_eq!((ada.balance, ada.refunded, rows_of(&mut accounts, b"ada")), (0, 1, 1));
    Ok(())
}

#[test]
fn a_plugins_own_sender_method_wins() {
    trait Auth {
        fn sender(&self) -> u8 {
            1
        }
    }
    impl Auth for QueryCx {}
    assert_eq!(raft_kv_sdk::object::__private::CX.sender(), 1);
}
