//! The queue's guarantees, tested without a node.

use std::collections::BTreeMap;

use raft_kv_plugin_queue::Queues;
use raft_kv_plugin_queue::protocol::{
    Command, MAX_BODY_LEN, MAX_RECEIVED, MAX_VISIBILITY_MS, Message, Reply, Status, failure,
};
use raft_kv_sdk::testing::TestHost;
use raft_kv_sdk::{Decode, Encode, Failure, Json, Random, codes};

type Host = TestHost<Queues>;

#[test]
fn queues_of_one_slot_stay_apart() {
    let mut host = Host::new();
    for (queue, id) in [("mail", 1), ("jobs", 1), ("mail", 2)] {
        host.set_key(queue);
        assert_eq!(send_later(&mut host, "hello", 0), id);
    }
}

fn apply(host: &mut Host, command: &Command) -> Result<Reply, Failure> {
    let mut json = Vec::new();
    <Json>::encode(command, &mut json).expect("it can be written");
    host.apply(&json).map(|reply| <Json>::decode(&reply).expect("it is a reply"))
}

fn send_later(host: &mut Host, body: &str, delay_ms: u64) -> u64 {
    match apply(host, &Command::Send { body: body.to_owned(), delay_ms }) {
        Ok(Reply::Done { id }) => id,
        other => panic!("{other:?}"),
    }
}

fn send(host: &mut Host, body: &str) -> u64 {
    send_later(host, body, 0)
}

fn receive(host: &mut Host, visibility_ms: u64, max: usize) -> Vec<Message> {
    match apply(host, &Command::Receive { visibility_ms, max }) {
        Ok(Reply::Received { messages }) => messages,
        other => panic!("{other:?}"),
    }
}

fn ids(messages: &[Message]) -> Vec<u64> {
    messages.iter().map(|message| message.id).collect()
}

fn ack(host: &mut Host, id: u64, delivery: u32) -> Result<(), Failure> {
    let reply = apply(host, &Command::Ack { id, delivery })?;
    assert_eq!(reply, Reply::Done { id });
    Ok(())
}

fn extend(host: &mut Host, id: u64, delivery: u32, visibility_ms: u64) -> Result<u64, Failure> {
    match apply(host, &Command::Extend { id, delivery, visibility_ms })? {
        Reply::Extended { deadline_ms } => Ok(deadline_ms),
        other => panic!("{other:?}"),
    }
}

