//! Calls to endpoints, by a plugin that no SDK restrains. Every address is that of a mock.

mod waiting;

use std::{
    collections::BTreeSet,
    fs,
    process::Command,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU16, Ordering},
        mpsc,
    },
    thread,
    time::Duration,
};

use futures::future::join_all;
use raft_kv_client::{Grantee, RaftKVClient};
use raft_kv_proto::{
    message,
    v1::{self, objects_client::ObjectsClient},
};
use raft_kv_sdk::http::{Request, Response};
use raft_kv_tests::{
    Metrics, MockEndpoint, Node, NodeOptions, Resolver, binary, eventually, wait_for,
};
use tempfile::TempDir;

const CALLER: &str = include_str!("../../fixtures/caller.wat");
const SECRET: &str = "s3cr3t";
const PATIENCE: Duration = Duration::from_secs(60);

struct Site {
    node: Node,
    client: RaftKVClient,
    folder: TempDir,
}

impl Site {
    async fn start(options: NodeOptions, file: &str) -> Self {
        let folder = TempDir::new().unwrap();
        let path = folder.path().join("endpoints.toml");
        fs::write(&path, file).unwrap();
        let node = options.shards(1).arg("--endpoints-file").arg(path).start();
        Site { client: node.client().await, node, folder }
    }

    fn deploy(&self, keyspace: &str, source: &str) -> String {
        let module = self.folder.path().join("caller.wasm");
        fs::write(&module, wat::parse_str(source).unwrap()).unwrap();
        let mut tool = Command::new(binary("raft-kv-plugin"));
        tool.args(["deploy", "--keyspace", keyspace, "--endpoints", &self.node.endpoint()]);
        let output = tool.arg(module).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    async fn tenant(&self, keyspace: &str, endpoints: &[&str]) -> Tenant {
        println!("{}", self.deploy(keyspace, CALLER));
        for name in endpoints {
            self.client.admin().grant(keyspace, Grantee::endpoint(*name)).await.unwrap();
        }
        Tenant(self.client.keyspace(keyspace))
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.folder.path().join(name), text).unwrap();
    }

    fn wait_for_error(&self, words: &str) {
        let outbox = wait_for(words, PATIENCE, || {
            let outbox = self.node.http().get("/ks/shop/outbox").unwrap().text();
            outbox.contains(words).then_some(outbox)
        });
        assert!(!outbox.contains(SECRET), "{outbox}");
    }

    fn wait_for_staleness(&self, expected: f64) {
        wait_for("the reload", PATIENCE, || {
            (Metrics::of(&self.node).sum("raftkv_endpoints_file_stale", &[]) == expected)
                .then_some(())
        });
    }
}

struct Tenant(RaftKVClient);

impl Tenant {
    /// The request's line is also the sending key.
    async fn send(&self, endpoint: &str, line: &str, payload: &str) {
        let mut command = vec![endpoint.len() as u8, line.len() as u8];
        command.extend([endpoint, line, payload].concat().bytes());
        self.0.apply(line, command).await.unwrap();
    }

    /// The outcome's kind, code and data.
    async fn outcome(&self, line: &str) -> String {
        let origin = eventually(line, PATIENCE, async || {
            Some(self.0.query(line, "?").await.unwrap()).filter(|origin| !origin.is_empty())
        })
        .await;
        let kind = ["done", "not kept", "refused", "unknown", "answered"][usize::from(origin[1])];
        let (code, data) = (u32::from_le_bytes(origin[2..6].try_into().unwrap()), &origin[11..]);
        assert!(data.len() <= 256 << 10);
        let text = format!("{kind} {code} {}", String::from_utf8_lossy(data));
        assert!(!text.contains(SECRET), "{text}");
        text
    }
}

fn entry(name: &str, mock: &MockEndpoint, settings: &str) -> String {
    format!("[endpoints.{name}]\nurl = '{}/{SECRET}/'\n{settings}\n", mock.url())
}

fn ok(_: &Request) -> Option<Response> {
    Some(Response::new(200))
}

/// The query lists the answers of the attempts; the last one repeats.
fn scripted(elsewhere: String) -> MockEndpoint {
    let seen = Mutex::new(Vec::new());
    MockEndpoint::start(move |request| {
        seen.lock().unwrap().push(request.path.clone());
        let attempt = seen.lock().unwrap().iter().filter(|path| **path == request.path).count();
        let step = request.path.rsplit('?').next()?.split(',').take(attempt).last()?;
        if step == "silence" {
            thread::sleep(PATIENCE);
        }
        let body = if request.path.contains("large") { "x".repeat(300_000) } else { "fine".into() };
        let response = Response::new(step.parse().ok()?).with_header("location", &elsewhere);
        let response = response
            .with_header("idempotent-replayed", request.path.contains("replayed").to_string());
        Some(
            response.with_header("set-cookie", SECRET).with_header("x-key", SECRET).with_body(body),
        )
    })
}

