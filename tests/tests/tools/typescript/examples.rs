//! Each example in TypeScript, shadowed by itself under load.

use std::{fs, path::Path, process::Command};

use raft_kv_sdk::http::Response;
use raft_kv_tests::{
    Cluster, ClusterOptions, MockEndpoint, NodeOptions,
    reruns::{Checks, Trial, post},
    shop_module,
    web::{WebFile, token},
    workspace,
};

use super::{Project, seats_module};
use crate::{
    objects::{client, tool},
    stdout_of,
};

fn start(options: NodeOptions) -> Cluster {
    let cluster = ClusterOptions::new().node(options.shards(1)).start();
    cluster.stop_balancer();
    cluster
}

/// `deploy` of a module, in the first node's folder.
fn deploy(cluster: &Cluster, module: &Path, keyspace: &str) -> Command {
    let node = cluster.node(0);
    let words = format!("deploy --keyspace {keyspace} --endpoints {}", node.endpoint());
    let mut deploy = tool(node.folder(), &words);
    deploy.arg(module);
    deploy
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other tools: make test-tools"]
async fn both_shops_agree_with_themselves_under_load() {
    let payments = MockEndpoint::start(|_| Some(Response::new(200).with_body(b"{}".to_vec())));
    let cluster =
        start(NodeOptions::new().arg("--endpoints-file").arg(payments.file("payments", "")));
    let (node, mut checks) = (cluster.node(0), Checks::default());
    for (example, version, own) in
        [("shop-ts", "0.7.0", "Order.charged"), ("checkout-ts", "0.8.0", "Order.checkout")]
    {
        checks.run(example, || {
            let module = shop_module(example, version, |source| source);
            stdout_of(&mut deploy(&cluster, &module, example));
            client(&node.endpoint(), &format!("keyspace grant {example} --endpoint payments"));
            let call =
                |path: &str, body: &str| post(node, &format!("{example}/objects/{path}"), body);
            let methods = ["add", "checkout", "orders", "Order.place", "Stock.reserve", own];
            Trial::of_itself(&mut deploy(&cluster, &module, example), &methods, |_| {
                call("tea/Stock.supply", r#"{"count": 1}"#);
                call("ada/add", r#"{"sku": "tea", "count": 1}"#);
                call("ada/checkout", "{}");
                call("ada/orders", "{}");
            });
        });
    }
    cluster.assert_replicas_identical().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other tools: make test-tools"]
async fn the_seats_the_chat_and_the_leaderboard_agree_with_themselves_under_load() {
    // The methods that an end user calls. `play` draws a random number.
    let pages = [
        ("chat", [("say", r#"{"text": "hi"}"#), ("heartbeat", "{}"), ("history", "{}")]),
        ("leaderboard", [("play", "{}"), ("top", "{}"), ("mine", "{}")]),
    ];
    let tables =
        pages.map(|(name, _)| fs::read_to_string(WebFile::open_to(name, "").path()).unwrap());
    let web = WebFile::new(&tables.concat());
    let cluster = start(NodeOptions::new().arg("--web-file").arg(web.path()));
    let (node, mut checks) = (cluster.node(0), Checks::default());
    checks.run("seats", || {
        stdout_of(&mut deploy(&cluster, seats_module(), "seats"));
        Trial::of_itself(
            &mut deploy(&cluster, seats_module(), "seats"),
            &["hold", "taken"],
            |round| {
                let hold = format!(r#"{{"seat": "{round}", "who": "ada", "seconds": 1}}"#);
                post(node, "seats/objects/show/hold", &hold);
                post(node, "seats/objects/show/taken", "{}");
            },
        );
    });
    for (name, calls) in pages {
        checks.run(name, || {
            let project = Project::new(name);
            let source = workspace().join(format!("plugins/{name}-ts/src/index.ts"));
            project.build_as("0.1.0", &fs::read_to_string(source).unwrap());
            let module = project.folder.join("0.1.0.wasm");
            stdout_of(&mut deploy(&cluster, &module, name));
            let methods = calls.map(|(method, _)| method);
            Trial::of_itself(&mut deploy(&cluster, &module, name), &methods, |round| {
                let bearer = format!("Bearer {}", token(&format!("user{}", round % 100), 600));
                for (method, body) in calls {
                    let path = format!("/ks/{name}/objects/hall/{method}");
                    let headers =
                        [("authorization", &*bearer), ("content-type", "application/json")];
                    let answer =
                        node.http().request_with_headers("POST", &path, &headers, body.as_bytes());
                    let answer = answer.unwrap();
                    assert_eq!(answer.status, 200, "{method}: {}", answer.text());
                }
            });
        });
    }
    cluster.assert_replicas_identical().await;
}
