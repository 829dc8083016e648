//! Checks a history of appends to lists for strict serializability.
//!
//! Each transaction appends its own id, so the final lists give the order of all writes to a key, and
//! the length of a list places its reader among them. These orders and real time must have no cycle.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

/// By key.
pub type Lists = BTreeMap<u32, Vec<u32>>;

#[derive(Clone, Debug)]
pub struct Access {
    pub key: u32,
    pub appends: bool,
    /// After the append.
    pub list: Vec<u32>,
}

/// A transaction, a plain call or a backup that succeeded.
#[derive(Clone, Debug)]
pub struct Committed {
    pub id: u32,
    pub time: Range<Duration>,
    pub accesses: Vec<Access>,
}

/// Checks all that succeeded against the lists at the end.
pub fn check(history: &[Committed], last: &Lists) -> Result<(), String> {
    let writers = writers(history, last)?;
    let mut before = vec![BTreeSet::new(); history.len()];
    for (place, one) in history.iter().enumerate() {
        let mut lengths = BTreeMap::new();
        for Access { key, appends, list } in &one.accesses {
            let found = list.len() - usize::from(*appends);
            let earlier = lengths.insert(key, list.len());
            let previous = writers.get(&(*key, found)).copied();
            if earlier.map_or(previous == Some(place), |left| left != found) {
                return Err(format!("the calls on key {key} are out of order: {one:?}"));
            }
            before[place].extend(previous.filter(|writer| *writer != place));
            if let Some(next) = writers.get(&(*key, list.len() + 1)).filter(|next| **next != place)
            {
                before[*next].insert(place);
            }
        }
    }
    serialize(history, before)
}

/// For a key and a length, the place in the history of the append that made the list so long.
fn writers(history: &[Committed], last: &Lists) -> Result<BTreeMap<(u32, usize), usize>, String> {
    let mut writers = BTreeMap::new();
    for (place, one) in history.iter().enumerate() {
        for Access { key, appends, list } in &one.accesses {
            let is_appended = !appends || list.last() == Some(&one.id);
            if !is_appended || !last[key].starts_with(list) {
                return Err(format!(
                    "key {key} ends as {:?}, which lost a part of {one:?}",
                    last[key]
                ));
            }
            if *appends {
                writers.insert((*key, list.len()), place);
            }
        }
    }
    for (key, list) in last {
        if let Some(at) = (0..list.len()).find(|at| !writers.contains_key(&(*key, at + 1))) {
            return Err(format!("key {key} has a repeated or aborted {}: {list:?}", list[at]));
        }
    }
    Ok(writers)
}

/// Sorts topologically. A transaction may be next if all `before` it are done, and none that is left
/// ended before it began.
fn serialize(history: &[Committed], mut before: Vec<BTreeSet<usize>>) -> Result<(), String> {
    let mut after = vec![Vec::new(); history.len()];
    let (mut ready, mut left) = (BTreeSet::new(), BTreeSet::new());
    for (place, one) in history.iter().enumerate() {
        before[place].iter().for_each(|earlier| after[*earlier].push(place));
        ready.extend(before[place].is_empty().then_some((one.time.start, place)));
        left.insert((one.time.end, place));
    }
    while let Some(&(first_end, stuck)) = left.first() {
        let Some((_, place)) = ready.pop_first().filter(|(start, _)| *start <= first_end) else {
            let chain = std::iter::successors(Some(stuck), |place| before[*place].first().copied());
            let chain: Vec<_> =
                chain.take(8).map(|place| format!("{:?}", history[place])).collect();
            return Err(format!("no serial order: {}", chain.join("\nmust follow ")));
        };
        left.remove(&(history[place].time.end, place));
        for &later in &after[place] {
            before[later].remove(&place);
            ready.extend(before[later].is_empty().then_some((history[later].time.start, later)));
        }
    }
    Ok(())
}

/// `1 0 9 a+1 b=` is transaction 1, from time 0 to 9. It appends to `a`, which is then `[1]`, and finds
/// `b` empty.
fn check_text(history: &str, last: [&str; 2]) -> Result<(), String> {
    let list = |digits: &str| Vec::from_iter(digits.chars().map(|id| id.to_digit(10).unwrap()));
    let history = history.split(", ").map(|text| {
        let words: Vec<_> = text.split(' ').collect();
        let time = |at: usize| Duration::from_secs(words[at].parse().unwrap());
        let accesses = words[3..].iter().map(|word| Access {
            key: word.starts_with('b').into(),
            appends: word.contains('+'),
            list: list(&word[2..]),
        });
        Committed { id: list(words[0])[0], time: time(1)..time(2), accesses: accesses.collect() }
    });
    check(&Vec::from_iter(history), &(0..).zip(last.map(list)).collect())
}

#[test]
fn overlapping_transactions_may_take_any_one_order() {
    let history = "1 0 8 a+21 b=2 b+21 b+211, 2 3 4 a+2 b+2, 3 1 9 a= b=, 4 5 6 a=2, 5 9 9 b=211";
    assert_eq!(check_text(history, ["21", "211"]), Ok(()));
}

#[test]
fn each_anomaly_is_refused() {
    for (name, history, last, complaint) in [
        ("torn write", "1 0 9 a+1 b+1", ["1", ""], "lost"),
        ("lost update", "1 0 9 a+1, 2 0 9 a+2", ["2", ""], "lost"),
        ("aborted read", "1 0 9 a=2", ["", ""], "lost"),
        ("doubled", "1 0 9 a+1 b+1", ["11", "1"], "repeated"),
        ("torn abort", "1 0 9 a+1", ["1", "2"], "aborted"),
        ("own write unseen", "1 0 9 a+1 a=", ["1", ""], "out of order"),
        ("own write foreseen", "1 0 9 a=1 a+1", ["1", ""], "out of order"),
        ("torn read", "1 0 9 a+1 b+1, 2 0 9 a=1 b=", ["1", "1"], "no serial order"),
        ("torn plain reads", "1 0 9 a+1 b+1, 2 1 2 a=1, 3 3 4 b=", ["1", "1"], "no serial order"),
        ("stale read", "1 0 1 a+1, 2 2 3 a=", ["1", ""], "no serial order"),
        ("crossed writes", "1 0 9 a+1 b+21, 2 0 9 a+12 b+2", ["12", "21"], "no serial order"),
        ("write skew", "1 0 9 a= b+1, 2 0 9 b= a+2", ["2", "1"], "no serial order"),
        ("causal reverse", "1 1 2 a+1, 2 3 4 b+2, 3 0 9 a= b=2", ["1", "2"], "no serial order"),
    ] {
        let found = check_text(history, last).expect_err(name);
        assert!(found.contains(complaint), "{name}: {found}");
    }
}
