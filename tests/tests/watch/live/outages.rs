//! Whatever lasts outlives a proxy's pages and a restart, in the Rust client and on the command line.

use std::{
    net::SocketAddr,
    process::Stdio,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use futures::FutureExt;
use raft_kv_client::{Error, LockOptions, NewKeyspace, RaftKVClient};
use raft_kv_tests::{Metrics, Node, NodeOptions, binary, eventually};
use tokio::{
    io::{AsyncBufReadExt, BufReader, Lines, copy_bidirectional},
    net::{TcpListener, TcpStream},
    process::{Child, ChildStderr, ChildStdout, Command},
    sync::watch,
    time::timeout,
};

use super::{PATIENCE, boards, next, set};

/// A status and a body.
type Page = (u16, &'static str);
type Output<T> = Lines<BufReader<T>>;

const HTML: &str = "<html>Sign in to use this network</html>";
const HOLDER: &str = r#"{"op":"holder","lock":"l"}"#;

/// A proxy that answers with a page in place of the node. Each change cuts its connections.
struct Front {
    endpoint: String,
    page: watch::Sender<Option<Page>>,
    /// The paths that have got the present page.
    paths: Arc<Mutex<Vec<String>>>,
}

impl Front {
    async fn before(node: &Node) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (page, shown) = watch::channel(None);
        let endpoint = listener.local_addr().unwrap().to_string();
        let (paths, node) = (Arc::<Mutex<_>>::default(), node.address());
        let front = Front { endpoint, page, paths: paths.clone() };
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let (mut shown, paths) = (shown.clone(), paths.clone());
                let page = *shown.borrow_and_update();
                tokio::spawn(async move {
                    tokio::select! {
                        _ = shown.changed() => {}
                        _ = serve(client, node, page, &paths) => {}
                    }
                });
            }
        });
        front
    }

    fn show(&self, page: Option<Page>) {
        self.page.send_replace(page);
        self.paths.lock().unwrap().clear();
    }

    async fn is_asked(&self, path: &str, times: usize) {
        eventually(path, PATIENCE, async || {
            let paths = self.paths.lock().unwrap();
            (paths.iter().filter(|asked| asked.ends_with(path)).count() >= times).then_some(())
        })
        .await;
    }

    async fn client(&self, reports: &Arc<Mutex<String>>) -> RaftKVClient {
        let reports = reports.clone();
        let builder = RaftKVClient::builder().endpoints(&self.endpoint).direct(false);
        let report = move |error: &Error| reports.lock().unwrap().push_str(&error.to_string());
        builder.request_timeout(PATIENCE).on_retry(report).connect().await.unwrap()
    }

    fn run(&self, words: &str) -> (Child, Output<ChildStdout>, Output<ChildStderr>) {
        let mut command = Command::new(binary("raft-kv-client"));
        command.env("RAFT_KV_ENDPOINTS", &self.endpoint).kill_on_drop(true);
        command.arg("--no-direct").args(words.split(' '));
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let (out, err) = (child.stdout.take().unwrap(), child.stderr.take().unwrap());
        (child, BufReader::new(out).lines(), BufReader::new(err).lines())
    }
}

async fn serve(
    mut client: TcpStream,
    node: SocketAddr,
    page: Option<Page>,
    paths: &Mutex<Vec<String>>,
) -> Option<()> {
    let Some((status, body)) = page else {
        let mut node = TcpStream::connect(node).await.ok()?;
        return copy_bidirectional(&mut client, &mut node).await.ok().map(drop);
    };
    let mut connection = h2::server::handshake(client).await.ok()?;
    loop {
        let (request, mut respond) = connection.accept().await?.ok()?;
        paths.lock().unwrap().push(request.uri().path().to_owned());
        let head = hyper::Response::builder().status(status).body(()).unwrap();
        let mut sending = respond.send_response(head, false).ok()?;
        sending.send_data(Bytes::from_static(body.as_bytes()), true).ok()?;
    }
}

