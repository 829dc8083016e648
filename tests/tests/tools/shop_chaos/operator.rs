//! Splits, merges, moves, swaps and rollbacks, one at a time.

use std::{
    collections::BTreeMap,
    convert::identity,
    fs,
    time::{Duration, Instant},
};

use raft_kv_client::{Activation, Admin, Change, Grantee, NewKeyspace, RaftKVClient, Rollback};
use raft_kv_tests::{
    chaos::{ENDS_WITHIN, Reshape, is_done},
    eventually, shop_module,
};
use rand::{Rng, rngs::StdRng, seq::IteratorRandom};
use tokio::time::sleep;

use super::{Kind, NODES};

const OLD: &str = "0.1.0";
const NEW: &str = "0.2.0";
/// Its workflow begins with a further step, so there is no way back from it.
const PATCHED: &str = "0.3.0";

fn add_step(source: String) -> String {
    let line = "let amount = 0;";
    source.replace(
        line,
        &format!(r#"if (wf.patched("look")) await wf.to(Order, wf.key).show(); {line}"#),
    )
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    Reshape(Reshape),
    Swap,
    RollBack,
}

const STEPS: [Step; 5] = [
    Step::Reshape(Reshape::Split),
    Step::Reshape(Reshape::Merge),
    Step::Reshape(Reshape::Move),
    Step::Swap,
    Step::RollBack,
];

pub struct Operator {
    admin: Admin,
    rng: StdRng,
    pub done: BTreeMap<Step, u32>,
}

impl Operator {
    /// Creates the keyspace `shop`.
    pub async fn open_shop(client: &RaftKVClient, kind: Kind, rng: StdRng) -> Self {
        let admin = client.admin();
        admin.set_balancer(false).await.unwrap();
        let example = if kind == Kind::Workflow { "checkout-ts" } else { "shop-ts" };
        let [old, new] =
            [OLD, NEW].map(|version| fs::read(shop_module(example, version, identity)).unwrap());
        admin.upload_plugin(old).await.unwrap();
        let keyspace = NewKeyspace::new("shop").plugin("shop").slots(8).shards(3);
        admin.create_keyspace(keyspace).await.unwrap();
        admin.grant("shop", Grantee::endpoint("payments")).await.unwrap();
        admin.upload_plugin(new).await.unwrap();
        if kind == Kind::Workflow {
            let patched = fs::read(shop_module(example, PATCHED, add_step)).unwrap();
            admin.upload_plugin(patched).await.unwrap();
        }
        Operator { admin: client.keyspace("shop").admin(), rng, done: BTreeMap::new() }
    }

    /// Goes on until each kind of change has succeeded.
    pub async fn work_for(&mut self, duration: Duration) {
        let end = Instant::now() + duration;
        while Instant::now() < end || self.done.len() < STEPS.len() {
            assert!(end.elapsed() < ENDS_WITHIN, "only these succeeded: {:?}", self.done);
            let is_free = self.done.len() == STEPS.len();
            let steps = STEPS.into_iter().filter(|step| is_free || !self.done.contains_key(step));
            let step = steps.choose(&mut self.rng).unwrap();
            let Some(change) = self.choose(step).await else { continue };
            println!("{change:?}");
            if is_done(self.admin.change(change).await) {
                *self.done.entry(step).or_default() += 1;
            }
            sleep(Duration::from_millis(self.rng.random_range(0..300))).await;
        }
    }

    /// Changes the workflow under its runs.
    pub async fn patch(&self) {
        eventually("the last upgrade", ENDS_WITHIN, async || {
            let change = Change::ActivatePlugin(Activation::new("shop", PATCHED));
            println!("{change:?}");
            is_done(self.admin.change(change).await).then_some(())
        })
        .await;
    }

    async fn choose(&mut self, step: Step) -> Option<Change> {
        let runs_old = self.done.get(&Step::Swap) == self.done.get(&Step::RollBack);
        match step {
            Step::Reshape(kind) => {
                let mut shards = self.admin.cluster().await.unwrap().shards;
                shards.retain(|shard| shard.keyspace == "shop");
                kind.choose(&shards, NODES, &mut self.rng)
            }
            Step::Swap => runs_old.then(|| Change::ActivatePlugin(Activation::new("shop", NEW))),
            Step::RollBack => (!runs_old).then(|| Change::RollBack(Rollback::new("shop"))),
        }
    }
}
