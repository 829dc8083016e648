//! The shop's keyspace, and the versions of its plugin.

use std::{convert::identity, fs};

use raft_kv_client::{Activation, Admin, Change, Grantee, NewKeyspace, RaftKVClient};
use raft_kv_tests::{
    chaos::{ENDS_WITHIN, Operator, is_done},
    eventually, shop_module,
};
use rand::rngs::StdRng;

use super::{Kind, bad_deploy};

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

/// Creates the keyspace `shop`.
pub async fn open_shop(client: &RaftKVClient, kind: Kind, rng: StdRng) -> Operator {
    let admin = client.admin();
    admin.set_balancer(false).await.unwrap();
    let example = if kind == Kind::Workflow { "checkout-ts" } else { "shop-ts" };
    let [old, new] =
        [OLD, NEW].map(|version| fs::read(shop_module(example, version, identity)).unwrap());
    admin.upload(old).await.unwrap();
    let keyspace = NewKeyspace::new("shop").plugin("shop").slots(8).shards(3);
    admin.create_keyspace(keyspace).await.unwrap();
    admin.grant("shop", Grantee::endpoint("payments")).await.unwrap();
    admin.upload(new).await.unwrap();
    if kind == Kind::Workflow {
        let bad = shop_module(example, bad_deploy::VERSION, bad_deploy::add_bug);
        for module in [bad, shop_module(example, PATCHED, add_step)] {
            admin.upload(fs::read(module).unwrap()).await.unwrap();
        }
    }
    Operator::new(&client.keyspace("shop"), ("shop", NEW), rng)
}

/// Changes the workflow under its runs.
pub async fn patch(admin: &Admin) {
    eventually("the last upgrade", ENDS_WITHIN, async || {
        let change = Change::ActivatePlugin(Activation::new("shop", PATCHED));
        println!("{change:?}");
        is_done(admin.change(change).await).then_some(())
    })
    .await;
}
