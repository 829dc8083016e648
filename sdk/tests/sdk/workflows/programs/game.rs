//! Plays a program on a shard. Its inputs, cancellations, failovers, switches and a restore come at drawn moments.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use raft_kv_sdk::http::Response;
use raft_kv_sdk::{Failure, Random, codes};
use serde_json::{Value, json};

use super::Op;
use super::shard::{Letter, Shard};

/// All that a restore takes back.
#[derive(Clone, Default)]
struct State {
    shard: Shard,
    answered: Vec<(Letter, Result<Vec<u8>, Failure>)>,
    /// A letter for a turn of each run.
    turns: BTreeMap<String, Letter>,
    signals: u32,
    /// The values of the signals that are questions, with their names.
    questions: Vec<(u32, String)>,
    /// The runs that have accepted a cancellation.
    stopped: BTreeSet<String>,
}

#[derive(Debug)]
pub struct Outcome {
    pub runs: BTreeMap<String, Value>,
    pub effects: Vec<String>,
    /// The accepted signals.
    pub signals: u32,
    /// The values of the questions among them, with their statuses and errors.
    pub questions: Vec<(u32, Value)>,
    pub is_stopped: bool,
    pub is_restored: bool,
}

struct Game {
    seed: u8,
    is_cached: bool,
    random: Random,
    state: State,
    /// The requests that the endpoint has got, each with its key.
    requests: BTreeSet<(Vec<u8>, Vec<u8>)>,
}

fn nonce() -> u64 {
    static NONCES: AtomicU64 = AtomicU64::new(1);
    NONCES.fetch_add(1, Relaxed)
}

fn run_of(letter: &Letter) -> String {
    String::from_utf8_lossy(&letter.token).rsplit('/').next().unwrap().to_owned()
}

