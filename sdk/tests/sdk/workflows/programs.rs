//! Drawn programs, whose inputs arrive at drawn moments: also between a turn and the storing of its decision.

mod shard;

use std::cell::RefCell;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use raft_kv_sdk::object::workflow::{StepError, Winner, Workflow, all, race};
use raft_kv_sdk::{Failure, Random, prelude::*};
use serde_json::{Value, json};

use self::shard::{Letter, Shard};

#[stored]
#[derive(Clone)]
pub enum Op {
    Call(u32),
    Fail,
    Sleep,
    Signal,
    Timed,
    /// A signal against a sleep.
    Race,
    Each(Vec<Op>),
    All(Vec<Op>),
    Catch(Box<Op>),
    Finally(Box<Op>, u32),
    Child(u32, Box<Op>),
}

#[object(workflows = 2)]
pub struct Player {
    effects: Vec<String>,
}

#[methods]
impl Player {
    pub fn begin(&mut self, cx: &Cx, op: Op) {
        cx.start("run").play(op, false);
    }

    pub fn give(&mut self, cx: &Cx, value: u32) -> bool {
        cx.signal("run", "value", value)
    }

    pub fn stop(&mut self, cx: &Cx) -> bool {
        cx.cancel("run")
    }

    pub fn effects(&self) -> Vec<String> {
        self.effects.clone()
    }

    #[message]
    fn note(&mut self, effect: String) -> Result {
        ensure!(effect != "fail", Conflict, "it fails");
        self.effects.push(effect);
        Ok(())
    }

    /// Gives what it has seen, in order.
    #[workflow]
    async fn play(wf: Workflow, op: Op, is_child: bool) -> Vec<String> {
        let seen = RefCell::new(Vec::new());
        let ending = Self::interpret(wf, &op, &seen, is_child).await;
        seen.borrow_mut().push(format!("{ending:?} {} {}", wf.now(), wf.uuid()));
        seen.take()
    }

    async fn interpret(
        wf: Workflow,
        op: &Op,
        seen: &RefCell<Vec<String>>,
        is_child: bool,
    ) -> Result<(), StepError> {
        let inner = |op| Box::pin(Self::interpret(wf, op, seen, is_child));
        let note = |effect| wf.to::<Self>("p").note(effect);
        let value = match op {
            Op::Call(number) => return note(format!("call {number}")).await,
            Op::Fail => return note("fail".to_owned()).await,
            Op::Signal if !is_child => Some(wf.signal::<u32>("value").await?),
            Op::Sleep | Op::Signal => return wf.sleep(seconds(3)).await,
            Op::Timed => wf.signal_within("value", seconds(2)).await?,
            Op::Race => match race(wf.signal("value"), wf.sleep(seconds(1))).await {
                Winner::First(value) => Some(value?),
                Winner::Second(slept) => slept.map(|()| None)?,
            },
            Op::Each(ops) => {
                for op in ops {
                    inner(op).await?;
                }
                None
            }
            Op::All(ops) => return all(ops.iter().map(inner)).await.into_iter().collect(),
            Op::Catch(op) => match inner(op).await {
                Err(StepError::Refused(_)) => None,
                other => return other,
            },
            Op::Finally(op, number) => {
                seen.borrow_mut().push(format!("entered {number}"));
                let result = inner(op).await;
                wf.shield(async || note(format!("left {number}")).await).await?;
                return result;
            }
            Op::Child(number, op) => {
                let of_child = wf.child::<Self>("p", number).play((**op).clone(), true).await?;
                seen.borrow_mut().extend(of_child);
                None
            }
        };
        seen.borrow_mut().extend(value.map(|value| format!("value {value}")));
        Ok(())
    }
}

fn draw(random: &mut Random, depth: u32, count: &mut u32) -> Op {
    *count += 1;
    let (number, kind, width) =
        (*count, random.below(if depth == 0 { 7 } else { 16 }), 1 + random.below(6));
    let mut next = || draw(random, depth - 1, count);
    match kind {
        0 | 1 => Op::Call(number),
        2 => Op::Sleep,
        3 => Op::Signal,
        4 => Op::Timed,
        5 => Op::Race,
        6 => Op::Catch(Box::new(Op::Fail)),
        7..=9 => Op::Each((0..width).map(|_| next()).collect()),
        10..=12 => Op::All((0..width).map(|_| next()).collect()),
        13 => Op::Finally(Box::new(next()), number),
        14 => Op::Catch(Box::new(Op::Each(vec![next(), Op::Fail, Op::Call(0)]))),
        _ => Op::Child(number, Box::new(next())),
    }
}