#[tokio::test]
async fn each_request_stays_at_its_endpoint_and_each_answer_has_its_outcome() {
    let other = MockEndpoint::start(ok);
    let mock = scripted(other.url());
    let settings = format!("headers.X-Key = '{SECRET}'\nretry-statuses = [423]");
    let file =
        entry("api", &mock, &settings) + &entry("hasty", &mock, &(settings + "\ntimeout = '1s'"));
    let (file, names) = (file.replacen("127.0.0.1", "api.test", 1), Resolver::create());
    names.set("api.test", Duration::ZERO, &["127.0.0.1"]);
    let options = names.node().env("http_proxy", other.url()).env("ALL_PROXY", other.url());
    let mut site = Site::start(options.env("NO_PROXY", "").env("no_proxy", ""), &file).await;
    let shop = site.tenant("shop", &["api", "hasty"]).await;
    let away = ["http://", "//", "@"]
        .map(|start| format!("GET {}", other.url().replace("http://", start)));
    let invalid = "refused 1000400 invalid_request";
    let rows = [
        ("api", "PUT /a/b?201", "X-Key: 1\nx_key: 2\nX-Own: 3\n\nbody", "done", "\n\nfine"),
        ("api", "POST ?200", "\n", "done", "location: "),
        ("api", "POST /?402", "\n", "refused 402", "fine"),
        ("api", "POST /?307", "\n", "unknown", "redirects are not followed"),
        ("api", "GET /large?200", "\n", "not kept", ""),
        ("api", "GET /large?400", "\n", "refused 400", "xxx"),
        ("api", "POST /?500,401,200", "\n", "done", ""),
        ("api", "POST /?408,429,200", "\n", "done", ""),
        ("api", "POST /?423,hang-up,200", "\n", "done", ""),
        ("api", "POST /?409,200", "\n", "done", ""),
        ("api", "POST /?hang-up,404", "\n", "unknown", "status 404"),
        ("api", "POST /?504,403", "\n", "unknown", "status 403"),
        ("api", "POST /?503,403", "\n", "unknown", "status 403"),
        ("api", "POST /?hang-up,402", "\n", "refused 402", ""),
        ("api", "POST /replayed?hang-up,409", "\n", "refused 409", ""),
        ("hasty", "POST /?409", "\n", "refused 409", ""),
        ("hasty", "POST /?silence,silence,409,200", "\n", "done", ""),
        ("api", "GET /a/../../b", "\n", invalid, "segment"),
        ("api", "GET /%2e%252E%2Fb", "\n", invalid, "segment"),
        ("api", &away[0], "\n", invalid, "one `/`"),
        ("api", &away[1], "\n", invalid, "one `/`"),
        ("api", &away[2], "\n", invalid, "one `/`"),
        ("api", "TRACE /trace", "\n", invalid, "method"),
        ("api", "GET /host", "Host: other\n\n", invalid, "header Host"),
        ("api", "GET /key", "idempotency_key: 1\n\n", invalid, "cannot set"),
        ("api", "GET /line", "A: 1\rB: 2\n\n", invalid, "line break"),
        ("api", "GET /empty", "", invalid, "empty line"),
    ];
    join_all(rows.map(|(endpoint, line, payload, ..)| shop.send(endpoint, line, payload))).await;
    for (_, line, _, kind, words) in rows {
        let outcome = shop.outcome(line).await;
        assert!(outcome.starts_with(kind) && outcome.contains(words), "{line}: {outcome:.300}");
    }

    let requests = mock.requests();
    let calls = requests.iter().map(|one| (one.header("idempotency-key").unwrap(), &one.path));
    let (calls, sent) =
        (BTreeSet::from_iter(calls), rows.iter().filter(|row| row.3 != invalid).count());
    assert_eq!(
        (calls.len(), BTreeSet::from_iter(calls.iter().map(|call| call.0)).len()),
        (sent, sent)
    );
    let put = requests.iter().find(|one| one.method == "PUT").unwrap();
    assert_eq!((&put.path, &put.body[..]), (&format!("/{SECRET}/a/b?201"), &b"body"[..]));
    let custom = put.headers.iter().filter(|(name, _)| name.starts_with('x'));
    assert_eq!(Vec::from_iter(custom.map(|(_, value)| value)), [SECRET, "3"]);
    assert_eq!(other.requests(), []);
    let labels = ["endpoint=\"api\"", "result=\"retry\""];
    assert_eq!(Metrics::of(&site.node).sum("raftkv_endpoint_attempts_total", &labels), 12.0);

    // A new leader doubts the calls of its predecessor, and only those.
    let (inherited, own) = ("POST /?silence,404", "POST /?404");
    shop.send("api", inherited, "\n").await;
    wait_for("the attempt", PATIENCE, || (mock.requests().len() > requests.len()).then_some(()));
    site.node.kill();
    site.node.restart();
    assert!(shop.outcome(inherited).await.starts_with("unknown"));
    shop.send("api", own, "\n").await;
    assert!(shop.outcome(own).await.starts_with("refused 404"));
}

