//! Orders of messages among other commands.

use prost::Message;
use raft_kv_golden::check_stored;
use raft_kv_topology::{
    KeyspaceId,
    mail::{
        Channel, Deliver, FirstAttempt, Letter, Mend, MendAction, NoteAttempt, Order, Outcome,
        Receipt, Settle, first_attempt_key, letter_key,
    },
    rows::push_row,
    slot_of,
};

use super::{keys::switched_to, *};

const POSTMAN: &str = include_str!("../../../../../tests/fixtures/postman.wat");

pub(super) fn client(key: &'static str, payload: &'static str) -> Command {
    let slot = slot_of(key.as_bytes(), 10).0;
    Command { slot, key: Some(key.into()), payload: payload.into(), ..Command::default() }
}

fn at(key: &str, order: Order) -> Command {
    order.into_command(KeyspaceId::DEFAULT, slot_of(key.as_bytes(), 10), false)
}

/// A machine in which the key `a` has sent these messages, and their letters.
pub(super) fn after_sending(commands: &[&'static str]) -> (Fixture, Vec<Letter>) {
    let (fixture, slot) = (switched_to(POSTMAN), slot_of(b"a", 10));
    fixture.apply(vec![entry(7, 2, commands.iter().map(|it| client("a", it)).collect())]);
    let reader = fixture.machine.reader(GROUP, Freshness::Latest).unwrap();
    let (id, channel) = reader.channels(slot).unwrap().remove(0);
    let (letters, _) = reader.letters((slot, &id), &channel.window(), (100, 1 << 20)).unwrap();
    (fixture, letters)
}

fn text(fixture: &Fixture, key: &'static str) -> QueryReply {
    let slot = slot_of(key.as_bytes(), 10);
    let queries = [Query { slot, request: "?".into(), key: Some(key.into()), caller: None }];
    let reader = fixture.machine.reader(GROUP, Freshness::Latest).unwrap();
    reader.query(&queries, false).unwrap().replies.remove(0)
}

#[test]
fn letters_from_before_and_after_a_restore_are_read_apart() {
    let ((fixture, mut sent), slot) = (after_sending(&[">00+1"; 3]), slot_of(b"a", 10));
    let (id, mut writes) = (sent[0].channel().to_vec(), WriteSet::new());
    sent[2].stream = vec![7; 16].into();
    writes.put_mail_row(slot, &letter_key(&id, sent[2].number), &sent[2].encode_to_vec());
    fixture.machine.storage().write(writes).unwrap();
    let reader = fixture.machine.reader(GROUP, Freshness::Latest).unwrap();
    let read = |first| {
        reader.letters((slot, &id), &Channel::found(first, 3).window(), (100, 1 << 20)).unwrap()
    };
    assert_eq!(read(1), (sent[..2].to_vec(), 3));
    assert_eq!(read(3), (sent[2..].to_vec(), 4));
}

#[test]
fn the_first_attempt_of_a_call_is_noted_once_and_ends_with_its_letter() {
    let ((fixture, sent), slot) = (after_sending(&[">00+1"]), slot_of(b"a", 10));
    let (mut call, mut writes) = (sent[0].clone(), WriteSet::new());
    (call.to.scope, call.to.name) = (2, "api".into());
    writes.put_mail_row(slot, &letter_key(&call.channel(), call.number), &call.encode_to_vec());
    fixture.machine.storage().write(writes).unwrap();
    let note = |time_ms| Order::NoteAttempt(NoteAttempt::of(&call, 1, time_ms));
    let end = Order::Mend(Mend::of(&call, MendAction::DropWaiting));
    let sent_ms = Some(call.sent_ms);
    // The earliest time in the generation of the orders, and in a later one.
    let steps = [
        (note(None), [None, sent_ms]),
        (note(Some(500)), [Some(500); 2]),
        (note(None), [Some(500); 2]),
        (note(Some(900)), [Some(500); 2]),
        (end, [sent_ms; 2]),
        (note(None), [sent_ms; 2]),
    ];
    for (index, (order, expected)) in (8..).zip(steps) {
        fixture.apply(vec![entry(index, 3, vec![at("a", order)])]);
        let reader = fixture.machine.reader(GROUP, Freshness::Latest).unwrap();
        let row = reader.mail_row(slot, &first_attempt_key(call.number)).unwrap();
        let earliest = [1, 2].map(|generation| FirstAttempt::earliest_ms(row, &call, generation));
        assert_eq!(earliest, expected, "entry {index}");
    }
}

#[test]
fn orders_give_the_same_stored_bytes_and_hash_however_entries_are_batched() {
    let sent = [">01+1", ">00!", "x00+lost", ">01!", ">00?"];
    let [(together, letters), (apart, _)] = [(); 2].map(|()| after_sending(&sent));
    let deliver = Order::Deliver(Deliver::of(&letters, "").unwrap());
    let refused = Outcome::refused(7, "no");
    let expected = vec![Outcome::done("1"), refused.clone(), refused];
    let settle = at("a", Order::Settle(Settle::of(&letters, expected.clone()).unwrap()));
    let retry = at("a", Order::Mend(Mend::of(&letters[1], MendAction::Retry)));
    let dropping = at("a", Order::Mend(Mend::of(&letters[3], MendAction::DropWaiting)));
    let elsewhere = deliver.clone().into_command(KeyspaceId(9), slot_of(b"t", 10), false);
    let (deliver, once) = (
        at("t", deliver),
        Command { session: 1, sequence: 1, not_after_ms: 99, ..client("t", "+c") },
    );
    let commands = [
        vec![elsewhere, client("t", "+b")],
        vec![deliver.clone(), once.clone()],
        vec![once, deliver.clone(), settle.clone()],
        vec![client("t", "+d")],
        vec![settle.clone(), retry.clone(), retry.clone(), dropping],
    ];
    let entries = Vec::from_iter((8..).zip(commands).map(|(index, all)| entry(index, 3, all)));
    let outcomes = Vec::from_iter(entries.iter().flat_map(|one| apart.apply(vec![one.clone()])));
    assert_eq!(together.apply(entries), outcomes);
    assert_eq!(together.state(), apart.state());
    assert_eq!(outcomes[0], CommandOutcome::Rejected(Rejection::SlotNotOwned));
    for outcome in [&outcomes[2], &outcomes[5]] {
        let CommandOutcome::Applied(receipt) = outcome else { panic!("{outcome:?}") };
        let receipt = Receipt::decode(&receipt[..]).unwrap();
        assert_eq!((&receipt.outcomes, receipt.hold.is_some()), (&expected, true));
    }
    let texts = ["bc1d", "012no"].map(|text| QueryReply::Done(Ok(text.into())));
    assert_eq!(["t", "a"].map(|key| text(&together, key)), texts);

    let (reader, mut rows) = (apart.machine.reader(GROUP, Freshness::Latest).unwrap(), Vec::new());
    let head = reader.mail_head(slot_of(b"a", 10)).unwrap();
    assert_eq!((head.last, head.waiting(), head.dead), (5, 1, 1));
    let mut push = |key: &[u8], value: &[u8]| {
        push_row(&mut rows, key, value);
        std::ops::ControlFlow::Continue(())
    };
    (0..10).for_each(|slot| reader.scan_mail(Slot(slot), &[], None, &mut push).unwrap());
    let samples = [
        ("rows", rows),
        ("deliver", deliver.encode_to_vec()),
        ("settle", settle.encode_to_vec()),
        ("mend", retry.encode_to_vec()),
        ("state hash", apart.state().state_hash.to_le_bytes().to_vec()),
    ];
    check_stored("messages", &samples.into());
}
