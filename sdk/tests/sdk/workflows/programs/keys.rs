//! An effect has one key, and a key has one effect, also when a drawn program is restored at a drawn moment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use raft_kv_sdk::http::{Request, Response};
use raft_kv_sdk::object::Outcome;
use raft_kv_sdk::object::workflow::{Workflow, all};
use raft_kv_sdk::{Random, prelude::*};
use serde_json::{Value, json};

use super::shard::{Letter, Shard};

/// A method and a workflow each take an operation that only the other has for the nearest of their own.
#[stored]
#[derive(Clone)]
pub enum Op {
    /// Several can have one number, and are separate effects.
    Charge(u32),
    /// Charges whichever customer the object names.
    Current(u32),
    /// Charges the customer of the next signal, under a drawn key.
    Signalled(u32),
    /// Takes another number of steps in each history.
    Poll,
    All(Vec<Vec<Op>>),
    Timer(u32, Vec<Op>),
    Delay(Vec<Op>),
    Message(Vec<Op>),
    Callback(u32, Vec<Op>),
    /// A run or a child, which restarts for each further part.
    Run(u32, Vec<Vec<Op>>),
}

#[object(added)]
pub struct Biller {
    customer: String,
}

#[methods(added)]
impl Biller {
    pub fn begin(&mut self, cx: &Cx, parts: Vec<Vec<Op>>) {
        cx.start("main").work(parts);
    }

    pub fn name(&mut self, customer: String) {
        self.customer = customer;
    }

    pub fn bill(&mut self, cx: &Cx, customer: String) {
        cx.signal("main", "bill", customer);
    }

    #[message]
    fn current(&mut self) -> String {
        self.customer.clone()
    }

    #[message]
    fn handle(&mut self, cx: &Cx, ops: Vec<Op>) {
        self.act(cx, ops);
    }

    #[timer]
    fn tick(&mut self, cx: &Cx, ops: Vec<Op>) {
        self.act(cx, ops);
    }

    #[callback]
    fn answered(&mut self, cx: &Cx, _outcome: Outcome<Response>, ops: Vec<Op>) {
        self.act(cx, ops);
    }

    fn act(&mut self, cx: &Cx, ops: Vec<Op>) {
        let body = |what: String| json!({ "what": what, "at": cx.now(), "ref": cx.uuid() });
        for op in ops {
            let api = cx.http("api");
            match op {
                Op::Charge(number) => api.post("/charges", &body(number.to_string())),
                Op::Current(number) | Op::Signalled(number) => {
                    api.post("/charges", &body(format!("{number} {}", self.customer)));
                }
                Op::Poll => {}
                Op::All(parts) => self.act(cx, parts.concat()),
                Op::Timer(number, ops) => cx.timer(number).after(seconds(5)).tick(ops),
                Op::Delay(ops) => cx.to::<Self>("p").after(seconds(3)).handle(ops),
                Op::Message(ops) => cx.to::<Self>("p").handle(ops),
                Op::Callback(number, ops) => {
                    api.reply(Self::answered, ops).post("/charges", &body(number.to_string()));
                }
                Op::Run(number, parts) => cx.start(number).work(parts),
            }
        }
    }

    #[workflow]
    async fn work(wf: Workflow, parts: Vec<Vec<Op>>) -> Result {
        Self::interpret(wf, &parts[0]).await?;
        if parts.len() > 1 {
            return wf.restart(parts[1..].to_vec()).await;
        }
        Ok(())
    }

    async fn interpret(wf: Workflow, ops: &[Op]) -> Result {
        let body = |what: String| json!({ "what": what, "at": wf.now(), "ref": wf.uuid() });
        let charge = |what| wf.http("api").post("/charges", &body(what));
        for op in ops {
            match op {
                Op::Charge(number) => _ = charge(number.to_string()).await?,
                Op::Current(number) => {
                    let customer = wf.to::<Self>("p").current().await?;
                    charge(format!("{number} {customer}")).await?;
                }
                Op::Signalled(number) => {
                    let what = format!("{number} {}", wf.signal::<String>("bill").await?);
                    wf.http("api").idempotency_key(wf.uuid()).post("/charges", &body(what)).await?;
                }
                Op::Poll => {
                    while wf.http("api").get("/poll").await?.body != b"ready" {
                        wf.sleep(seconds(1)).await?;
                    }
                }
                Op::All(parts) => {
                    let parts = parts.iter().map(|ops| Box::pin(Self::interpret(wf, ops)));
                    all(parts).await.into_iter().collect::<Result>()?;
                }
                Op::Run(number, parts) => wf.child::<Self>("p", number).work(parts.clone()).await?,
                Op::Message(ops) => wf.to::<Self>("p").handle(ops.clone()).await?,
                other => wf.to::<Self>("p").handle(vec![other.clone()]).await?,
            }
        }
        Ok(())
    }
}

