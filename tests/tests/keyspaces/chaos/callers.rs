//! A caller for each plugin. Each knows what its keyspace has to hold, and checks every answer, so a lost,
//! repeated or foreign command is noticed. All use the same routing keys, one for each slot.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};

use raft_kv_client::{Error, RaftKVClient};
use raft_kv_tests::Pace;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::{SLOTS, counter::Answer};

/// No lease or delivery ends during a test.
const DAY_MS: u64 = 86_400_000;
const LOCK_IS_HELD: u32 = 1;
const OVERDRAFT: u32 = 3;

pub struct Callers {
    stop: Arc<AtomicBool>,
    tasks: JoinSet<(&'static str, u64)>,
}

impl Callers {
    pub fn start(client: &RaftKVClient) -> Self {
        let mut callers = Callers { stop: Arc::default(), tasks: JoinSet::new() };
        callers.spawn(client, "locks", Lock::default());
        callers.spawn(client, "jobs", Queue::default());
        callers.spawn(client, "bank", Ledger { balances: [100; 3] });
        callers.spawn(client, "swapped", Counter { versions: &[1, 2] });
        callers.spawn(client, "unswapped", Counter { versions: &[1] });
        callers
    }

    /// A round visits every slot. The last one begins after the stop.
    fn spawn(&mut self, client: &RaftKVClient, keyspace: &'static str, model: impl Model) {
        let slot = |number| (Slot::new(client.keyspace(keyspace), number), model.clone());
        let mut slots: Vec<_> = (0..SLOTS).map(slot).collect();
        let stop = Arc::clone(&self.stop);
        self.tasks.spawn(async move {
            let (mut round, mut is_last, pace) = (0, false, Pace::new(8));
            while !is_last {
                is_last = stop.load(SeqCst);
                for (slot, model) in &mut slots {
                    model.visit(slot, round).await;
                    pace.rest().await;
                }
                round += 1;
            }
            (keyspace, round)
        });
    }

    pub fn check(&mut self) {
        let ended = self.tasks.try_join_next();
        assert!(ended.is_none(), "{ended:?}");
    }

    /// Returns the rounds of each keyspace.
    pub async fn finish(self) -> BTreeMap<&'static str, u64> {
        self.stop.store(true, SeqCst);
        self.tasks.join_all().await.into_iter().collect()
    }
}

struct Slot {
    client: RaftKVClient,
    key: String,
}

impl Slot {
    fn new(client: RaftKVClient, number: u32) -> Self {
        let mut keys = (0..u32::MAX).map(|number| format!("key{number}"));
        let key = keys.find(|key| raft_kv_proto::slot_of(key.as_bytes(), SLOTS) == number);
        Slot { client, key: key.unwrap() }
    }

    /// The answer, or the code of the plugin's refusal.
    async fn apply(&self, command: Value) -> Result<Value, u32> {
        match self.client.apply(self.key.clone(), command.to_string()).await {
            Ok(answer) => Ok(serde_json::from_slice(&answer).unwrap()),
            Err(Error::Plugin { code, .. }) => Err(code),
            Err(error) => panic!("{command}: {error:?}"),
        }
    }

    async fn query(&self, query: Value) -> Value {
        let answer = self.client.query(self.key.clone(), query.to_string()).await;
        serde_json::from_slice(&answer.unwrap()).unwrap()
    }
}

/// The expected state of one slot.
trait Model: Clone + Send + 'static {
    fn visit(&mut self, slot: &Slot, round: u64) -> impl Future<Output = ()> + Send;
}

/// One of two rivals gets the lock, with a higher token, and holds it until the next round.
#[derive(Clone, Default)]
struct Lock {
    lease: Value,
}

impl Model for Lock {
    async fn visit(&mut self, slot: &Slot, _round: u64) {
        assert_eq!(
            slot.query(json!({"op": "holder", "lock": slot.key})).await["holder"],
            self.lease
        );
        let token = self.lease["token"].as_u64();
        if token.is_some() {
            slot.apply(json!({"op": "release", "lock": slot.key, "token": token})).await.unwrap();
        }
        let acquire = |owner: &'static str| {
            slot.apply(json!({"op": "acquire", "lock": slot.key, "owner": owner, "ttl_ms": DAY_MS}))
        };
        self.lease = match tokio::join!(acquire("a"), acquire("b")) {
            (Ok(lease), Err(LOCK_IS_HELD)) | (Err(LOCK_IS_HELD), Ok(lease)) => lease,
            answers => panic!("a lock needs exactly one holder: {answers:?}"),
        };
        assert!(self.lease["token"].as_u64() > token, "{} after {token:?}", self.lease);
    }
}

/// Each message is delivered once. A few stay in the queue between rounds.
#[derive(Clone, Default)]
struct Queue {
    bodies: BTreeSet<String>,
}

impl Model for Queue {
    async fn visit(&mut self, slot: &Slot, round: u64) {
        assert_eq!(slot.query(json!({"op": "status"})).await["messages"], self.bodies.len());
        let body = format!("{} {round}", slot.key);
        slot.apply(json!({"op": "send", "body": body})).await.unwrap();
        self.bodies.insert(body);
        if self.bodies.len() > 2 {
            let answer =
                slot.apply(json!({"op": "receive", "visibility_ms": DAY_MS})).await.unwrap();
            let message = &answer["messages"][0];
            assert_eq!(message["delivery"], 1, "{answer}");
            assert!(self.bodies.remove(message["body"].as_str().unwrap()), "{answer}");
            slot.apply(json!({"op": "ack", "id": message["id"], "delivery": 1})).await.unwrap();
        }
    }
}

/// Money is conserved, no account is overdrawn, and each transfer is made once.
#[derive(Clone)]
struct Ledger {
    balances: [u64; 3],
}

impl Model for Ledger {
    async fn visit(&mut self, slot: &Slot, round: u64) {
        let accounts = ["a", "b", "c"];
        if round == 0 {
            for (account, deposit) in accounts.into_iter().zip(self.balances) {
                let open = json!({"op": "open", "account": account, "deposit": deposit});
                slot.apply(open).await.unwrap();
            }
        }
        let (from, to) = (round as usize % 3, (round as usize + 1) % 3);
        let (id, amount) = (round.to_string(), 1 + round * 61 % 150);
        let transfer = json!({
            "op": "transfer", "id": id, "from": accounts[from], "to": accounts[to], "amount": amount,
        });
        let answer = slot.apply(transfer).await;
        if amount > self.balances[from] {
            assert_eq!(answer, Err(OVERDRAFT));
        } else {
            self.balances[from] -= amount;
            self.balances[to] += amount;
            let answer = answer.unwrap();
            assert_eq!(answer["repeated"], false);
            assert_eq!(answer["transfer"]["from_balance"], self.balances[from]);
            assert_eq!(answer["transfer"]["to_balance"], self.balances[to]);
        }
        let audit = slot.query(json!({"op": "audit"})).await;
        assert_eq!(audit, json!({"accounts": 3, "sum": 300, "deposited": 300}));
    }
}

/// Each increment counts once, across migrations, and in a version that its own keyspace was given.
#[derive(Clone)]
struct Counter {
    versions: &'static [u8],
}

impl Model for Counter {
    async fn visit(&mut self, slot: &Slot, round: u64) {
        let counted = slot.client.apply(slot.key.clone(), "i").await.unwrap();
        let read = slot.client.query(slot.key.clone(), "q").await.unwrap();
        for answer in [Answer::read(&counted), Answer::read(&read)] {
            assert_eq!(answer.count, round + 1);
            assert!(self.versions.contains(&answer.version), "{answer:?}");
        }
    }
}