#[tokio::test]
async fn an_endpoint_that_keeps_failing_is_named_until_it_answers() {
    let status = Arc::new(AtomicU16::new(502));
    let answer = Arc::clone(&status);
    let mock = MockEndpoint::start(move |_| Some(Response::new(answer.load(Ordering::Relaxed))));
    let site = Site::start(NodeOptions::new(), &entry("api", &mock, "")).await;
    let shop = site.tenant("shop", &["api"]).await;
    let is_named = || {
        let cluster = site.node.http().get("/admin/cluster").unwrap().text();
        cluster.contains("node1 keeps failing to call the endpoint api")
    };
    for number in 0..20 {
        shop.send("api", &format!("GET /{number}"), "\n").await;
    }
    wait_for("the fault", PATIENCE, || is_named().then_some(()));
    status.store(200, Ordering::Relaxed);
    wait_for("its end", PATIENCE, || (!is_named()).then_some(()));
}

#[tokio::test]
async fn the_file_and_its_cas_are_reloaded_and_a_faulty_one_changes_nothing() {
    let (mock, stranger) = (MockEndpoint::start_tls(ok), MockEndpoint::start_tls(ok));
    let options = NodeOptions::new().env("SSL_CERT_FILE", mock.ca().display().to_string());
    let site = Site::start(options, "[endpoints]").await;
    let shop = site.tenant("shop", &["api"]).await;
    let trust = |mock: &MockEndpoint| site.write("ca.pem", &fs::read_to_string(mock.ca()).unwrap());
    shop.send("api", "GET /1", "\n").await;
    site.wait_for_error("no endpoint api");
    trust(&stranger);
    site.write("endpoints.toml", &entry("api", &mock, "ca = 'ca.pem'\nheaders.Key = 'old'"));
    site.wait_for_error("certificate");
    trust(&mock);
    shop.outcome("GET /1").await;

    for (line, value, staleness) in [("GET /2", SECRET, 1.0), ("GET /3", "'new'", 0.0)] {
        site.write("endpoints.toml", &entry("api", &mock, &format!("headers.Key = {value}")));
        site.wait_for_staleness(staleness);
        shop.send("api", line, "\n").await;
        shop.outcome(line).await;
    }
    let requests = mock.requests();
    assert_eq!(
        Vec::from_iter(requests.iter().filter_map(|one| one.header("key"))),
        ["old", "old", "new"]
    );
    let log = site.node.stderr();
    assert!(log.contains("endpoints.toml: line 3") && !log.contains(SECRET), "{log}");
}

#[test]
fn a_faulty_file_is_refused_with_its_line_and_without_its_secrets() {
    let mock = MockEndpoint::start(ok);
    let path = mock.file("api", "");
    let with = |line| entry("api", &mock, line);
    for (text, code, words) in [
        (format!("\u{feff}{}", with("headers.A = '$'").replace('\n', "\r\n")), 0, "headers 1"),
        (String::new(), 2, "write only [endpoints]"),
        (with("").replace("endpoints.", ""), 2, "line 1: write each endpoint"),
        (with("").replace("http://", ""), 2, "line 2: the URL of api must start"),
        (with("").replace("//", "//me:$@"), 2, "put credentials in `headers`"),
        (with("headers = 'A: $'"), 2, "line 3: write headers"),
        (with("headers.'A: $' = ''"), 2, "line 3: a header's name"),
        (with("headers.A = “$”"), 2, "U+201C"),
        (with("headers = { A = '$', a = '$' }"), 2, "each header once"),
        (with("headers.Idempotency-Key = '$'"), 2, "the node sets"),
        (with("$ = '$'"), 2, "line 3: unknown key"),
        (with("timeout = '$'"), 2, "such as \"10s\""),
        (with("concurrency = 0"), 2, "1 to 256"),
        (with("rate = '600 / m'"), 0, "an attempt every 100ms"),
        (with("rate = 100"), 2, "line 3: write a rate with its unit"),
        (with("rate = '0/s'"), 2, "at least 1 in a day"),
        (with("calls-in-memory = 1"), 2, "16 to 1048576"),
        (with("trust-503 = true"), 0, "trust-503 true"),
        (with("trust-503 = '$'"), 2, "line 3: write true or false"),
        (with("retry-statuses = [200]"), 2, "300 to 599"),
        (with("ca = '$'"), 2, "requires a URL with https://"),
        (with("ca = '$'").replace("http:", "https:"), 2, "ca names no file"),
    ] {
        fs::write(&path, text.replace('$', SECRET)).unwrap();
        let mut node = Command::new(binary("raft-kv"));
        let output = node.args(["--print-config", "--endpoints-file", &path]).output().unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(said.contains(words) && !said.contains(SECRET), "{text}: {said}");
        assert_eq!(output.status.code(), Some(code), "{text}");
    }
}