fn status(host: &mut Host) -> Status {
    let answer = host.query(br#"{"op": "status"}"#).expect("one can ask");
    <Json>::decode(&answer).expect("it is a status")
}

/// The number of messages, the time of the next one, and the present time.
fn figures(host: &mut Host) -> (u64, Option<u64>, u64) {
    let Status { messages, next_ms, now_ms, .. } = status(host);
    (messages, next_ms, now_ms)
}

/// The id, delivery, deadline and body of each message.
fn fields(messages: &[Message]) -> Vec<(u64, u32, u64, &str)> {
    messages.iter().map(|one| (one.id, one.delivery, one.deadline_ms, &*one.body)).collect()
}

fn code<T: std::fmt::Debug>(result: Result<T, Failure>) -> u32 {
    result.expect_err("it is refused").code
}

#[test]
fn messages_come_in_the_order_they_were_sent_in() {
    let mut host = Host::new();
    let sent: Vec<u64> = ["a", "b", "c"].map(|body| send(&mut host, body)).into();
    assert_eq!(sent, [1, 2, 3]);
    let first = receive(&mut host, 10, 1);
    assert_eq!(fields(&first), [(1, 1, 10, "a")]);
    assert_eq!(ids(&receive(&mut host, 10, 5)), [2, 3]);
    assert_eq!(receive(&mut host, 10, 5), []);
}

#[test]
fn a_message_is_hidden_until_its_deadline_and_then_comes_again() {
    let mut host = Host::new();
    send(&mut host, "a");
    receive(&mut host, 100, 1);
    host.advance_ms(99);
    assert_eq!(receive(&mut host, 100, 1), []);
    host.advance_ms(1);
    let again = receive(&mut host, 100, 1);
    assert_eq!(fields(&again), [(1, 2, 200, "a")]);
}

#[test]
fn an_acknowledged_message_never_comes_again_and_leaves_nothing_behind() {
    let mut host = Host::new();
    send(&mut host, "a");
    receive(&mut host, 100, 1);
    ack(&mut host, 1, 1).expect("it was received");
    host.advance_ms(1_000);
    assert_eq!(receive(&mut host, 100, 1), []);
    assert_eq!(code(ack(&mut host, 1, 1)), failure::NO_MESSAGE);
    assert_eq!(host.stored().len(), 3, "the two counters, and the slot's row for timers");
    assert_eq!(figures(&mut host), (0, None, 1_000));
}

#[test]
fn the_status_of_hidden_messages_walks_no_tombstones() {
    let mut host = Host::new();
    send(&mut host, "a");
    send_later(&mut host, "b", 500);
    receive(&mut host, 100, 1);
    let before = host.stored().clone();
    ack(&mut host, 1, 1).expect("it was received");
    // The deleted rows stand in for their tombstones: a scan would find them.
    for (key, value) in before {
        host.stored().entry(key).or_insert(value);
    }
    assert_eq!(figures(&mut host), (1, Some(500), 0));
}

#[test]
fn the_next_deadline_is_known_after_acks_in_any_order() {
    let mut random = Random::from_seed([1; 32]);
    let mut host = Host::new();
    let mut hidden = Vec::new();
    for _ in 0..200 {
        send(&mut host, "a");
        hidden.extend(receive(&mut host, random.below(1_000) + 1, 1));
    }
    random.shuffle(&mut hidden);
    while let Some(message) = hidden.pop() {
        ack(&mut host, message.id, 1).expect("it was received");
        assert_eq!(status(&mut host).next_ms, hidden.iter().map(|other| other.deadline_ms).min());
    }
    assert_eq!(host.stored().len(), 3, "the two counters, and the slot's row for timers");
}

#[test]
fn only_the_latest_delivery_counts() {
    let mut host = Host::new();
    send(&mut host, "a");
    assert_eq!(code(ack(&mut host, 1, 0)), failure::OTHER_DELIVERY, "it was never received");
    receive(&mut host, 10, 1);
    host.advance_ms(10);
    receive(&mut host, 10, 1);
    assert_eq!(code(ack(&mut host, 1, 1)), failure::OTHER_DELIVERY);
    assert_eq!(code(extend(&mut host, 1, 1, 5)), failure::OTHER_DELIVERY);
    host.advance_ms(10);
    ack(&mut host, 1, 2).expect("late, but nobody else received it");
    assert_eq!(code(extend(&mut host, 1, 2, 5)), failure::NO_MESSAGE);
}

#[test]
fn a_deadline_can_be_put_off_or_given_up() {
    let mut host = Host::new();
    send(&mut host, "a");
    receive(&mut host, 10, 1);
    host.advance_ms(5);
    assert_eq!(extend(&mut host, 1, 1, 20), Ok(25));
    host.advance_ms(19);
    assert_eq!(receive(&mut host, 10, 1), []);
    assert_eq!(extend(&mut host, 1, 1, 0), Ok(24));
    assert_eq!(receive(&mut host, 10, 1)[0].delivery, 2);
}

#[test]
fn a_delayed_message_comes_after_its_delay() {
    let mut host = Host::new();
    send_later(&mut host, "later", 50);
    send(&mut host, "now");
    assert_eq!(ids(&receive(&mut host, 1_000, 5)), [2]);
    let expected = (2, Some(50), 0);
    assert_eq!(figures(&mut host), expected);
    host.advance_ms(50);
    assert_eq!(ids(&receive(&mut host, 1_000, 5)), [1]);
}

#[test]
fn a_person_can_type_it() {
    let mut host = Host::new();
    assert_eq!(host.apply(br#"{"op": "send", "body": "hi"}"#), Ok(br#"{"id":1}"#.to_vec()));
    assert_eq!(
        host.apply(br#"{"op": "receive", "visibility_ms": 30000}"#),
        Ok(br#"{"messages":[{"id":1,"delivery":1,"deadline_ms":30000,"body":"hi"}]}"#.to_vec())
    );
    assert_eq!(
        host.query(br#"{"op": "status"}"#),
        Ok(br#"{"messages":1,"next_ms":30000,"now_ms":0}"#.to_vec())
    );
    assert_eq!(code(host.apply(br#"{"op": "receive"}"#)), codes::MALFORMED);
}

#[test]
fn what_is_out_of_range_is_refused() {
    let mut host = Host::new();
    send(&mut host, &"x".repeat(MAX_BODY_LEN));
    let before = host.stored().clone();
    let visibility_ms = MAX_VISIBILITY_MS + 1;
    for command in [
        Command::Send { body: "x".repeat(MAX_BODY_LEN + 1), delay_ms: 0 },
        Command::Send { body: String::new(), delay_ms: visibility_ms },
        Command::Receive { visibility_ms, max: 1 },
        Command::Receive { visibility_ms: 0, max: 1 },
        Command::Receive { visibility_ms: 1, max: MAX_RECEIVED + 1 },
        Command::Extend { id: 1, delivery: 1, visibility_ms },
    ] {
        assert_eq!(code(apply(&mut host, &command)), failure::OUT_OF_RANGE);
    }
    assert_eq!(*host.stored(), before);
}

/// A message in the model.
struct Expected {
    body: String,
    visible_ms: u64,
    deliveries: u32,
}

/// Random commands, against a model: no message is lost, none is received while it is hidden,
/// and each delivery has the next number.
#[test]
fn no_message_is_lost_and_none_is_received_by_two_at_a_time() {
    for seed in 0..20 {
        let mut random = Random::from_seed([seed; 32]);
        let mut host = Host::new();
        let mut model = BTreeMap::<u64, Expected>::new();
        for step in 0..300 {
            host.advance_ms(random.below(10));
            let now = host.time_ms();
            let id = random.below(step / 3 + 1) + 1;
            let delivery = random.below(3) as u32 + 1;
            let latest = model.get(&id).is_some_and(|message| message.deliveries == delivery);
            match random.below(4) {
                0 => {
                    let (body, visible_ms) = (step.to_string(), now);
                    let id = send(&mut host, &body);
                    let new = Expected { body, visible_ms, deliveries: 0 };
                    assert!(model.insert(id, new).is_none(), "ids are not used again");
                }
                1 => received(&mut host, &mut model, random.below(3) as usize + 1),
                2 => {
                    assert_eq!(ack(&mut host, id, delivery).is_ok(), latest);
                    model.retain(|other, _| !(latest && *other == id));
                }
                _ => {
                    let result = extend(&mut host, id, delivery, 25);
                    assert_eq!(result.is_ok(), latest);
                    if let (Ok(deadline_ms), Some(message)) = (result, model.get_mut(&id)) {
                        message.visible_ms = deadline_ms;
                    }
                }
            }
            let next_ms = model.values().map(|message| message.visible_ms).min();
            let expected = (model.len() as u64, next_ms, now);
            assert_eq!(figures(&mut host), expected);
        }
    }
}

/// Receives from the queue and from the model.
fn received(host: &mut Host, model: &mut BTreeMap<u64, Expected>, max: usize) {
    let now = host.time_ms();
    let mut visible: Vec<(u64, u64)> =
        model.iter().map(|(id, message)| (message.visible_ms, *id)).collect();
    visible.retain(|(visible_ms, _)| *visible_ms <= now);
    visible.sort_unstable();
    visible.truncate(max);
    let messages = receive(host, 20, max);
    assert_eq!(ids(&messages), visible.iter().map(|(_, id)| *id).collect::<Vec<_>>());
    for message in messages {
        let expected = model.get_mut(&message.id).expect("it was sent and not acknowledged");
        assert_eq!(message.body, expected.body);
        assert_eq!(message.delivery, expected.deliveries + 1);
        *expected = Expected {
            body: message.body,
            visible_ms: message.deadline_ms,
            deliveries: message.delivery,
        };
    }
}

#[test]
fn the_ack_of_a_message_that_a_restore_has_lost_removes_no_other() {
    let mut host = Host::new();
    let lost = send(&mut host, "lost");
    host.stored().clear();
    host.begin_generation();
    send(&mut host, "new");
    receive(&mut host, 10, 1);
    assert_eq!(ack(&mut host, lost, 1).map_err(|failure| failure.code), Err(failure::NO_MESSAGE));
}

#[test]
fn deliveries_and_extensions_add_no_rows() {
    let mut host = Host::new();
    let id = send(&mut host, "a");
    let rows = host.stored().len();
    for delivery in 1..100 {
        receive(&mut host, MAX_VISIBILITY_MS, 1);
        apply(&mut host, &Command::Extend { id, delivery, visibility_ms: 10 })
            .expect("it is the latest");
        host.run_for_ms(10).expect("wakes succeed");
    }
    assert_eq!(host.stored().len(), rows + 1, "the slot's timers remember their beginning");
}

#[test]
fn a_queue_emits_whenever_it_becomes_ready_and_an_empty_receive_writes_nothing() {
    for queue in [b"mail".to_vec(), vec![b'q'; 1 << 16]] {
        let mut host = Host::new();
        host.set_key(&queue[..]);
        send_later(&mut host, "delayed", 10);
        let before = host.stored().clone();
        assert_eq!(receive(&mut host, 100, 1), []);
        assert_eq!(*host.stored(), before);
        host.run_for_ms(20).expect("wakes succeed");
        assert_ne!(*host.stored(), before, "only a write wakes waiting queries");
        send(&mut host, "ready already");
        receive(&mut host, 30, 1);
        receive(&mut host, 40, 1);
        ack(&mut host, 1, 1).expect("it was received");
        host.run_for_ms(50).expect("wakes succeed");
        receive(&mut host, 40, 1);
        extend(&mut host, 2, 2, 0).expect("it is the latest");
        ack(&mut host, 2, 2).expect("it is the latest");
        host.run_for_ms(100).expect("wakes succeed");
        send(&mut host, "new");
        let events = host.take_events();
        assert!(events.iter().all(|one| one.topic == queue && one.data == br#"{"event":"ready"}"#));
        assert_eq!(Vec::from_iter(events.iter().map(|one| one.place.time_ms)), [10, 60, 70, 170]);
    }
}

#[test]
fn a_receive_that_only_moves_dead_letters_tells_watchers_of_the_rest() {
    let receive = |host: &mut Host| {
        Vec::from_iter(receive(host, 10, 1).iter().map(|message| (message.id, message.last)))
    };
    let mut host = Host::new();
    host.apply(br#"{"op": "configure", "max_deliveries": 1}"#).unwrap();
    host.apply(br#"{"op": "send", "body": "bad"}"#).unwrap();
    assert_eq!(receive(&mut host), [(1, true)]);
    host.advance_ms(10);
    host.apply(br#"{"op": "send", "body": "good"}"#).unwrap();
    host.take_events();
    host.set_fuel_limit(10_000);
    assert_eq!(receive(&mut host), []);
    assert_eq!((host.take_events().len(), status(&mut host).dead), (1, 1));
    assert_eq!(receive(&mut host), [(2, true)]);
}

#[test]
fn plain_text_is_refused_with_the_expected_format() {
    let failure = Host::new().apply(b"send hello").unwrap_err();
    assert!(failure.message.contains("JSON with an `op`"), "{failure:?}");
}