fn draw(random: &mut Random, depth: u32, count: &mut u32) -> Vec<Op> {
    let mut ops = Vec::new();
    for _ in 0..=random.below(3) {
        *count += 1;
        let (number, kind) = (*count, random.below(if depth == 0 { 4 } else { 11 }));
        let mut next = || draw(random, depth - 1, count);
        match kind {
            0 => ops.push(Op::Charge(number)),
            1 => ops.extend([Op::Charge(number), Op::Charge(number)]),
            2 => ops.push(Op::Current(number)),
            3 | 4 => ops.extend([Op::Poll, Op::Charge(number)]),
            5 => ops.push(Op::All(vec![next(), next()])),
            6 => ops.push(Op::Timer(number, next())),
            7 => ops.push(Op::Delay([vec![Op::Charge(number)], next()].concat())),
            8 => ops.push(Op::Message([vec![Op::Charge(number)], next()].concat())),
            9 => ops.push(Op::Callback(number, next())),
            _ => ops.push(Op::Run(number, vec![next(), next()])),
        }
    }
    ops
}

/// A shard, with the charges that an endpoint has got from it: what each is for, and its key.
struct History {
    shard: Shard,
    charges: Vec<(String, Vec<u8>)>,
}

impl History {
    fn begin(parts: &[Vec<Op>]) -> Self {
        let mut shard = Shard::new(100_000_000);
        shard.time_ms = 1_800_000_000_000;
        shard.call(&format!("Biller.begin {}", json!({ "parts": parts })));
        Self { shard, charges: Vec::new() }
    }

    fn meet(&mut self, customer: &str, bills: u32) {
        self.shard.call(&format!("Biller.name {}", json!({ "customer": customer })));
        for _ in 0..bills {
            self.shard.call(&format!("Biller.bill {}", json!({ "customer": customer })));
        }
    }

    /// Delivers a drawn message or fires a timer, and says whether there was one.
    fn step(&mut self, random: &mut Random) -> bool {
        static NONCES: AtomicU64 = AtomicU64::new(1 << 40);
        let shard = &mut self.shard;
        shard.time_ms += random.below(50);
        if shard.sent.is_empty() {
            let has_timer = shard.wake_ms.is_some();
            shard.wake();
            return has_timer;
        }
        let letter = shard.sent.remove(random.below(shard.sent.len() as u64) as usize);
        let answer = if letter.is_turn() {
            shard.turn(&letter, b'n', NONCES.fetch_add(1, Relaxed))
        } else if letter.key == b"p" {
            Some(shard.handle(&letter).unwrap())
        } else {
            self.charges.extend(charge_of(&letter));
            let body = if random.below(2) == 0 { "ready" } else { "wait" };
            Some(Response::new(200).with_body(body).encode())
        };
        if let Some(answer) = answer.filter(|_| !letter.token.is_empty()) {
            shard.call_back(&letter, Ok(answer));
        }
        true
    }

