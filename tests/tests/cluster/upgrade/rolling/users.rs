//! A cluster of the previous release moves from files of users to replicated users.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    thread,
    time::Duration,
};

use raft_kv_tests::{LoadOptions, cli, http::Connection};

use super::*;

/// The tokens of the file's users, and of one that the file has lost.
#[derive(Clone)]
struct Tokens {
    root: String,
    writer: String,
    reader: String,
    leaver: String,
    revoked: String,
}

impl Tokens {
    fn write_to(file: &str) -> Self {
        let edit = |words: &str| {
            let command = ["user", "--auth-file", file].into_iter().chain(words.split(' '));
            let ran = cli::run("http://127.0.0.1:1", command);
            assert_eq!(ran.code, 0, "{words}: {}", ran.stderr);
            ran.text().trim().to_owned()
        };
        Tokens {
            root: edit("add root --admin"),
            revoked: edit("add writer --write load/"),
            writer: edit("rotate writer"),
            reader: edit("add reader --read="),
            leaver: edit("add leaver --admin"),
        }
    }
}

/// Asks every node again and again as each kind of caller.
struct Prober {
    is_done: Arc<AtomicBool>,
    /// Set just before the removal of `leaver`, and once that is confirmed.
    removal: Arc<[AtomicBool; 2]>,
    thread: thread::JoinHandle<usize>,
}

impl Prober {
    fn start(nodes: [SocketAddr; 3], tokens: Tokens) -> Self {
        let (is_done, removal) = (Arc::<AtomicBool>::default(), Arc::<[AtomicBool; 2]>::default());
        let (done, stages) = (Arc::clone(&is_done), Arc::clone(&removal));
        let thread = thread::spawn(move || {
            let mut decided = 0;
            for node in nodes.into_iter().cycle().take_while(|_| !done.load(SeqCst)) {
                for (token, route, expected) in [
                    ("", "GET /status", 401),
                    ("", "PUT /kv/intruder", 401),
                    (&tokens.revoked, "PUT /kv/load/intruder", 401),
                    (&tokens.reader, "PUT /kv/intruder", 403),
                    (&tokens.reader, "GET /whoami", 200),
                    (&tokens.writer, "GET /status", 403),
                    (&tokens.root, "GET /status", 200),
                ] {
                    let Some(status) = ask(node, token, route) else { continue };
                    // A node that has just started may have missed a token.
                    let is_early = status == 503 && token == tokens.revoked;
                    assert!(status == expected || is_early, "{route} at {node}: {status}");
                    decided += 1;
                }
                let was_confirmed = stages[1].load(SeqCst);
                match ask(node, &tokens.leaver, "GET /whoami") {
                    Some(401) => assert!(stages[0].load(SeqCst), "refused too early at {node}"),
                    Some(503) if was_confirmed => {}
                    Some(status) => assert!(status == 200 && !was_confirmed, "{status} at {node}"),
                    None => {}
                }
                // Leaves the cores to the nodes.
                thread::sleep(Duration::from_millis(5));
            }
            decided
        });
        Prober { is_done, removal, thread }
    }

    fn stop(self) -> usize {
        self.is_done.store(true, SeqCst);
        self.thread.join().unwrap()
    }
}

/// The status of a request; none if the node does not answer.
fn ask(node: SocketAddr, token: &str, route: &str) -> Option<u16> {
    let (method, target) = route.split_once(' ').unwrap();
    let bearer = format!("Bearer {token}");
    let headers = [("authorization", bearer.as_str())];
    let headers = if token.is_empty() { &[][..] } else { &headers[..] };
    let answer = Connection::open(node).ok()?.request_with_headers(method, target, headers, b"");
    answer.ok().map(|answer| answer.status)
}

/// Restarts each node in turn, while the others go on writing.
async fn restart_all(cluster: &mut Cluster, load: &Load, has_file: bool) {
    for place in 0..3 {
        let node = cluster.node_mut(place);
        node.stop();
        if !has_file {
            node.remove_env("RAFT_KV_AUTH_FILE");
        }
        load.wait_for_acknowledged(50).await;
        node.restart();
        load.wait_for_acknowledged(100).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the previous release: make upgrade-test"]
async fn files_of_users_become_replicated_users_under_load_without_a_wrong_decision() {
    let (installed, folder) = (Installed::new(Release::Previous), TempDir::new().unwrap());
    let file = folder.path().join("users.toml").display().to_string();
    let tokens = Tokens::write_to(&file);
    let node = NodeOptions::new().default_plugin();
    let node = node.env("RAFT_KV_AUTH_FILE", &file).program(installed.path());
    let mut cluster = ClusterOptions::new().node(node).create();
    cluster.launch_all();
    cluster.wait_until_ready();
    let endpoints = cluster.endpoints().join(",");
    let succeed = |line: &str| {
        let options = ["--timeout", "60s", "--token", &tokens.root];
        let ran = cli::run(&endpoints, options.into_iter().chain(line.split(' ')));
        assert_eq!(ran.code, 0, "{line}: {ran:?}");
    };

    let request_timeout = Duration::from_secs(20);
    let writer = RaftKVClient::builder().endpoints(cluster.endpoints()).token(&tokens.writer);
    let writer = writer.request_timeout(request_timeout).connect().await.unwrap();
    let options = LoadOptions { writers: 3, counters: 2, request_timeout, errors_allowed: false };
    let mut load = Load::start_on(&writer, options);
    let prober =
        Prober::start([0, 1, 2].map(|place| cluster.node(place).address()), tokens.clone());
    load.wait_for_acknowledged(100).await;

    installed.switch_to(Release::This);
    restart_all(&mut cluster, &load, true).await;
    let import = format!("user import {file}");
    for line in [&*import, "auth on", "auth max-age 1h", "auth max-age off"] {
        succeed(line);
        load.wait_for_acknowledged(50).await;
    }
    prober.removal[0].store(true, SeqCst);
    succeed("user remove leaver");
    prober.removal[1].store(true, SeqCst);
    restart_all(&mut cluster, &load, false).await;

    assert!(prober.stop() > 100);
    load.stop().await;
    load.check(&writer).await;
    for place in 0..3 {
        let address = cluster.node(place).address();
        assert_eq!(ask(address, &tokens.root, "GET /kv/intruder"), Some(404));
    }
}