async fn create_locks(node: &Node) -> RaftKVClient {
    let client = node.client().await;
    client.admin().create_keyspace(NewKeyspace::new("locks").plugin("lock")).await.unwrap();
    client.keyspace("locks")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a compiler for wasm32: make test runs it if there is one"]
async fn streams_and_waits_outlast_pages_and_a_restart_and_report_them() {
    let mut node = boards().start();
    let (front, reports) = (Front::before(&node).await, Arc::default());
    let (direct, client) = (node.client().await, front.client(&reports).await);
    let hour = LockOptions::default().ttl(Duration::from_secs(3600));
    let held = create_locks(&node).await.lock_with("l", hour).await.unwrap();
    direct.admin().create_keyspace(NewKeyspace::new("pairs").plugin("kv")).await.unwrap();
    direct.objects().of_type("Job").call("j", "begin", r#"{"name":"r"}"#).await.unwrap();

    let mut changes = client.keyspace("pairs").watch("").await.unwrap();
    let mut numbers = client.objects().subscribe("a", "number", "{}").await.unwrap();
    assert_eq!(next(&mut numbers).await.unwrap(), 0);
    let (locks, jobs) = (client.keyspace("locks"), client.objects().of_type("Job"));
    let mut leaders = locks.election("l").observe();
    leaders.next().await.unwrap().unwrap();
    let lasting = tokio::spawn(async move {
        tokio::try_join!(
            changes.next(),
            numbers.next(),
            jobs.await_run("j", "r", Duration::MAX),
            leaders.next(),
        )
    });
    let faults = async {
        for page in [(404, HTML), (200, HTML), (404, ""), (408, HTML), (502, HTML)] {
            front.show(Some(page));
            for path in ["/Watch", "/Subscribe", "Workflows/Wait", "StateMachine/Wait"] {
                front.is_asked(path, 3).await;
            }
        }
        node.stop();
        front.show(None);
        node.restart();
        direct.keyspace("pairs").put("k", "v").await.unwrap();
        set(&node, 1);
        direct.objects().of_type("Job").call("j", "finish", r#"{"name":"r"}"#).await.unwrap();
        held.release().await.unwrap();
        Ok(())
    };
    let both =
        timeout(3 * PATIENCE, async { tokio::try_join!(lasting.map(Result::unwrap), faults) });
    let ((events, number, run, leader), ()) = Box::pin(both).await.unwrap().unwrap();
    assert_eq!((&events[0].key[..], &number[..]), (&b"k"[..], &b"1"[..]));
    assert_eq!((run.status.as_str(), leader), ("done", None));
    let reports = reports.lock().unwrap().clone();
    assert!(reports.contains("a proxy answered 404") && reports.contains("a proxy answered 200"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_page_renews_no_lock_and_ends_no_wait_for_one() {
    let node = NodeOptions::new().shards(1).start();
    create_locks(&node).await;
    let front = Front::before(&node).await;
    let locks = front.client(&Arc::default()).await.keyspace("locks");
    let options = LockOptions::default().ttl(Duration::from_secs(5));
    let held = locks.lock_with("l", options).await.unwrap();
    let (_, index) = locks.wait("l", HOLDER, 0, Duration::ZERO).await.unwrap();
    let queries = || Metrics::of(&node).sum("raftkv_plugin_queries_total", &[r#"plugin="lock""#]);
    // The waiter's second query shows that its first was answered.
    let begun = queries() + 2.0;
    let waits = async {
        eventually("the waiter", PATIENCE, async || (queries() >= begun).then_some(())).await;
        front.show(Some((200, HTML)));
        let ending = async {
            held.lost().await;
            front.show(None);
        };
        tokio::join!(locks.wait("l", HOLDER, index, PATIENCE), ending).0
    };
    let both = timeout(PATIENCE, async { tokio::try_join!(locks.lock("l"), waits) });
    let (taken, _) = Box::pin(both).await.unwrap().unwrap();
    assert!(taken.token() > held.token() && !held.is_held());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_on_the_command_line_names_the_cause_of_an_outage() {
    let node = NodeOptions::new().shards(1).start();
    let front = Front::before(&node).await;
    let (_child, mut events, mut warnings) = front.run("watch k --print-tokens --progress 1s");
    let steps = async {
        events.next_line().await.unwrap().unwrap();
        front.show(Some((404, HTML)));
        while !warnings.next_line().await.unwrap().unwrap().contains("a proxy answered 404") {}
        node.client().await.put("k", "back").await.unwrap();
        front.show(None);
        while !events.next_line().await.unwrap().unwrap().ends_with("back") {}
    };
    timeout(PATIENCE, steps).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a compiler for wasm32: make test runs it if there is one"]
async fn the_command_line_warns_of_a_page_and_goes_on() {
    let node = boards().start();
    let front = Front::before(&node).await;
    let (_child, mut results, mut warnings) = front.run("object subscribe a number");
    let steps = async {
        assert_eq!(results.next_line().await.unwrap().unwrap(), "0");
        front.show(Some((404, HTML)));
        let warning = warnings.next_line().await.unwrap().unwrap();
        assert!(warning.starts_with("warning: retrying after a failure"), "{warning}");
        front.is_asked("/Subscribe", 6).await;
        set(&node, 1);
        front.show(None);
        assert_eq!(results.next_line().await.unwrap().unwrap(), "1");
    };
    timeout(PATIENCE, steps).await.unwrap();
}
