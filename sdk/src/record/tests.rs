use super::*;
use crate::{Random, ScanRange};

/// Up to three bytes of few values, so that keys meet.
fn bytes(random: &mut Random) -> Vec<u8> {
    (0..random.below(4)).map(|_| [0, b'a', b'\n', 0xff][random.below(4) as usize]).collect()
}

fn text(random: &mut Random) -> String {
    let parts = [".", "-", " ", "%", "é", "\r\n", "end", "\u{1b}"];
    (0..random.below(4)).map(|_| parts[random.below(8) as usize]).collect()
}

fn maybe<T>(random: &mut Random, make: impl Fn(&mut Random) -> T) -> Option<T> {
    (random.below(2) == 0).then(|| make(random))
}

fn several<T>(random: &mut Random, make: impl Fn(&mut Random) -> T) -> Vec<T> {
    (0..random.below(3)).map(|_| make(random)).collect()
}

fn call(random: &mut Random) -> Call {
    Call {
        entry: Entry::ALL[random.below(4) as usize],
        slot: random.next_u64() as u32,
        slots: random.next_u64() as u32,
        index: random.next_u64(),
        time_ms: random.next_u64(),
        position: random.next_u64() as u32,
        generation: random.next_u64(),
        seed: [random.next_u64() as u8; 32],
        input: bytes(random),
        key: bytes(random),
        caller: maybe(random, text),
        config: bytes(random),
        mail: maybe(random, |it| Mail {
            origin: bytes(it),
            hops: it.next_u64() as u32,
            cause: bytes(it),
            token: bytes(it),
        }),
        turn_seed: maybe(random, |it| [it.next_u64() as u8; 32]),
    }
}

fn outcome(random: &mut Random) -> Outcome {
    Outcome {
        ending: match random.below(8) as usize {
            6 => Ending::Answer(bytes(random)),
            7 => Ending::Refusal { code: random.next_u64() as u32, message: text(random) },
            kind => Ending::Fault { kind: FaultKind::ALL[kind], message: text(random) },
        },
        writes: several(random, |it| (bytes(it), maybe(it, bytes))).into_iter().collect(),
        events: several(random, |it| (bytes(it), bytes(it))),
        messages: several(random, |it| Message {
            kind: it.below(3) as u32,
            to: text(it),
            key: bytes(it),
            payload: bytes(it),
            from: bytes(it),
            token: bytes(it),
        }),
        wake_ms: maybe(random, Random::next_u64),
        has_incomparable_writes: random.below(2) == 0,
        is_stuck: false,
    }
}

fn record(seed: u8) -> Record {
    let random = &mut Random::from_seed([seed; 32]);
    let mut known = Ranges::default();
    for (start, end) in several(random, |it| (bytes(it), maybe(it, bytes))) {
        known.add(&start, end.as_deref());
    }
    let call = call(random);
    Record {
        plugin: Plugin {
            name: text(random),
            version: text(random),
            module_hash: text(random),
            layout: random.next_u64() as u32,
        },
        method: text(random),
        fuel_limit: random.next_u64(),
        memory_bytes: random.next_u64(),
        known,
        rows: several(random, |it| (bytes(it), bytes(it))).into_iter().collect(),
        send_results: several(random, |it| it.below(6) as u32),
        outcome: outcome(random).judged(&call),
        call,
        backtrace: several(random, text),
    }
}

#[test]
fn a_record_reads_back_as_written_and_no_part_of_it_is_a_record() {
    for seed in 1..=100 {
        let record = record(seed);
        let text = record.to_string();
        let from_windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        for saved in [&text, &from_windows] {
            assert_eq!(Record::parse(saved.as_bytes()).as_ref(), Ok(&record), "seed {seed}");
        }
        for len in 0..text.len() - 1 {
            assert!(Record::parse(&text.as_bytes()[..len]).is_err(), "seed {seed}, {len} bytes");
        }
        let shown = format!("{} {}", record.call.describe(), record.outcome);
        assert!(!shown.contains(char::is_control), "seed {seed}: {shown:?}");
    }
}

#[test]
fn a_transcript_reads_back_without_its_unfinished_call() {
    let random = &mut Random::from_seed([1; 32]);
    let mut steps = vec![Step::Fuel(7), Step::Row { slot: 1, key: Vec::new(), value: None }];
    steps.extend((0..50).map(|_| Step::Run(Box::new((call(random), outcome(random))))));
    let machine = "a::B<C, D>".to_owned();
    let text = Transcript::head(&machine) + &String::from_iter(steps.iter().map(Step::to_string));
    steps.pop();
    let unfinished = text.strip_suffix("done\n").unwrap();
    assert_eq!(Transcript::parse(unfinished.as_bytes()), Ok(Transcript { machine, steps }));
}

