//! Conditions on a whole answer.

use raft_kv_client::{Call, Error};
use raft_kv_proto::v1::{self, transaction_call::Action, transactions_client::TransactionsClient};
use raft_kv_tests::{NodeOptions, cli};
use serde_json::json;

use crate::fixture::{SLOTS, key_in};

fn registers() -> NodeOptions {
    let module = wat::parse_str(include_str!("../../fixtures/register.wat")).unwrap();
    NodeOptions::new().plugin_module(module).shards(2).arg("--slots").arg(SLOTS.to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_one_of_two_writers_who_read_the_same_value_commits() {
    let node = registers().start();
    let (client, [low, high]) = (node.client().await, [0, 15].map(|slot| key_in(slot, "k")));
    for (seat, log) in [(&low, key_in(14, "log")), (&high, key_in(1, "log"))] {
        for old in ["", "ada"] {
            let check = Call::query(seat, "").expecting_exactly(old);
            let book = |who: &str| {
                let take = Call::command(seat, format!("{old}{who}"));
                client.transact([check.clone(), take, Call::command(&log, who)])
            };
            book("ada").await.unwrap();
            for second in [book("bob").await, client.transact([check.clone()]).await] {
                let failed = second.unwrap_err();
                assert!(
                    matches!((failed.call, &failed.error), (Some(0), Error::Conflict { .. })),
                    "{failed}"
                );
            }
            assert_eq!(client.query(&log, "").await.unwrap(), "ada");
        }
    }
    for (flag, code) in [("--expect-exact", 0), ("--expect-exact", 4), ("--expect", 2)] {
        let words = ["transact", &format!("c {flag} \"\" --query"), "c --command ada"];
        let ran = cli::run(&node.endpoint(), words);
        assert_eq!(ran.code, code, "{flag}");
        assert_eq!(ran.stderr.contains("not exactly the expected"), code == 4, "{}", ran.stderr);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_condition_passes_as_none() {
    let node = registers().start();
    // All have one Idempotency-Key.
    for (name, value, status) in [
        ("expect", json!(""), 400),
        ("expect", json!(null), 400),
        ("expect_exact", json!(null), 400),
        ("expect_base64", json!(""), 400),
        ("keyspace", json!("default"), 200),
        ("expect_exact", json!(""), 422),
        ("expect_exact_base64", json!("/w=="), 422),
    ] {
        let body = json!({"calls": [{"key": "k", "command": "x", name: value}]}).to_string();
        let id = [("idempotency-key", "a")];
        let answer = node.http().request_with_headers("POST", "/transact", &id, body.as_bytes());
        assert_eq!(answer.unwrap().status, status, "{body}");
    }
    let empty = node.client().await.transact([Call::query("k", "").expecting("")]).await;
    let empty = empty.unwrap_err();
    assert!(
        matches!((empty.call, &empty.error), (Some(0), Error::InvalidArgument { .. })),
        "{empty}"
    );

    let (mut request, mut call) = (v1::TransactRequest::default(), v1::TransactionCall::default());
    (call.key, call.action) = ("k".into(), Some(Action::Query("".into())));
    call.expect_exact = Some("x".into());
    request.calls.push(call);
    let refused = TransactionsClient::new(node.channel().await).transact(request).await;
    assert!(refused.unwrap_err().message().contains("TransactExact"));
}
