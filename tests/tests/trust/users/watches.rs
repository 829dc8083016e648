//! Watches and waiting queries that outlast their roles or credentials.

use raft_kv_plugin_kv::protocol::Query;
use raft_kv_proto::{message, v1};
use raft_kv_tests::{grpc, wait_for};
use tonic::Code;

use super::{PATIENCE, Users, send, signed};

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_watch_or_waiting_query_learns_of_no_further_write() {
    let users = Users::new();
    let [alice, bob, carol] = ["alice", "bob", "carol"]
        .map(|name| users.edit(&format!("add {name} --read= --write other")));
    let node = users.node().config("[server]\nmax-watches = 3\n").start();
    let channel = node.channel().await;
    for (token, change, code, name) in [
        (alice, "revoke alice --read=", Code::PermissionDenied, "permission_denied"),
        (bob, "rotate bob", Code::Unauthenticated, "unauthenticated"),
        (carol, "remove carol", Code::Unauthenticated, "unauthenticated"),
    ] {
        let request = Query::Get { key: b"k" }.encode().into();
        let mut wait = message!(v1::WaitRequest {
            key: "k".into(),
            request,
            after_index: 0,
            wait_ms: 300_000
        });
        let mut machine = grpc::state_machine(channel.clone());
        wait.after_index =
            machine.wait(signed(&token, wait.clone())).await.unwrap().get_ref().index;
        let watch = message!(v1::WatchRequest { key: "k".into(), progress_ms: 60_000 });
        let watch = grpc::kv(channel.clone()).watch(signed(&token, watch)).await;
        let mut watch = watch.unwrap().into_inner();
        watch.message().await.unwrap();
        let mut http = node.raw_http();
        let headers = format!("host: localhost\r\nauthorization: Bearer {token}\r\n\r\n");
        http.send(format!("GET /watch?key=k&progress=60s HTTP/1.1\r\n{headers}").as_bytes())
            .unwrap();
        let are_open = || (users.metric(&node, "raftkv_watchers") == 2.0).then_some(());
        wait_for("both watches", PATIENCE, are_open);
        // The limit admits one more query, so the refusal of one shows that the other was admitted.
        let waits = [machine.clone(), machine].map(|mut machine| {
            let wait = signed(&token, wait.clone());
            tokio::spawn(async move { machine.wait(wait).await.unwrap_err().code() })
        });
        let (refused, _, mut waiting) = futures::future::select_all(waits).await;
        assert_eq!(refused.unwrap(), Code::ResourceExhausted);

        users.change(&node, change);
        assert_eq!(send(&node, &users.root, "PUT /kv/k", "secret").status, 200);
        assert_eq!(watch.message().await.unwrap_err().code(), code, "{change}");
        assert_eq!(waiting.remove(0).await.unwrap(), code, "{change}");
        let text = http.receive().unwrap().text();
        let end = format!("\n\nevent: error\ndata: {{\"error\":{{\"code\":\"{name}\"");
        assert!(text.contains(&end) && !text.contains("secret"), "{text}");
    }
}