#[test]
fn a_bad_file_is_told_with_its_line() {
    let good = Record::default().to_string();
    for (text, told) in [
        (String::new(), "line 1: the file is empty"),
        ("{}".to_owned(), "line 1: this is no record"),
        (good.replace("record 1", "record 2"), "line 1: the record has format 2"),
        (good.replace("limits 0", "limits x"), "line 4: the fields of `limits` are damaged"),
        (good.replace("ok .", "ok 6"), "line 6: the fields of `ok` are damaged"),
        (good.replace("ok .", "ok . ."), "line 6: the fields of `ok` are damaged"),
        (good.replace("done", "<<<<"), "line 7: expected `done`"),
        (good.replace("end\n", ""), "line 7: the record is cut off"),
        (good.repeat(2), "line 9: text follows"),
    ] {
        let error = Record::parse(text.as_bytes()).unwrap_err().to_string();
        assert!(error.starts_with(told), "{error}");
    }
    assert!(Record::parse(b"\xff\xfer\0").unwrap_err().problem.contains("UTF-8"));
}

#[test]
fn ranges_hold_exactly_the_keys_that_were_added() {
    for seed in 1..=100 {
        let random = &mut Random::from_seed([seed; 32]);
        let (mut ranges, mut added) = (Ranges::default(), Vec::new());
        for _ in 0..6 {
            let (start, end) = (bytes(random), (random.below(8) > 0).then(|| bytes(random)));
            ranges.add(&start, end.as_deref());
            added.push((start, end));
            for key in (0..30).map(|_| bytes(random)) {
                let is_added = added
                    .iter()
                    .any(|(start, end)| *start <= key && end.as_ref().is_none_or(|end| key < *end));
                assert_eq!(ranges.contains(&key), is_added, "seed {seed}, {key:?} in {added:?}");
            }
            let mut neighbours = ranges.iter().zip(ranges.iter().skip(1));
            assert!(neighbours.all(|(one, next)| one.1.is_some_and(|end| end < next.0)), "{seed}");
        }
    }
}

#[test]
fn a_scan_may_go_as_far_as_the_keys_are_known() {
    let mut known = Ranges::default();
    known.add(b"a", Some(b"c"));
    known.add(b"x", None);
    let may = |reverse: bool, next: Option<&[u8]>| {
        known.check_scan(&ScanRange { start: b"a", end: None, reverse }, next).is_ok()
    };
    assert!(may(false, Some(b"b")) && !may(false, Some(b"c")) && !may(false, Some(b"x")));
    assert!(may(true, Some(b"x")) && !may(true, Some(b"b")));
    assert!(!may(false, None) && !may(true, None));
}

fn changed(change: impl Fn(&mut Outcome)) -> Outcome {
    let mut outcome = Outcome::default();
    change(&mut outcome);
    outcome
}

fn panicked(message: &str) -> Outcome {
    changed(|it| it.ending = Ending::Fault { kind: FaultKind::Panic, message: message.into() })
}

