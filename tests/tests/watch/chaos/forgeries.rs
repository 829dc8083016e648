//! Tests the checker: it has to reject a real record that was changed in one place.

use raft_kv_client::EventKind;

use super::{Event, checker::Checker, slot_of, watchers::Record};

pub fn assert_all_are_noticed(checker: &Checker, records: &[Record]) {
    let complete = records.iter().filter(|record| record.compacted.is_none());
    let real = complete.max_by_key(|record| record.events().count()).unwrap();
    let events: Vec<Event> = real.events().cloned().collect();
    let accepts = |responses, compacted| {
        checker.check(&Record { responses, compacted, ..real.clone() }).is_ok()
    };
    let rejects = |what: &str, at: usize, forge: &dyn Fn(&mut Vec<Event>)| {
        let mut forged = events.clone();
        forge(&mut forged);
        assert!(!accepts(vec![forged], None), "unnoticed: {:?} was {what}", events[at]);
    };
    assert!(accepts(vec![events.clone()], None));

    for kind in [EventKind::Put, EventKind::Delete, EventKind::Expire] {
        let at = events.iter().rposition(|event| event.kind == kind).unwrap();
        let before = events[..at].iter().rposition(|event| event.key == events[at].key).unwrap();
        rejects("dropped", at, &|all| drop(all.remove(at)));
        rejects("dropped", before, &|all| drop(all.remove(before)));
        rejects("repeated", at, &|all| all.insert(at, events[at].clone()));
        rejects("reordered", at, &|all| all.swap(before, at));
        rejects("given another value", at, &|all| all[at].value.push('0'));
    }

    let command = |event: &Event| (slot_of(&event.key), event.version);
    let at = events.windows(2).position(|pair| command(&pair[0]) == command(&pair[1])).unwrap();
    let divided = vec![events[..=at].to_vec(), events[at + 1..].to_vec()];
    assert!(!accepts(divided, None), "unnoticed: a command was divided");
    // No fault follows the last writes.
    let now = std::time::Instant::now();
    assert!(!accepts(vec![events.clone()], Some(now)), "unnoticed: `compacted` had no cause");
}
