//! Methods, lists, states, logs and rows, through each API.

use std::{fs, process::Command, time::Duration};

use futures::{StreamExt, TryStreamExt, stream};
use raft_kv_proto::{
    message, slot_of,
    v1::{self, objects_client::ObjectsClient},
};
use raft_kv_tests::{Cluster, ClusterOptions, Node, cli, wait_for};
use serde_json::{Value, json};
use tonic::Code;

use super::{Language, client, deploy_seats, stub, with_seats};
use crate::stdout_of;

/// Makes each function a test of the example in either language.
macro_rules! in_both_languages {
    ($($test:ident,)*) => {$(
        mod $test {
            #[tokio::test(flavor = "multi_thread")]
            #[ignore = "needs other tools: make test-tools"]
            async fn in_rust() {
                super::$test(super::Language::Rust).await;
            }

            #[tokio::test(flavor = "multi_thread")]
            #[ignore = "needs other tools: make test-tools"]
            async fn in_typescript() {
                super::$test(super::Language::TypeScript).await;
            }
        }
    )*};
}

in_both_languages! {
    each_api_calls_methods_and_gives_errors_their_statuses,
    the_rust_stub_is_the_modules_and_a_hold_times_out_after_its_leader_is_killed,
    lists_tables_and_rows_are_paged_in_full_through_a_node_without_a_replica,
    generated_calls_get_the_answers_that_the_keyspaces_openapi_promises,
}

fn in_seats<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.metadata_mut().insert("raftkv-keyspace", "seats".parse().unwrap());
    request
}