fn show(shard: &mut Shard, name: &str) -> Value {
    let shown = shard.inspect(format!(r#"$run {{"key":"p","name":"{name}"}}"#).as_bytes());
    serde_json::from_slice(&shown).unwrap()
}

fn is_request(letter: &Letter) -> bool {
    letter.key.starts_with(b"POST ")
}

fn is_work(letter: &Letter) -> bool {
    let starts = [&br#"note {"effect":"call"#[..], b"$start "];
    is_request(letter) || starts.iter().any(|start| letter.payload.starts_with(start))
}

pub fn play(seed: u8, rounds: &[Op], is_cached: bool) -> Outcome {
    let mut shard = Shard::new([200_000, 500_000, 100_000_000][usize::from(seed % 3)]);
    shard.call(&format!("begin {}", json!({ "rounds": rounds })));
    let (random, state) = (Random::from_seed([!seed; 32]), State { shard, ..State::default() });
    let mut game = Game { seed, is_cached, random, state, requests: BTreeSet::new() };
    let backup_at = game.random.below(400);
    let restore_at = backup_at + game.random.below(400);
    let (mut backup, mut is_restored) = (None, false);
    for time in 0..200_000 {
        if time == backup_at && seed % 4 < 2 {
            backup = Some(game.state.clone());
        }
        if let Some(backup) = backup.take_if(|_| time == restore_at) {
            game.state = State { shard: backup.shard.restored(60_000), ..backup };
            is_restored = true;
        }
        if let Some(runs) = game.step() {
            let State { mut shard, signals, stopped, questions, .. } = game.state;
            assert!(!shard.rows.keys().any(|key| key[0] == 0x0e), "seed {seed}: a row is left");
            let effects = serde_json::from_str(&shard.call("effects {}")).unwrap();
            let questions = Vec::from_iter(questions.into_iter().map(|(value, name)| {
                let question = show(&mut shard, &name);
                (value, json!([question["status"], question["error"]["name"]]))
            }));
            return Outcome {
                questions,
                runs,
                effects,
                signals,
                is_stopped: stopped.contains("run"),
                is_restored,
            };
        }
    }
    panic!("seed {seed} does not end: {:#?}", game.runs());
}

impl Game {
    /// Gives the runs once all have ended.
    fn step(&mut self) -> Option<BTreeMap<String, Value>> {
        let State { shard, answered, signals, questions, stopped, turns } = &mut self.state;
        match self.random.below(41) {
            0..=16 if !shard.sent.is_empty() => self.deliver(),
            17..=35 if !answered.is_empty() => self.call_back(),
            36 if *signals % 3 > 0 && questions.len() < 256 => {
                let name = shard.call(&format!(r#"ask {{"value":{signals}}}"#));
                if let Some(name) = serde_json::from_str(&name).unwrap() {
                    questions.push((*signals, name));
                    *signals += 1;
                }
            }
            36 => {
                let answer = shard.call(&format!(r#"give {{"value":{signals}}}"#));
                *signals += u32::from(answer == "true");
            }
            37 if self.seed % 2 == 1 && self.random.below(8) == 0 => {
                stopped.extend((shard.call("stop {}") == "true").then(|| "run".to_owned()));
            }
            38 => self.wake_a_running_run(),
            39 if shard.sent.is_empty() && answered.is_empty() => return self.rest(),
            // The check before a switch, which fails on a journal that does not replay.
            40 if self.random.below(4) == 0 => {
                turns
                    .values()
                    .for_each(|letter| assert!(shard.turn(letter, b'c', nonce()).is_none()));
            }
            _ => {}
        }
        None
    }

    /// A timer that is a week away would delete an ended run.
    fn wake_a_running_run(&mut self) {
        let shard = &mut self.state.shard;
        if shard.wake_ms.is_some_and(|wake_ms| wake_ms < shard.time_ms + 3_600_000) {
            shard.wake();
        }
    }

    /// Nothing is under way.
    fn rest(&mut self) -> Option<BTreeMap<String, Value>> {
        let runs = self.runs();
        let running = Vec::from_iter(runs.values().filter(|run| run["status"] == "running"));
        if self.state.stopped.contains("run") {
            let missed = running.iter().find(|run| run["cancelling"] == false);
            assert_eq!(missed, None, "seed {}", self.seed);
        }
        self.wake_a_running_run();
        running.is_empty().then_some(runs)
    }

    fn runs(&mut self) -> BTreeMap<String, Value> {
        let State { shard, turns, .. } = &mut self.state;
        turns.keys().map(|name| (name.clone(), show(shard, name))).collect()
    }

    fn deliver(&mut self) {
        let State { shard, answered, stopped, .. } = &mut self.state;
        // Messages to one key keep their order.
        let place = self.random.below(shard.sent.len() as u64) as usize;
        let is_free = shard.sent[place].is_turn() || is_request(&shard.sent[place]);
        let letter = shard.sent.remove(if is_free { place } else { 0 });
        if letter.is_turn() {
            return self.take_turn(letter);
        }
        let result = if !is_request(&letter) {
            shard.handle(&letter)
        } else if shard.rows.contains_key(&[&[0x0e], &letter.token[..]].concat()) {
            Err(Failure::new(codes::OBJECT + 499, "cancelled: its run was cancelled"))
        } else {
            let (path, key) = (&letter.key, &letter.cause);
            let other = self.requests.iter().find(|it| (it.0 == *path) != (it.1 == *key));
            assert_eq!(other, None, "seed {}: a key and its effect differ", self.seed);
            self.requests.insert((path.clone(), key.clone()));
            Ok(Response::new(200).encode())
        };
        if let Some(stop) = letter.payload.strip_prefix(b"$stop ") {
            let [_, child, _]: [String; 3] = serde_json::from_slice(stop).unwrap();
            stopped.insert(child);
        }
        answered.extend((!letter.token.is_empty()).then_some((letter, result)));
    }

    fn take_turn(&mut self, letter: Letter) {
        let State { shard, answered, turns, .. } = &mut self.state;
        turns.insert(run_of(&letter), letter.clone());
        let mut turn = || shard.turn(&letter, b'n', nonce());
        // Another thread has no suspended function.
        let decision = match self.is_cached {
            true => turn(),
            false => std::thread::scope(|scope| scope.spawn(turn).join().unwrap()),
        };
        // The leader is killed, and the next one takes the turn again, or both decisions arrive.
        let fate = self.random.below(12);
        shard.sent.extend((fate < 2).then(|| letter.clone()));
        answered.extend(decision.filter(|_| fate > 0).map(|decision| (letter, Ok(decision))));
    }

    fn call_back(&mut self) {
        let State { shard, answered, stopped, .. } = &mut self.state;
        let (letter, result) = answered.remove(self.random.below(answered.len() as u64) as usize);
        let before = shard.sent.len();
        shard.call_back(&letter, result);
        let is_late = |letter: &&Letter| is_work(letter) && stopped.contains(&run_of(letter));
        let late = shard.sent[before..].iter().find(is_late).map(run_of);
        assert_eq!(late, None, "seed {}: a cancelled run works on", self.seed);
    }
}
