//! Drawn programs, whose inputs arrive at drawn moments: also between a turn and the storing of its decision.

mod game;
mod keys;
mod shard;

use std::cell::RefCell;

use raft_kv_sdk::object::workflow::{Status, StepError, Winner, Workflow, all, race};
use raft_kv_sdk::{Random, prelude::*};
use serde_json::{Value, json};

use self::game::{Outcome, play};
use self::shard::{Letter, Shard};

#[stored]
#[derive(Clone)]
pub enum Op {
    Call(u32),
    Request(u32),
    Fail,
    Sleep,
    Signal,
    Timed,
    /// A signal against a sleep.
    Race,
    Each(Vec<Op>),
    All(Vec<Op>),
    /// The same, but it ignores their errors.
    Settled(Vec<Op>),
    Catch(Box<Op>),
    /// Undoes its operation after any error.
    Undo(Box<Op>, u32),
    Finally(Box<Op>, u32),
    /// A run restarts for each further operation.
    Child(u32, Vec<Op>),
    /// A child that nothing awaits.
    Detached(u32, Vec<Op>),
}

#[object(with(keys::Biller), workflows = 2)]
pub struct Player {
    effects: Vec<String>,
}

#[methods]
impl Player {
    pub fn begin(&mut self, cx: &Cx, rounds: Vec<Op>) {
        cx.start("run").play(rounds, Vec::new());
    }

    pub fn give(&mut self, cx: &Cx, value: u32) -> bool {
        cx.signal("run", "value", value)
    }

