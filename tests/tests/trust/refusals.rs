//! Every kind of refusal reaches a client that writes its whole body before it reads, in each protocol.

mod client;

use std::net::SocketAddr;

use raft_kv_client::Operation;
use raft_kv_tests::{
    Node, NodeOptions, ReservedPort, grpc,
    http::{RawConnection, Response},
    wait_for,
};
use tonic::{Code, Status};

use crate::{
    tls::{Pki, SOON, cluster::neighbouring_ports},
    users::Users,
};
use client::{Call, Protocol};

const SMALL: usize = 2 << 10;
/// More than the buffers of a socket, and than the window of an HTTP/2 stream.
const LARGE: usize = 4 << 20;

/// A request, and its refusal.
#[derive(Clone, Copy)]
struct Row<'a> {
    call: Call<'a>,
    /// Words of the message.
    says: &'a str,
    /// The status and the code of the JSON error. None if only gRPC is refused in this way.
    json: Option<(u16, &'a str)>,
    /// The code and the name of the detail. None if gRPC is not refused in this way.
    grpc: Option<(Code, &'a str)>,
    /// Whether a `HEAD` is refused alike.
    refuses_head: bool,
    /// The lengths of the values that gRPC is refused with.
    grpc_bytes: &'a [usize],
}

impl<'a> Row<'a> {
    /// A put whose refusal says this.
    fn put(says: &'a str) -> Self {
        let (path, rpc) = ("/kv/key", "/raftkv.v1.Kv/Put");
        let call = Call { path, rpc, header: None, tls: None, stalls: false };
        Row { call, says, json: None, grpc: None, refuses_head: true, grpc_bytes: &[SMALL, LARGE] }
    }

    fn exhausted(bound: &'a str) -> Self {
        let row = Row::put(bound).json(429, "resource_exhausted");
        row.grpc(Code::ResourceExhausted, "ResourceExhausted")
    }

    fn unauthenticated(says: &'a str) -> Self {
        Row::put(says).json(401, "unauthenticated").grpc(Code::Unauthenticated, "Unauthenticated")
    }

    fn to(self, path: &'a str) -> Self {
        Row { call: Call { path, rpc: path, ..self.call }, ..self }
    }

    fn with(self, name: &'a str, value: &'a str) -> Self {
        Row { call: Call { header: Some((name, value)), ..self.call }, ..self }
    }

    fn json(self, status: u16, code: &'a str) -> Self {
        Row { json: Some((status, code)), ..self }
    }

    fn grpc(self, code: Code, detail: &'a str) -> Self {
        Row { grpc: Some((code, detail)), ..self }
    }

    fn but_not_head(self) -> Self {
        Row { refuses_head: false, ..self }
    }

    /// Each protocol, method and length of a body that this row is tried with.
    fn cases(&self) -> Vec<(Protocol, &'static str, usize)> {
        let mut cases = Vec::new();
        if self.json.is_some() {
            for protocol in [Protocol::Http1, Protocol::Http2] {
                cases.extend([SMALL, LARGE].map(|bytes| (protocol, "PUT", bytes)));
                cases.extend(self.refuses_head.then_some((protocol, "HEAD", 0)));
            }
        }
        if self.grpc.is_some() {
            cases.extend(self.grpc_bytes.iter().map(|bytes| (Protocol::Grpc, "POST", *bytes)));
        }
        cases
    }

    fn is_met_by(&self, answer: &Response, protocol: Protocol, method: &str) -> bool {
        if protocol == Protocol::Grpc {
            let (code, detail) = self.grpc.unwrap();
            let headers = answer.headers.iter();
            let headers =
                headers.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
            return Status::from_header_map(&headers.collect()).is_some_and(|status| {
                status.code() == code
                    && status.message().contains(self.says)
                    && !status.details().is_empty()
                    && format!("{:?}", grpc::detail(&status)).starts_with(detail)
            });
        }
        let (status, code) = self.json.unwrap();
        answer.status == status
            && match method {
                "HEAD" => answer.body.is_empty(),
                _ => answer.error().0 == code && answer.error().1.contains(self.says),
            }
    }
}

async fn assert_refused(address: SocketAddr, rows: &[Row<'_>]) {
    let mut faults = Vec::new();
    for row in rows {
        assert!(!row.cases().is_empty(), "{} expects no answer", row.says);
        for (protocol, method, bytes) in row.cases() {
            let fault = match row.call.send(address, protocol, method, bytes).await {
                Ok(answer) if row.is_met_by(&answer, protocol, method) => continue,
                Ok(answer) => format!("{} {:?} {}", answer.status, answer.headers, answer.text()),
                Err(error) => error.to_string(),
            };
            faults.push(format!("{:?}, {protocol:?} {method} of {bytes} bytes: {fault}", row.says));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

fn options() -> NodeOptions {
    NodeOptions::new().default_plugin().shards(1)
}

/// A put that is admitted, and whose body the node waits for.
fn begin_put(node: &Node, bytes: usize) -> Option<RawConnection> {
    let mut connection = node.raw_http();
    let head = format!(
        "PUT /kv/key HTTP/1.1\r\nhost: localhost\r\ncontent-length: {bytes}\r\n\
         expect: 100-continue\r\n\r\n"
    );
    connection.send(head.as_bytes()).unwrap();
    (connection.receive().unwrap().status == 100).then_some(connection)
}

#[tokio::test]
async fn misdirected_and_oversized_requests_get_their_refusals() {
    let node = options().config("[limits]\nvalue-bytes = 1024\nrequest-bytes = 262144\n").start();
    let unknown = Row::put("does not have this method").grpc(Code::Unimplemented, "Unsupported");
    let not_allowed = Row::put("is not a method").json(405, "method_not_allowed").but_not_head();
    let rows = [
        Row::put("the header Host").with("host", "other.example").json(403, "cross_site"),
        Row::put("other sites").with("origin", "http://other.example").json(403, "cross_site"),
        Row::put("meant for cluster")
            .with("raftkv-cluster", "other")
            .json(421, "other_cluster")
            .grpc(Code::FailedPrecondition, "OtherCluster"),
        Row::put("there is no keyspace other")
            .with("raftkv-keyspace", "other")
            .json(404, "unknown_keyspace")
            .grpc(Code::NotFound, "NotFound"),
        Row::put("a keyspace's name has")
            .with("raftkv-keyspace", "Other")
            .json(400, "invalid_argument")
            .grpc(Code::InvalidArgument, "InvalidArgument"),
        Row::put("-bytes)")
            .json(413, "invalid_argument")
            .grpc(Code::InvalidArgument, "InvalidArgument")
            .but_not_head(),
        Row::put("is unknown").to("/kv/key?new=1").json(400, "invalid_argument"),
        Row::put("there is nothing at").to("/new").json(404, "unknown_path"),
        unknown.to("/raftkv.v1.Kv/New"),
        unknown.to("/other.Service/New"),
        not_allowed.to("/status"),
        not_allowed.to("/healthz"),
    ];
    assert_refused(node.address(), &rows).await;
}

#[tokio::test]
async fn callers_without_a_token_or_role_get_their_refusals_in_the_order_of_the_checks() {
    let users = Users::new();
    let monitor = format!("Bearer {}", users.edit("add watcher --monitor"));
    let node = users.node().start();
    let rows = [
        Row::unauthenticated("no credentials"),
        Row::unauthenticated("no credentials").to("/new"),
        Row::unauthenticated("the token is not valid").with("authorization", "Bearer mistyped"),
        Row::put("watcher")
            .with("authorization", &monitor)
            .json(403, "permission_denied")
            .grpc(Code::PermissionDenied, "PermissionDenied"),
        Row::put("meant for cluster").with("raftkv-cluster", "other").json(421, "other_cluster"),
    ];
    assert_refused(node.address(), &rows).await;
}

#[tokio::test]
async fn callers_without_tls_or_on_the_wrong_port_get_their_refusals() {
    let (pki, [clients, peers]) = (Pki::new(), neighbouring_ports());
    let mut node = options().create();
    node.set_address(clients.address());
    node.add_env("RAFT_KV_PEERS_PORT_OFFSET", "1");
    pki.secure(&mut node, "node1");
    node.launch();
    pki.wait_until_ready(&node).await;
    let of_node =
        |says| Row::put(says).to("/raftkv.v1.Raft/Meet").grpc(Code::FailedPrecondition, "Conflict");
    let (anonymous, mut uncertified) = (pki.anonymous(), Row::unauthenticated("certificate"));
    uncertified.call.tls = Some(&anonymous);
    let plain = Row::unauthenticated("requires TLS").json(400, "tls_required");
    pki.issue_expired("old", None);
    let (old, mut expired) = (pki.client_with(pki.pair("old")), Row::unauthenticated("expired"));
    expired.call.tls = Some(&old);
    let rows = [plain, uncertified, expired, of_node("only clients")];
    assert_refused(clients.address(), &rows).await;
    let of_client = Row::put("only other nodes").json(404, "unknown_path");
    let rows = [of_client.grpc(Code::Unimplemented, "Unsupported"), of_node("requires TLS")];
    assert_refused(peers.address(), &rows).await;
}

#[tokio::test]
async fn a_caller_beyond_its_rate_gets_its_refusals() {
    let node = options().config("[caller-limits]\nbytes-per-second = 100\n").start();
    // The debt lasts for an hour.
    assert_eq!(node.http().request("PUT", "/kv/key", &vec![0; 1 << 20]).unwrap().status, 200);
    assert_refused(node.address(), &[Row::exhausted("(caller-bytes)")]).await;

    let node = options().config("[caller-limits]\nrequests-per-second = 1\n").start();
    node.client().await.batch(vec![Operation::get("key"); 1_000]).await.unwrap();
    assert_refused(node.address(), &[Row::exhausted("(caller-requests)")]).await;
}

#[tokio::test]
async fn a_caller_with_too_many_connections_gets_its_refusals() {
    let node =
        options().config("[caller-limits]\nconnections = 1\n[server]\nsilence-ms = 600000\n");
    let node = node.start();
    let _first = wait_for("a connection", SOON, || begin_put(&node, 1));
    assert_refused(node.address(), &[Row::exhausted("(caller-connections)")]).await;
}

#[tokio::test]
async fn a_body_that_stalls_gets_its_refusals() {
    let node = options().config("[server]\nsilence-ms = 1000\n").start();
    let mut row = Row::put("(silence-ms)").json(408, "request_timeout").but_not_head();
    row.call.stalls = true;
    assert_refused(node.address(), &[row.grpc(Code::DeadlineExceeded, "OutcomeUnknown")]).await;
}

#[tokio::test]
async fn a_body_that_finds_no_room_gets_its_refusals() {
    let node = options().config("[server]\nmax-incoming-bytes = 134217728\nsilence-ms = 600000\n");
    let node = node.start();
    let mut begun: Vec<_> = (0..16).map(|_| begin_put(&node, 8 << 20).unwrap()).collect();
    for connection in &mut begun {
        connection.send(&vec![0; (8 << 20) - 1]).unwrap();
    }
    wait_for("the room to fill", SOON, || {
        (node.http().request("PUT", "/kv/key", &[0; 17]).unwrap().status == 429).then_some(())
    });
    // A message that arrives in one piece is never held, and needs no room.
    let row = Row { grpc_bytes: &[LARGE], ..Row::exhausted("(max-incoming-bytes)") };
    assert_refused(node.address(), &[row.but_not_head()]).await;
}

#[tokio::test]
async fn a_body_that_is_drained_after_its_answer_counts_among_its_callers_streams() {
    let node =
        options().config("[caller-limits]\nstreams = 1\n[server]\nsilence-ms = 600000\n").start();
    let mut unfinished = wait_for("a stream", SOON, || {
        let mut connection = node.raw_http();
        connection
            .send(b"PUT /new HTTP/1.1\r\nhost: localhost\r\ncontent-length: 1\r\n\r\n")
            .unwrap();
        (connection.receive().unwrap().status == 404).then_some(connection)
    });
    assert_refused(node.address(), &[Row::exhausted("(caller-streams)")]).await;
    unfinished.send(b"x").unwrap();
    wait_for("the stream to end", SOON, || {
        (node.http().get("/kv/key").ok()?.status == 404).then_some(())
    });
}

#[tokio::test]
async fn callers_of_a_full_node_get_their_refusals() {
    // Of eight connections, two are kept for nodes.
    for (bound, limit, taken) in [("max-requests", 2, 2), ("max-connections", 8, 6)] {
        let node = options().config(&format!("[server]\n{bound} = {limit}\nsilence-ms = 600000\n"));
        let node = node.start();
        let _begun: Vec<_> =
            (0..taken).map(|_| wait_for("a slot", SOON, || begin_put(&node, 1))).collect();
        assert_refused(node.address(), &[Row::exhausted(bound)]).await;
    }
}

#[tokio::test]
async fn callers_of_a_node_that_waits_for_its_cluster_get_their_refusals() {
    let (mut node, absent) =
        (options().arg("--node-id").arg("node1").create(), ReservedPort::take());
    node.add_env("RAFT_KV_CLUSTER", format!("node1={},node2={}", node.address(), absent.address()));
    node.launch();
    wait_for("the node to name the absent one", SOON, || {
        let answer = node.is_listening().then(|| node.http().get("/readyz"))?.ok()?;
        answer.text().contains("node2").then_some(())
    });
    let row = Row::put("node2").json(503, "not_ready").grpc(Code::Unavailable, "NodeUnavailable");
    assert_refused(node.address(), &[row]).await;
}