#[tokio::test]
async fn calls_are_bounded_and_a_second_keyspace_does_not_wait_for_the_backlog_of_the_first() {
    // The bound of an endpoint, and that of the node without its reserve.
    for (concurrency, second_endpoint) in [(2, "api"), (224, "mail")] {
        let (release, released) = mpsc::channel::<()>();
        let released = Mutex::new(released);
        let mock = MockEndpoint::start(move |request| {
            _ = released.lock().unwrap().recv();
            ok(request)
        });
        let settings = format!("concurrency = {concurrency}\ntimeout = '5m'");
        let file = ["api", "more", "mail"].map(|name| entry(name, &mock, &settings)).concat();
        let site = Site::start(NodeOptions::new(), &file).await;
        let busy = site.tenant("busy", &["api", "more"]).await;
        let quiet = site.tenant("quiet", &[second_endpoint]).await;
        let arrived = |count| {
            wait_for("calls", PATIENCE, || Some(mock.requests()).filter(|all| all.len() >= count))
        };
        let lines = Vec::from_iter((0..concurrency + 100).map(|number| format!("GET /{number}")));
        let names =
            ["api", if second_endpoint == "api" { "api" } else { "more" }].into_iter().cycle();
        join_all(lines.iter().zip(names).map(|(line, name)| busy.send(name, line, "\n"))).await;
        arrived(concurrency);
        quiet.send(second_endpoint, "GET /quiet", "\n").await;
        // Its courier has reached a later message, so the call is in the line.
        quiet.send("ungranted", "GET /quiet", "\n").await;
        wait_for("the courier", PATIENCE, || {
            site.node
                .http()
                .get("/ks/quiet/outbox")
                .unwrap()
                .text()
                .contains("keyspace grant")
                .then_some(())
        });
        let is_served = (1..50).any(|freed| {
            if second_endpoint == "api" {
                release.send(()).unwrap();
            }
            let all = arrived(concurrency + freed);
            assert_eq!(all.len(), concurrency + freed);
            all.last().unwrap().path.ends_with("quiet")
        });
        assert!(is_served, "{concurrency}");
        drop(release);
        join_all(lines.iter().map(|line| busy.outcome(line))).await;
    }
}

#[tokio::test]
async fn deploy_knows_grants_handlers_and_callbacks_and_a_full_outbox_is_a_final_refusal() {
    let site = Site::start(NodeOptions::new(), "[endpoints]").await;
    let shop = site.tenant("shop", &["api"]).await;
    let again = site.deploy("shop", CALLER);
    let renamed = CALLER.replace("0.1.0", "0.2.0").replace("reserve", "a").replace("charged", "b");
    let renamed = site.deploy("shop", &renamed);
    let openapi = site.node.http().get("/ks/shop/openapi.json").unwrap().text();
    for (text, words, is_there) in [
        (&again, "keyspace grant shop --endpoint mail", true),
        (&again, "keyspace grant shop --to default", true),
        (&again, "--endpoint api", false),
        (&renamed, "messages under way cannot call reserve", true),
        (&renamed, "messages under way cannot reply to charged", true),
        (&openapi, "/fill", true),
        (&openapi, "reserve", false),
        (&openapi, "charged", false),
    ] {
        assert_eq!(text.contains(words), is_there, "{words}: {text}");
    }

    let full = site.node.http().request("POST", "/ks/shop/objects/a/fill", b"{}").unwrap();
    assert_eq!(full.json()["error"]["name"], "outbox_full", "{}", full.text());
    assert_eq!((full.status, full.header("retry-after")), (429, None));
    let error = shop.0.objects().call("a", "fill", "{}").await.unwrap_err();
    assert_eq!(
        error.object_error().map(|error| (error.status, error.name)),
        Some((429, "outbox_full"))
    );
    let call = message!(v1::CallObjectRequest { key: "a".into(), method: "fill".into() });
    let mut call = tonic::Request::new(call);
    call.metadata_mut().insert("raftkv-keyspace", "shop".parse().unwrap());
    let status = ObjectsClient::new(site.node.channel().await).call(call).await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::ResourceExhausted);
}