    /// The same as a question, whose name it gives.
    pub fn ask(&mut self, cx: &Cx, value: u32) -> Option<String> {
        let is_running = cx.run("run")?.status() == Status::Running;
        is_running.then(|| cx.ask("run", "value", value))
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
    async fn play(wf: Workflow, rounds: Vec<Op>, seen: Vec<String>) -> Vec<String> {
        let seen = RefCell::new(seen);
        let ending = Self::interpret(wf, &rounds[0], &seen).await;
        if ending.is_ok() && rounds.len() > 1 {
            return wf.restart((rounds[1..].to_vec(), seen.take())).await;
        }
        seen.borrow_mut().push(format!("{ending:?} {} {}", wf.now(), wf.uuid()));
        seen.take()
    }

    async fn interpret(
        wf: Workflow,
        op: &Op,
        seen: &RefCell<Vec<String>>,
    ) -> Result<(), StepError> {
        let inner = |op| Box::pin(Self::interpret(wf, op, seen));
        let child =
            |number, rounds: &[Op]| wf.child::<Self>("p", number).play(rounds.to_vec(), Vec::new());
        let note = |effect| wf.to::<Self>("p").note(effect);
        let value = match op {
            Op::Call(number) => return note(format!("call {number}")).await,
            Op::Request(number) => {
                return wf.http("api").post(&format!("/{number}"), &()).await.map(drop);
            }
            Op::Fail => return note("fail".to_owned()).await,
            Op::Signal if wf.name() == "run" => Some(wf.signal::<u32>("value").await?),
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
            Op::Settled(ops) => {
                all(ops.iter().map(inner)).await;
                None
            }
            Op::Undo(op, number) => {
                if let Err(error) = inner(op).await {
                    seen.borrow_mut().push(format!("entered {number}"));
                    wf.sleep(seconds(1)).await?;
                    note(format!("left {number}")).await?;
                    return Err(error);
                }
                None
            }
            Op::Catch(op) => match inner(op).await {
                Err(StepError::Refused(_)) => None,
                other => return other,
            },
            Op::Finally(op, number) => {
                seen.borrow_mut().push(format!("entered {number}"));
                let result = inner(op).await;
                wf.shield(async || {
                    wf.sleep(seconds(1)).await?;
                    note(format!("left {number}")).await
                })
                .await?;
                return result;
            }
            Op::Child(number, rounds) => return child(number, rounds).await.map(drop),
            Op::Detached(number, rounds) => {
                drop(child(number, rounds));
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
        (*count, random.below(if depth == 0 { 7 } else { 20 }), 1 + random.below(6));
    let mut next = || draw(random, depth - 1, count);
    match kind {
        0 => Op::Call(number),
        1 => Op::Request(number),
        2 => Op::Sleep,
        3 => Op::Signal,
        4 => Op::Timed,
        5 => Op::Race,
        6 => Op::Catch(Box::new(Op::Fail)),
        7..=9 => Op::Each((0..width).map(|_| next()).collect()),
        10..=12 => Op::All((0..width).map(|_| next()).collect()),
        13 => Op::Finally(Box::new(next()), number),
        14 => Op::Catch(Box::new(Op::Each(vec![next(), Op::Fail, Op::Call(0)]))),
        15 => Op::Settled((0..width).map(|_| next()).collect()),
        16 => Op::Undo(Box::new(next()), number),
        17 => Op::Catch(Box::new(Op::Undo(Box::new(Op::Each(vec![next(), Op::Fail])), number))),
        18 => Op::Child(number, vec![next(), next()]),
        _ => Op::Detached(number, vec![next(), next()]),
    }
}

/// The numbers of the lines that begin so, sorted.
fn numbers(lines: &[String], start: &str) -> Vec<u32> {
    let mut numbers =
        Vec::from_iter(lines.iter().filter_map(|it| it.strip_prefix(start)?.parse().ok()));
    numbers.sort_unstable();
    numbers
}

#[test]
fn a_drawn_program_cleans_up_and_ends_alike_with_and_without_its_instance() {
    let (mut spilled, mut stopped, mut restored) = (0, 0, 0);
    for seed in 0..120 {
        let random = &mut Random::from_seed([seed; 32]);
        let mut part = |place: u32| draw(random, 3, &mut (1000 * place));
        let rounds = [part(0), Op::Each((1..5).map(part).collect())];
        let outcome = play(seed, &rounds, true);
        let [cached, replayed] =
            [&outcome, &play(seed, &rounds, false)].map(|it| format!("{it:#?}"));
        let difference = cached.lines().zip(replayed.lines()).find(|(one, other)| one != other);
        assert_eq!(difference, None, "seed {seed}");
        let Outcome { runs, effects, signals, questions, is_stopped, is_restored } = outcome;
        let lines =
            |run: &Value| serde_json::from_value::<Vec<String>>(run["result"].clone()).unwrap();
        let seen = Vec::from_iter(runs.values().flat_map(lines));
        let (calls, values) = (numbers(&effects, "call "), numbers(&seen, "value "));
        assert!(calls.is_sorted_by(|one, next| one < next) && !calls.contains(&0), "seed {seed}");
        assert!(
            values.iter().copied().eq(0..values.len() as u32) && values.len() as u32 <= signals
        );
        for (value, end) in questions {
            let is_taken = values.contains(&value);
            let expected =
                if is_taken { json!(["done", null]) } else { json!(["failed", "unanswered"]) };
            assert_eq!(end, expected, "seed {seed}, question {value}");
        }
        assert_eq!(numbers(&seen, "entered "), numbers(&effects, "left "), "seed {seed}");
        for run in runs.values() {
            let is_rejected = lines(run).last().unwrap().starts_with("Err(Cancelled)");
            let end = json!([run["status"], run["error"]["name"]]);
            let is_cancelled = is_stopped && end == json!(["cancelled", "cancelled"]);
            assert!(
                is_cancelled || (!is_rejected && run["status"] == "done"),
                "seed {seed}: {run}"
            );
        }
        assert!(is_stopped || lines(&runs["run"]).last().unwrap().starts_with("Ok"), "seed {seed}");
        spilled += u32::from(runs.values().any(|run| run["steps"].as_array().unwrap().len() > 32));
        stopped += u32::from(runs["run"]["status"] == "cancelled");
        restored += u32::from(is_restored);
    }
    assert!(spilled >= 10 && stopped >= 10 && restored >= 10, "{spilled} {stopped} {restored}");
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
        shard.call(&format!("begin {}", json!({ "rounds": [op] })));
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
    shard.call(&format!("begin {}", json!({ "rounds": [Op::Sleep] })));
    while shard.sent.len() == 1 {
        shard.wake();
    }
    assert!((600_000..1_200_000).contains(&shard.time_ms), "{}", shard.time_ms);
}

#[test]
fn a_first_turn_within_the_start_decides_as_the_runner_does() {
    for seed in 0..60 {
        let rounds = [draw(&mut Random::from_seed([seed; 32]), 2, &mut 0)];
        let [at_once, by_runner] = [true, false].map(|takes_first_turns| {
            let mut shard = Shard::new(100_000_000);
            shard.takes_first_turns = takes_first_turns;
            shard.call(&format!("begin {}", json!({ "rounds": rounds })));
            if !takes_first_turns {
                let letter = shard.sent.pop().filter(Letter::is_turn).unwrap();
                let decision = shard.turn(&letter, b'n', 1).unwrap();
                shard.call_back(&letter, Ok(decision));
            }
            let shown = [&br#"$run {"key":"p","name":"run"}"#[..], br#"$runs {"limit":9}"#]
                .map(|query| String::from_utf8(shard.inspect(query)).unwrap());
            let parts = |it: Letter| [it.key, it.payload, it.from, it.token, it.cause];
            (shown, Vec::from_iter(shard.sent.into_iter().map(parts)))
        });
        assert_eq!(at_once, by_runner, "seed {seed}");
    }
}