    /// Changes the text of the only journal.
    fn edit(&mut self, edit: impl FnOnce(&mut Value)) {
        let mut rows = self.shard.rows.values_mut();
        let row = rows.find(|row| row.starts_with(br#"{"summary""#)).unwrap();
        let mut journal = serde_json::from_slice(row).unwrap();
        edit(&mut journal);
        // No suspended function has this nonce.
        journal["turns"]["nonce"] = 1.into();
        *row = journal.to_string().into();
    }
}

/// All charges have one path, so the node's key follows from the cause.
fn charge_of(letter: &Letter) -> Option<(String, Vec<u8>)> {
    let mut request = Request::decode(&letter.key, &letter.payload).unwrap();
    let body: Value = serde_json::from_slice(&request.body).ok()?;
    let key = request.take_terms(0).key.map_or(letter.cause.clone(), String::into_bytes);
    Some((body["what"].as_str().unwrap().to_owned(), key))
}

#[test]
fn an_effect_has_one_key_and_a_key_has_one_effect_across_a_restore() {
    let (mut repeated, mut replaced) = (0, 0);
    for seed in 0..40 {
        let (random, count) = (&mut Random::from_seed([seed; 32]), &mut 0);
        let mut part =
            |number: u32| [draw(random, 3, count), vec![Op::Signalled(10_000 + number)]].concat();
        let mut lost = History::begin(&[part(0), part(1)]);
        for _ in 0..random.below(40) {
            lost.step(random);
        }
        let shard = lost.shard.restored(random.below(86_400_000));
        let mut restored = History { shard, charges: lost.charges.clone() };
        for (history, customer) in [(&mut lost, "ada"), (&mut restored, "bob")] {
            history.meet(customer, 2);
            while history.step(random) {}
        }

        let mut effects = BTreeMap::new();
        let [lost, restored] = [lost, restored].map(|history| {
            let mut keys = BTreeMap::<_, BTreeSet<_>>::new();
            for (what, key) in history.charges {
                assert_eq!(
                    effects.entry(key.clone()).or_insert(what.clone()),
                    &what,
                    "seed {seed}"
                );
                assert!(keys.entry(what).or_default().insert(key), "seed {seed}");
            }
            keys
        });
        assert!(lost.contains_key("10001 ada") && restored.contains_key("10001 bob"), "{seed}");
        for (what, keys) in restored {
            if what.ends_with("bob") {
                replaced += 1;
            } else if !what.ends_with(' ') {
                assert_eq!(lost[&what], keys, "seed {seed}: {what}");
                repeated += 1;
            }
        }
    }
    assert!(repeated > 150 && replaced > 90, "{repeated} {replaced}");
}

#[test]
fn a_run_of_an_older_sdk_keeps_its_keys_and_its_random_numbers() {
    let charges = ["ada", "bob"].map(|customer| {
        let mut history = History::begin(&[vec![Op::Charge(1), Op::Charge(2), Op::Signalled(3)]]);
        history.meet(customer, 1);
        history.edit(|journal| {
            journal["seed"] = json!([1, 2, 3, 4]);
            journal.as_object_mut().unwrap().remove("salting").unwrap();
        });
        while history.step(&mut Random::from_seed([1; 32])) {}
        Vec::from_iter(history.charges.into_iter().map(|(_, key)| key))
    });
    let cause = |earlier| {
        [[1, 2, 3, 4, earlier].map(u64::to_le_bytes).as_flattened(), b"POST /charges"].concat()
    };
    assert_eq!(charges[0][..2], [cause(0), cause(1)]);
    assert_eq!(charges[0], charges[1]);
}

#[test]
fn a_new_version_that_changes_a_sent_body_gives_no_later_request_its_key() {
    let random = &mut Random::from_seed([1; 32]);
    let mut history = History::begin(&[vec![Op::Charge(1), Op::Delay(Vec::new()), Op::Charge(2)]]);
    while history.charges.is_empty() {
        history.step(random);
    }
    history.edit(|journal| {
        journal["arguments"]["parts"][0][0] = json!(Op::Charge(2));
        journal["arguments"]["parts"][0][2] = json!(Op::Charge(1));
        journal["steps"][0]["code"] = 2.into();
    });
    while history.step(random) {}
    let [(first, key), (second, other_key)] = &history.charges[..] else { panic!("not two") };
    assert!(first == second && key != other_key);
}

#[test]
fn only_a_number_drawn_after_a_signal_keeps_a_run_from_an_older_module() {
    for (first, is_sealed) in [(Op::Charge(1), false), (Op::Signalled(1), true)] {
        let mut history = History::begin(&[vec![first, Op::Charge(2), Op::Poll]]);
        history.meet("ada", 1);
        while history.charges.is_empty() {
            history.step(&mut Random::from_seed([1; 32]));
        }
        history.edit(|journal| assert_eq!(journal.to_string().contains("SDK 0.4"), is_sealed));
    }
}