#[test]
fn each_part_alone_is_a_difference_and_is_accounted_for() {
    let refusal = |code| changed(|it| it.ending = Ending::Refusal { code, message: "no".into() });
    for (other, part, words) in [
        (changed(|it| it.ending = Ending::Answer("{\"a\":1}".into())), "answers", "{\"a\":1}"),
        (refusal(4), "answers", "fails (code 4): no"),
        (changed(|it| it.writes = [(b"k\n".to_vec(), None)].into()), "writes", r#"row "k\n""#),
        (changed(|it| it.wake_ms = Some(5)), "writes", "5 ms"),
        (changed(|it| it.events.push(Default::default())), "events", "event 1"),
        (changed(|it| it.messages.push(Message::default())), "messages", "message 1"),
        (panicked("oh"), "faults", "fails (panic): oh"),
        (refusal(1_000_500), "faults", "code 1000500"),
    ] {
        let plain = Outcome::default();
        assert_eq!(plain.differences(&other).names(), [part]);
        let account = plain.account(&other, ["old", "new"]).join("\n");
        assert!(account.contains(words), "{account}");
        assert!(!other.passes(&plain));
        assert_eq!(plain.passes(&other), part == "faults");
    }
}

#[test]
fn a_refused_timer_and_a_held_run_are_faults_but_the_same_endings_of_other_calls_are_not() {
    let held = || Ending::Answer("$turn fits step is gone".into());
    let refusal = |code| Ending::Refusal { code, message: "no".into() };
    for (entry, input, ending, is_fault) in [
        (Entry::Query, "$turn n12345678", held(), true),
        (Entry::Query, "get k", held(), false),
        (Entry::Apply, "$turn n12345678", held(), false),
        (Entry::Wake, "", refusal(1_000_409), true),
        (Entry::Wake, "", refusal(1_000_429), false),
        (Entry::Apply, "", refusal(1_000_409), false),
    ] {
        let call = Call { entry, input: input.into(), ..Call::default() };
        let outcome = Outcome { ending, ..Outcome::default() };
        let file = Record { call, outcome, ..Record::default() }.to_string();
        let recorded = Record::parse(file.as_bytes()).unwrap().outcome;
        assert_eq!(recorded.passes(&recorded), !is_fault, "{file}");
        assert_eq!(Outcome::default().passes(&recorded), is_fault, "{file}");
    }
}

#[test]
fn a_moved_panic_and_migrated_writes_are_no_differences() {
    assert!(panicked("line 1").differences(&panicked("line 2")).is_empty());
    assert!(!panicked("line 1").passes(&panicked("line 1")));
    let migrated = changed(|it| (it.wake_ms, it.has_incomparable_writes) = (Some(1), true));
    assert!(migrated.differences(&Outcome::default()).is_empty());
}

#[test]
fn the_account_of_long_values_shows_where_they_differ() {
    let long =
        |last: &str| changed(|it| it.ending = Ending::Answer(("é".repeat(999) + last).into()));
    let account = long("old").account(&long("new"), ["a", "b"]);
    assert!(account[1].ends_with("éold\"") && account[2].ends_with("énew\""), "{account:?}");
    assert!(account[1].len() < 300, "{account:?}");
}

/// A step of the source with the hash `code`.
fn step(hash: u32, code: u32) -> String {
    format!(r#"{{"base":7,"steps":[{{"method":"m","hash":{hash},"code":{code},"started_ms":1}}]}}"#)
}

fn decided(amount: u32, code: u32) -> Outcome {
    let mut answer = b"$turn d\0".to_vec();
    for part in [step(amount, code), "k".into(), format!("m [{amount}]"), String::new()] {
        answer.extend((part.len() as u32).to_le_bytes());
        answer.extend(part.into_bytes());
    }
    Outcome { ending: Ending::Answer(answer), ..Outcome::default() }
}

#[test]
fn a_code_in_a_runs_result_is_compared() {
    let step = r#"{"method":"m","hash":7,"code":500,"started_ms":1}"#;
    let journal = |code: &str| {
        let text = r#""a\\\"],\"code\":1,\\""#;
        format!(
            r#"{{"steps":[{{"target":{text},{code}"end":[1,{step}]}}],"result":{{"steps":[{step}]}}}}"#
        )
    };
    let compared =
        |row: &str| workflows::compared_row(b"raftkv:workflows", row.as_bytes()).into_owned();
    assert_eq!(compared(&journal(r#""code":5,"#)), journal("").into_bytes());
    for other in ["", "{}", r#"{"steps":[]}"#, r#"{"steps":[{"code":1]}"#, r#"{"a\}"#] {
        assert_eq!(compared(other), other.as_bytes());
    }
}

#[test]
fn only_the_page_of_a_step_loses_its_code() {
    for (kind, expected) in [(b's', r#"{"hash":7}"#), (b'd', r#"{"hash":7,"code":5}"#)] {
        let key = [&b"\x0c\0\x01"[..], &[0; 16], &[kind], &[0; 4]].concat();
        assert_eq!(*workflows::compared_row(&key, br#"{"hash":7,"code":5}"#), *expected.as_bytes());
    }
}

#[test]
fn the_hash_of_the_source_is_no_difference_but_a_steps_argument_is() {
    assert!(decided(1, 5).differences(&decided(1, 777)).is_empty());
    assert_eq!(decided(1, 5).differences(&decided(2, 777)).names(), ["answers"]);
    let account = decided(1, 5).account(&decided(2, 777), ["a", "b"]);
    assert!(
        account[2].starts_with(r#"  b  sends "m [2]" to "k"; decides {"steps""#),
        "{account:?}"
    );
    for (key, is_of_run) in [("\x06k raftkv:workflows run", true), ("\x08k", false)] {
        let wrote = |hash, code| {
            changed(|it| {
                it.writes = [(key.as_bytes().to_vec(), Some(step(hash, code).into_bytes()))].into()
            })
        };
        assert_eq!(wrote(1, 5).differences(&wrote(1, 777)).is_empty(), is_of_run, "{key:?}");
        assert_eq!(wrote(1, 5).differences(&wrote(2, 5)).names(), ["writes"], "{key:?}");
    }
}

#[test]
fn a_run_that_both_versions_hold_is_no_difference_and_names_its_places() {
    let input = b"$turn n12345678\x0b\0\x01k\0\x01run\0\x01".to_vec();
    let call = Call { entry: Entry::Query, input, ..Call::default() };
    assert_eq!(call.describe(), r#"a turn of the workflow run "run" for the key "k""#);
    let held = |line: u32| {
        let answer = format!("$turn fat a.ts:2 (from b.ts:{line}, c.ts:4): Error: no");
        Outcome { ending: Ending::Answer(answer.into()), ..Outcome::default() }.judged(&call)
    };
    assert!(held(38).differences(&held(39)).is_empty());
    assert_eq!(decided(1, 5).differences(&held(39)).names(), ["faults"]);
    assert_eq!(held(38).held_at(), ["at a.ts:2", "at b.ts:38", "at c.ts:4"]);
    assert!(held(38).to_string().starts_with("holds its run: at a.ts:2"));
}
