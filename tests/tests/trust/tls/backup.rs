//! Backup, restore and recovery through the command line, with TLS, a port for peers, and users.

use raft_kv_proto::{
    message,
    v1::{RestoreShardRequest, restore_shard_request::Step},
};
use raft_kv_tests::ReservedPort;

use super::{cluster::neighbouring_ports, *};

/// Two nodes with all of TLS. The user alice is an administrator; bob monitors, and writes keys under `k`.
struct Secured {
    nodes: [Node; 2],
    pki: Pki,
    _ports: [[ReservedPort; 2]; 2],
}

impl Secured {
    async fn start() -> Self {
        let (pki, ports) = (Pki::new(), [neighbouring_ports(), neighbouring_ports()]);
        pki.certs(&["client", "bob"]);
        let users = pki.file("users.toml");
        for words in [
            "add alice --certificate alice --admin",
            "add bob --certificate bob --monitor --write k",
        ] {
            let command = ["user", "--auth-file", users.as_str()];
            let ran = cli::run("127.0.0.1:1", command.into_iter().chain(words.split(' ')));
            assert_eq!(ran.code, 0, "{}", ran.stderr);
        }
        let list = format!("node1={},node2={}", ports[0][0].address(), ports[1][0].address());
        let nodes = [0, 1].map(|place| {
            let id = format!("node{}", place + 1);
            let mut node = NodeOptions::new().shards(2).arg("--node-id").arg(&id).create();
            node.set_address(ports[place][0].address());
            node.add_env("RAFT_KV_CLUSTER", list.as_str());
            node.add_env("RAFT_KV_PEERS_PORT_OFFSET", "1");
            node.add_env("RAFT_KV_AUTH_FILE", users.as_str());
            pki.secure(&mut node, &id);
            node.launch();
            node
        });
        for node in &nodes {
            pki.wait_until_ready(node).await;
        }
        Secured { nodes, pki, _ports: ports }
    }

    /// Runs the command line as a user at a node; checks the exit code, and returns the output.
    #[track_caller]
    fn run(&self, (user, place): (&str, usize), words: &[&str], code: i32) -> String {
        let (ca, (certificate, key)) = (self.pki.file("ca.crt"), self.pki.pair(user));
        let tls = ["--cacert", ca.as_str(), "--cert", certificate.as_str(), "--key", key.as_str()];
        let ran = cli::run(&self.nodes[place].address().to_string(), words.iter().chain(&tls));
        assert_eq!(ran.code, code, "{words:?} as {user}: {ran:?}");
        ran.text()
    }
}

const ALICE: (&str, usize) = ("alice", 0);
const BOB: (&str, usize) = ("bob", 1);
const DENIED: i32 = 5;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_an_administrator_backs_up_and_restores_a_cluster_with_tls_and_users() {
    let old = Secured::start().await;
    old.run(BOB, &["put", "key", "value"], 0);
    let folder = old.pki.file("backup");
    old.run(BOB, &["backup", "create", &folder], DENIED);
    old.run(ALICE, &["backup", "create", &folder], 0);
    assert_says(old.run(ALICE, &["backup", "verify", &folder], 0), "is intact");

    let new = Secured::start().await;
    new.run(BOB, &["restore", &folder], DENIED);
    new.run(BOB, &["restore", "--abort"], DENIED);
    new.run(BOB, &["get", "key"], 1);
    new.run(ALICE, &["restore", &folder], 0);
    new.run(BOB, &["backup", "compare", &folder], DENIED);
    new.run(ALICE, &["backup", "compare", &folder], 0);
    assert_eq!(new.run(BOB, &["get", "key"], 0), "value\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovered_cluster_keeps_its_certificates_and_takes_a_new_node_with_them() {
    let mut secured = Secured::start().await;
    secured.run(BOB, &["put", "key", "value"], 0);
    for node in &mut secured.nodes {
        node.kill();
        node.remove_env("RAFT_KV_CLUSTER");
    }
    let [survivor, lost] = &mut secured.nodes;
    let recovered = cli::offline("recover", survivor.data_dir(), &["--confirm"]);
    assert_says(recovered.text(), "belongs to the new cluster");
    survivor.launch();
    secured.pki.wait_until_ready(survivor).await;
    fs::remove_dir_all(lost.data_dir()).unwrap();
    lost.forget_birth();
    lost.add_env("RAFT_KV_JOIN", format!("https://{}", survivor.address()));
    lost.launch();
    secured.pki.wait_until_ready(lost).await;
    assert_eq!(secured.run(BOB, &["get", "key", "--no-direct"], 0), "value\n");
    secured.run(BOB, &["restore", "--abort"], DENIED);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backup_of_a_cluster_that_requires_certificates_is_not_restored_into_an_open_one() {
    let pki = Pki::new();
    let (source, guarded) = (pki.node().await, pki.node().await);
    let open = NodeOptions::new().shards(1).start();
    let (ca, (certificate, key)) = (pki.file("ca.crt"), pki.pair("alice"));
    let as_alice = |node: &Node, line: &str| {
        let line = format!("{line} --cacert {ca} --cert {certificate} --key {key}");
        let ran = cli::run(&node.address().to_string(), line.split(' '));
        assert_eq!(ran.code, 0, "{line}: {ran:?}");
        ran.text()
    };
    let [single, set] = ["single", "set"].map(|name| pki.file(name));
    as_alice(&source, "put key secret");
    as_alice(&source, &format!("backup create {single}"));
    as_alice(&source, &format!("backup create {set} --all-keyspaces"));
    for backup in [&single, &set] {
        let ran = cli::run(&open.endpoint(), ["restore", backup]);
        assert!(ran.code == 3 && ran.stderr.contains("--tls-client-ca"), "{ran:?}");
    }
    let admin = open.client().await.admin();
    let (group, step) = (admin.cluster().await.unwrap().shards[0].group, Step::Begin.into());
    let begin = message!(RestoreShardRequest { group, step, needs_credentials: true });
    let refused = admin.restore_shard(begin).await.unwrap_err().to_string();
    assert!(refused.contains("would serve its data to anyone"), "{refused}");

    as_alice(&guarded, &format!("restore {set}"));
    assert_eq!(as_alice(&guarded, "get key").trim(), "secret");
    assert_eq!(cli::run(&open.endpoint(), ["restore", &single, "--allow-open"]).code, 0);
}