/// The run, its effects, the number of accepted signals, and whether a cancellation was accepted.
fn play(seed: u8, is_cached: bool) -> (Value, Vec<String>, u32, bool) {
    static NONCES: AtomicU64 = AtomicU64::new(1);
    let mut random = Random::from_seed([seed; 32]);
    let op = Op::Each((0..3).map(|place| draw(&mut random, 3, &mut (1000 * place))).collect());
    let mut shard = Shard::new([200_000, 500_000, 100_000_000][usize::from(seed % 3)]);
    shard.call(&format!("begin {}", json!({ "op": op })));
    let mut answered: Vec<(Letter, Result<Vec<u8>, Failure>)> = Vec::new();
    let (mut signals, mut is_stopped) = (0, false);
    let shown = |shard: &mut Shard| {
        serde_json::from_slice::<Value>(&shard.inspect(br#"$run {"key":"p","name":"run"}"#))
            .unwrap()
    };
    for _ in 0..100_000 {
        let before = shard.sent.len();
        match random.below(40) {
            0..=16 if !shard.sent.is_empty() => {
                // Messages to one key keep their order.
                let place = random.below(shard.sent.len() as u64) as usize;
                let letter = shard.sent.remove(if shard.sent[place].is_turn() { place } else { 0 });
                if !letter.is_turn() {
                    let result = shard.handle(&letter);
                    answered.extend((!letter.token.is_empty()).then_some((letter, result)));
                    continue;
                }
                let mut turn = || shard.turn(&letter, b'n', NONCES.fetch_add(1, Relaxed));
                // Another thread has no suspended function.
                let decision = match is_cached {
                    true => turn(),
                    false => std::thread::scope(|scope| scope.spawn(turn).join().unwrap()),
                };
                // The leader changes, and the next one takes the turn again, or both decisions arrive.
                let fate = random.below(12);
                shard.sent.extend((fate < 2).then(|| letter.clone()));
                answered
                    .extend(decision.filter(|_| fate > 0).map(|decision| (letter, Ok(decision))));
            }
            17..=35 if !answered.is_empty() => {
                let (letter, result) =
                    answered.remove(random.below(answered.len() as u64) as usize);
                shard.call_back(&letter, result);
                let is_work = |letter: &Letter| {
                    letter.payload.starts_with(br#"note {"effect":"call"#)
                        && letter.token.ends_with(b"/run")
                };
                let is_shielded = serde_json::to_string(&op).unwrap().contains("Finally");
                let has_worked = shard.sent[before..].iter().any(is_work);
                assert!(
                    !has_worked || !is_stopped || is_shielded || has_struck(&shown(&mut shard)),
                    "seed {seed}"
                );
            }
            36 => {
                signals +=
                    u32::from(shard.call(&format!(r#"give {{"value":{signals}}}"#)) == "true")
            }
            37 if seed % 2 == 1 && random.below(8) == 0 => {
                is_stopped |= shard.call("stop {}") == "true"
            }
            38 if shown(&mut shard)["status"] == "running" => shard.wake(),
            39 if shown(&mut shard)["status"] != "running" => {
                let effects = serde_json::from_str(&shard.call("effects {}")).unwrap();
                return (shown(&mut shard), effects, signals, is_stopped);
            }
            _ => {}
        }
    }
    panic!("seed {seed} does not end: {}", shown(&mut shard));
}

fn has_struck(run: &Value) -> bool {
    run["steps"].as_array().unwrap().iter().any(|step| step["status"] == "cancelled")
}

#[test]
fn a_drawn_program_ends_alike_with_and_without_its_instance() {
    let (mut spilled, mut stopped) = (0, 0);
    for seed in 0..120 {
        let outcome = play(seed, true);
        let [cached, replayed] = [&outcome, &play(seed, false)].map(|it| format!("{it:#?}"));
        let difference = cached.lines().zip(replayed.lines()).find(|(one, other)| one != other);
        assert_eq!(difference, None, "seed {seed}");
        let (run, effects, signals, is_stopped) = outcome;
        let seen: Vec<String> = serde_json::from_value(run["result"].clone()).unwrap();
        let with = |lines: &[String], start| {
            let mut numbers = Vec::from_iter(
                lines.iter().filter_map(|it| it.strip_prefix(start)?.parse::<u32>().ok()),
            );
            numbers.sort_unstable();
            numbers
        };
        let (calls, values) = (with(&effects, "call "), with(&seen, "value "));
        assert!(calls.is_sorted_by(|one, next| one < next) && !calls.contains(&0), "seed {seed}");
        assert!(
            values.iter().copied().eq(0..values.len() as u32) && values.len() as u32 <= signals
        );
        assert_eq!(with(&seen, "entered "), with(&effects, "left "), "seed {seed}");
        assert!(is_stopped || seen.last().unwrap().starts_with("Ok"), "seed {seed}");
        spilled += u32::from(run["steps"].as_array().unwrap().len() > 32);
        stopped += u32::from(seen.last().unwrap().starts_with("Err(Cancelled)"));
    }
    assert!(spilled >= 10 && stopped >= 10, "{spilled} {stopped}");
}

#[test]
fn a_signal_or_a_cancellation_overtakes_a_decision_that_is_under_way() {
    for (op, input, expected) in [
        (Op::Timed, r#"give {"value":5}"#, "value 5"),
        (Op::Each(vec![Op::Sleep, Op::Call(1)]), "stop {}", "Err(Cancelled)"),
    ] {
        let mut shard = Shard::new(100_000_000);
        let turn = |shard: &mut Shard, nonce, meanwhile: Option<&str>| {
            let letter = shard.sent.pop().filter(Letter::is_turn).unwrap();
            let decision = shard.turn(&letter, b'n', nonce).unwrap();
            meanwhile.inspect(|input| assert_eq!(shard.call(input), "true"));
            shard.call_back(&letter, Ok(decision));
        };
        shard.call(&format!("begin {}", json!({ "op": op })));
        turn(&mut shard, 1, None);
        while shard.sent.is_empty() {
            shard.wake();
        }
        turn(&mut shard, 2, Some(input));
        turn(&mut shard, 3, None);
        let run = String::from_utf8(shard.inspect(br#"$run {"key":"p","name":"run"}"#)).unwrap();
        assert!(
            run.contains(&format!(r#""result":["{expected}"#)) && shard.sent.is_empty(),
            "{run}"
        );
    }
}

#[test]
fn a_run_asks_again_only_once_its_letter_has_waited_for_ten_minutes() {
    let mut shard = Shard::new(100_000_000);
    shard.call(&format!("begin {}", json!({ "op": Op::Sleep })));
    while shard.sent.len() == 1 {
        shard.wake();
    }
    assert!((600_000..1_200_000).contains(&shard.time_ms), "{}", shard.time_ms);
}