async fn each_api_calls_methods_and_gives_errors_their_statuses(language: Language) {
    let node = Node::start();
    deploy_seats(language, &node.endpoint());
    let send = |method: &str, path: &str, body: &[u8]| {
        let answer =
            node.http().request(method, &format!("/ks/seats/objects{path}"), body).unwrap();
        (answer.status, answer.json())
    };
    let hold = b"\xef\xbb\xbf{\"seat\": \"7\", \"who\": \"ada\"}\r\n";
    assert_eq!(send("POST", "/a%2Fb/hold", hold).0, 200);
    assert_eq!(send("GET", "/a%2Fb/guest?seat=7&stale=true", b""), (200, json!("ada")));
    for (query, said) in
        [("nonsense=1", "\"nonsense\"; it takes seat"), ("seat=1&seat=2", "repeated")]
    {
        let (status, body) = send("GET", &format!("/a%2Fb/guest?{query}"), b"");
        assert!(
            status == 400 && body["error"]["message"].as_str().unwrap().contains(said),
            "{body}"
        );
    }
    assert_eq!(send("GET", "/a%2Fb/cancel", b"").0, 405);
    assert_eq!(send("GET", "/none", b"").0, 404);
    assert_eq!(send("POST", "/a%2Fb/$show", b"{\"key\": \"a/b\"}").0, 400);
    assert_eq!(node.http().get("/objects").unwrap().error().0, "other_plugin");

    let mut objects = ObjectsClient::new(node.channel().await);
    let nil = "00000000-0000-0000-0000-000000000000";
    for (method, arguments, status, code, name) in [
        ("hold", json!({"seat": "7", "who": "bob"}), 409, Code::AlreadyExists, "taken"),
        ("confirm", json!({"seat": "7", "token": nil}), 403, Code::PermissionDenied, "wrong_token"),
        ("confirm", json!({"seat": "8", "token": nil}), 404, Code::NotFound, "not_held"),
        ("hold", json!({"seat": 8, "who": "bob"}), 400, Code::InvalidArgument, "invalid_argument"),
        ("release", json!({"seat": "7"}), 404, Code::NotFound, "unknown_method"),
    ] {
        let arguments = arguments.to_string();
        let (found, body) = send("POST", &format!("/a%2Fb/{method}"), arguments.as_bytes());
        assert_eq!((found, &body["error"]["name"]), (status, &json!(name)));
        let words = ["--keyspace", "seats", "object", "call", "a/b", method, &arguments];
        let ran = cli::run(&node.endpoint(), words);
        assert!(ran.code == 4 && ran.stderr.contains(name), "{ran:?}");
        let (key, method) = ("a/b".into(), method.into());
        let call = message!(v1::CallObjectRequest { key, method, arguments });
        assert_eq!(objects.call(in_seats(call)).await.unwrap_err().code(), code, "{name}");
    }

    let once = || {
        let (path, body) = ("/ks/seats/objects/-/hold", br#"{"seat": "1", "who": "eve"}"#);
        let headers = [("raftkv-key", ".."), ("idempotency-key", "one")];
        node.http().request_with_headers("POST", path, &headers, body).unwrap().json()
    };
    assert!(once().is_string() && once() == once());
    assert_eq!(send("GET", "", b"").1, json!({"keys": ["..", "a/b"], "cursor": null}));
}

async fn the_rust_stub_is_the_modules_and_a_hold_times_out_after_its_leader_is_killed(
    language: Language,
) {
    let mut cluster = Cluster::start();
    deploy_seats(language, &cluster.node(0).endpoint());
    let generated = stdout_of(&mut with_seats(language, "generate --lang rust"));
    let mut expected = include_str!("../../../../libs/interface/tests/stubs/seats.rs").to_owned();
    if matches!(language, Language::TypeScript) {
        // A method in Rust lists all errors of its enum, and one in TypeScript those that it throws.
        for own in ["`taken`", "`not_held`, `wrong_token`"] {
            expected = expected.replacen(
                "Errors: `taken`, `not_held`, `wrong_token`",
                &format!("Errors: {own}"),
                1,
            );
        }
    }
    assert_eq!(generated, expected);

    let connected = cluster.client().await;
    let shows = stub::Objects::new(&connected.keyspace("seats"));
    let (hamlet, mut watch) = (shows.at("hamlet"), shows.watch_all().await.unwrap());
    let token = hamlet.hold("A7", "ada", None).await.unwrap();
    let taken = hamlet.hold("A7", "bob", None).await.unwrap_err();
    assert_eq!(taken.name(), Some(stub::ErrorName::Taken));
    hamlet.confirm("A7", &token).await.unwrap();
    hamlet.hold("A8", "bob", Some(2)).await.unwrap();
    let shard = connected.admin().keyspace("seats").await.unwrap().shards.remove(0);
    cluster.kill(cluster.leader_of(&shard).await);
    while !matches!(watch.next().await.unwrap(), (_, stub::Change::Released { .. })) {}
    assert_eq!(hamlet.taken().await.unwrap(), ["A7"]);

    // Two replicas have logged the sale, and the third is down.
    let logs = client(&cluster.endpoints().join(","), "--keyspace seats plugin logs");
    assert!(logs.lines().count() == 1 && logs.ends_with("A7 of hamlet is sold to ada\n"), "{logs}");
    assert_eq!(client(&cluster.endpoints().join(","), "plugin logs"), "");
}

async fn lists_tables_and_rows_are_paged_in_full_through_a_node_without_a_replica(
    language: Language,
) {
    let mut cluster = ClusterOptions::new().start();
    cluster.stop_balancer();
    deploy_seats(language, &cluster.node(0).endpoint());
    let connected = cluster.client().await;
    let shard = connected.admin().keyspace("seats").await.unwrap().shards.remove(0);
    client(&cluster.node(0).endpoint(), &format!("shard split {shard} --into {shard},half"));
    let outer = cluster.join(0);
    cluster.node_mut(outer).wait_until_ready();
    wait_for("the module to reach the new node", Duration::from_secs(60), || {
        (cluster.request(outer, "GET", "/ks/seats/openapi.json", "").status == 200).then_some(())
    });

    // The keys with a tag are in one slot, and the others are spread.
    let tagged = (0..1100).map(|n| format!("2{{t}}{n}"));
    let mut keys: Vec<_> = (0..300).map(|n| format!("{n}")).chain(tagged).collect();
    let objects = &connected.keyspace("seats").objects();
    let holds = keys.iter().map(|key| (&**key, 0)).chain((1..250).map(|seat| ("7", seat)));
    let hold = |(key, seat)| async move {
        objects
            .call(key, "hold", &format!(r#"{{"seat": "{seat:03}", "who": "w"}}"#))
            .await
            .map(drop)
    };
    stream::iter(holds).map(hold).buffer_unordered(64).try_collect::<()>().await.unwrap();
    keys.sort();

    let pages = |path: &str, within: &str, list: &str| {
        let (mut items, mut cursor) = (Vec::<Value>::new(), String::new());
        loop {
            let target = format!("/ks/seats/objects{path}&cursor={cursor}");
            let answer = cluster.request(outer, "GET", &target, "").json();
            let page = answer.pointer(within).unwrap_or_else(|| panic!("{answer}"));
            items.extend(page[list].as_array().unwrap().iter().cloned());
            let Some(next) = page["cursor"].as_str() else { return items };
            cursor = next.to_owned();
        }
    };
    for limit in [7, 100, 10_000] {
        assert_eq!(pages(&format!("?limit={limit}"), "", "keys"), keys, "{limit}");
    }
    let first = cluster.request(outer, "GET", "/ks/seats/objects?limit=10000", "").json();
    let slots = connected.admin().keyspace("seats").await.unwrap().slots;
    let slot = |key: &str| slot_of(key.as_bytes(), slots);
    let is_in_tags_slot = |key: &&Value| slot(key.as_str().unwrap()) == slot("{t}");
    assert_eq!(first["keys"].as_array().unwrap().iter().filter(is_in_tags_slot).count(), 1000);
    assert_eq!(pages("?prefix=29&limit=1", "", "keys").len(), 11);
    let seats = pages("/7?table=seats&limit=60", "/tables/seats", "rows");
    assert!(
        seats.iter().map(|row| row["key"].clone()).eq((0..250).map(|n| json!(format!("{n:03}"))))
    );

    let run = |words| client(&cluster.node(outer).endpoint(), &format!("--keyspace seats {words}"));
    assert_eq!(Vec::from_iter(run("object list").lines()), keys);
    assert_eq!(run("object list 1 --after 10 --limit 2"), "100\n101\n");
    // A timer's cause is a random value, which can begin like an object's key.
    let is_object = |row: &&str| row.split('\t').nth(1).is_some_and(|key| key.starts_with("\\x08"));
    assert_eq!(run("plugin rows").lines().filter(is_object).count(), keys.len());
    assert!(run("plugin rows {t}").matches("\t\\x082{t}").count() == 1100);
    assert_eq!(run("plugin rows --limit 3").lines().count(), 3);
    client(&cluster.node(0).endpoint(), "put greeting hello");
    assert!(client(&cluster.node(0).endpoint(), "plugin rows greeting").contains("hello"));
}

async fn generated_calls_get_the_answers_that_the_keyspaces_openapi_promises(language: Language) {
    let node = Node::start();
    deploy_seats(language, &node.endpoint());
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("schemathesis.toml"), "[parameters]\n\"path.key\" = \"hamlet\"")
        .unwrap();
    stdout_of(
        Command::new("schemathesis")
            .args(["run", &format!("{}/ks/seats/openapi.json", node.endpoint())])
            .args(["--url", &node.endpoint(), "--phases", "coverage,fuzzing"])
            .args(["--checks", "not_a_server_error,response_schema_conformance"])
            .args(["--seed", "1", "--max-examples", "10", "--generation-database", "none"])
            .args(["--workers", "1", "--suppress-health-check", "all", "--no-color"])
            .current_dir(folder.path()),
    );
    let shown = client(&node.endpoint(), "--keyspace seats plugin logs");
    assert!(!shown.contains("failed"), "{shown}");
}
