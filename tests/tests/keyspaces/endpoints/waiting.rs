//! Calls that wait: their limits, a service's advice, rates, and room for others.

use std::{
    io::Write,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Instant,
};

use flate2::{Compression, write::GzEncoder};
use raft_kv_tests::{WallClock, cli};

use super::*;

impl Site {
    /// The keyspace `shop`, whose plugin takes the last response.
    async fn shop(&self) -> Tenant {
        let source = CALLER
            .replace(r#""send" (func $send (param"#, r#""send_for" (func $send (param i32 i32"#)
            .replace("(call $send", "(call $send (i32.const 0) (i32.const 0)");
        println!("{}", self.deploy("shop", &source));
        self.client.admin().grant("shop", Grantee::endpoint("api")).await.unwrap();
        Tenant(self.client.keyspace("shop"))
    }

    /// The number of messages that a command of `outbox` covers.
    fn outbox(&self, words: &str) -> usize {
        let words = format!("--keyspace shop --output json outbox {words}");
        let ran = cli::run(&self.node.endpoint(), words.split(' '));
        assert_eq!(ran.code, 0, "{words}: {}", ran.stderr);
        ran.json().len()
    }

    fn await_outbox(&self, words: &str, count: usize) {
        wait_for(words, PATIENCE, || (self.outbox(words) == count).then_some(()));
    }
}

fn gzip(plain: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

/// The path's first segment names a behaviour.
fn advising(request: &Request, is_first: bool) -> Option<Response> {
    let with =
        |status, name, value| Response::new(status).with_header(name, value).with_body("why");
    let zipped = |body: Vec<u8>| with(200, "content-encoding", "gzip").with_body(body);
    Some(match request.path.split('/').nth(2)? {
        "limited" if is_first => with(429, "retry-after", "1.5"),
        "secondary" if is_first => with(403, "retry-after", "1"),
        "locked" if is_first => with(400, "x-should-retry", "true"),
        "tomorrow" => with(429, "retry-after", "86000"),
        "useless" => with(500, "stripe-should-retry", "false"),
        "stored" => with(500, "idempotent-replayed", "true"),
        "broken" => with(500, "x-trace", "7"),
        "busy" => with(503, "x-trace", "7").with_header("retry-after", "0"),
        "gateway" => Response::new(524),
        "conflict" => Response::new(409),
        "moved" => with(301, "location", "/elsewhere"),
        "silent" => {
            thread::sleep(PATIENCE);
            return None;
        }
        "gzip" => zipped(gzip(b"plain text")),
        "bomb" => zipped(gzip(&vec![0; 8 << 20])),
        "damaged" => zipped(gzip(b"plain text")[..15].to_vec()),
        "empty" => zipped(Vec::new()),
        _ => Response::new(200),
    })
}

#[tokio::test]
async fn a_call_follows_its_own_limits_and_the_advice_of_its_service() {
    let arrivals = Arc::new(Mutex::new(Vec::<(String, Instant)>::new()));
    let seen = Arc::clone(&arrivals);
    let mock = MockEndpoint::start(move |request| {
        let is_first = seen.lock().unwrap().iter().all(|(path, _)| *path != request.path);
        seen.lock().unwrap().push((request.path.clone(), Instant::now()));
        advising(request, is_first)
    });
    let file = format!("[endpoints.api]\nurl = '{}/v1'\ntimeout = '5m'", mock.url());
    let site = Site::start(NodeOptions::new(), &file).await;
    let shop = site.shop().await;
    let long_key = format!("Idempotency-Key: {}\n\n", "k".repeat(300));
    let gave_up = "refused 1000412 gave_up: its deadline passed before any attempt";
    // The endpoint, the path, the headers, the outcome's beginning and a part of it, and the attempts.
    let rows = [
        ("api", "/limited", "\n", "done", "", 2),
        ("api", "/secondary", "\n", "done", "", 2),
        ("api", "/locked", "\n", "done", "", 2),
        ("api", "/useless", "\n", "answered", "retry is useless", 1),
        ("api", "/stored", "\n", "answered", "why", 1),
        ("api", "/moved", "\n", "answered", "location: /elsewhere", 1),
        ("api", "/busy", "$attempts: 3\n\n", "refused 503", "x-trace: 7", 3),
        ("api", "/broken", "$attempts: 2\n\n", "answered", "x-trace: 7", 2),
        ("api", "/gateway", "$attempts: 1\n\n", "answered", "may have had an effect", 1),
        ("api", "/conflict", "$attempts: 2\n\n", "answered", "may have had an effect", 2),
        ("api", "/tomorrow", "$within: 3600000\n\n", "refused 429", "retry-after", 1),
        ("api", "/silent", "$timeout: 3000\n$attempts: 1\n\n", "unknown", "within 3s", 1),
        ("api", "/late", "$deadline: 1\n\n", gave_up, "", 0),
        ("other", "/ungranted", "$within: 2000\n\n", gave_up, "no grant", 0),
        ("api", "/invalid", "$attempts: 0\n\n", "refused 1000400", "from 1", 0),
        ("api", "/own", "Idempotency-Key: charge-7\n\n", "done", "", 1),
        ("api", "/long", &long_key, "done", "", 1),
        ("api", "/gzip", "\n", "done", "\0\nplain text", 1),
        ("api", "/gzip/raw", "Accept-Encoding: gzip\n\n", "done", "content-encoding: gzip", 1),
        ("api", "/bomb", "\n", "not kept", "", 1),
        ("api", "/damaged", "\n", "done", "content-encoding: gzip", 1),
        ("api", "/empty", "\n", "done", "", 1),
    ];
    for (endpoint, path, payload, ..) in rows {
        shop.send(endpoint, &format!("GET {path}"), payload).await;
    }
    let times = |path: &str| {
        let all = arrivals.lock().unwrap();
        Vec::from_iter(all.iter().filter(|(of, _)| of[3..] == *path).map(|(_, time)| *time))
    };
    for (_, path, _, kind, words, attempts) in rows {
        let outcome = shop.outcome(&format!("GET {path}")).await;
        assert!(outcome.starts_with(kind) && outcome.contains(words), "{path}: {outcome:.300}");
        assert_eq!(times(path).len(), attempts, "{path}");
    }
    assert!(times("/limited")[1] - times("/limited")[0] >= Duration::from_millis(1500));
    let header = |path: &str, name| {
        let request = mock.requests().into_iter().find(|one| one.path.ends_with(path)).unwrap();
        request.header(name).map(str::to_owned)
    };
    assert_eq!(header("/own", "idempotency-key").unwrap(), "charge-7");
    assert_eq!(header("/long", "idempotency-key").unwrap().len(), 64);
    assert_eq!(header("/own", "accept-encoding").unwrap(), "identity");
}

#[tokio::test]
async fn failing_calls_beyond_the_memory_hold_up_no_other_and_an_operator_picks_among_them() {
    let is_healed = Arc::new(AtomicBool::new(false));
    let healed = Arc::clone(&is_healed);
    let mock = MockEndpoint::start(move |request| {
        Some(match request.path.rsplit('/').nth(1)? {
            _ if healed.load(Relaxed) => Response::new(200),
            "limited" => Response::new(429).with_header("retry-after", "3600"),
            "down" => Response::new(503),
            _ => Response::new(200),
        })
    });
    let site = Site::start(NodeOptions::new(), &entry("api", &mock, "calls-in-memory = 32")).await;
    let shop = site.shop().await;
    let lines =
        |kind: &str, count| Vec::from_iter((0..count).map(|it| format!("GET /{kind}/{it}")));
    let (limited, down) = (lines("limited", 4), lines("down", 200));
    join_all(limited.iter().map(|line| shop.send("api", line, "\n"))).await;
    site.await_outbox("list --error hours", 4);
    join_all(down.iter().map(|line| shop.send("api", line, "\n"))).await;
    shop.send("api", "GET /healthy", "\n").await;
    assert!(shop.outcome("GET /healthy").await.starts_with("done"));
    site.await_outbox("list --error calls-in-memory", 200 - 12);

    assert_eq!(site.outbox("drop --path /limited"), 0);
    assert_eq!(site.outbox("drop --waiting --path /limited/3"), 1);
    let by_sender = site.node.http().get("/ks/shop/outbox?sender=GET%20/limited/2").unwrap().json();
    assert_eq!(by_sender["messages"].as_array().unwrap().len(), 1);
    let mut request = v1::OutboxRequest::default();
    (request.all, request.state, request.sender) =
        (true, "waiting".into(), "GET /limited/2".into());
    assert_eq!(shop.0.drop_messages(request).await.unwrap().messages.len(), 1);

    is_healed.store(true, Relaxed);
    site.outbox("retry --waiting --path /down");
    for line in &down {
        assert!(shop.outcome(line).await.starts_with("done"));
    }
    let attempts = mock.requests().into_iter().filter(|one| one.path.contains("limited"));
    assert_eq!((attempts.count(), site.outbox("list")), (4, 2));
    assert_eq!(site.outbox("retry --waiting --error 429"), 2);
    site.await_outbox("list", 0);
}

#[tokio::test]
async fn the_day_of_a_call_counts_from_its_first_attempt_through_restarts() {
    let mock = MockEndpoint::start(|_| Some(Response::new(429).with_header("retry-after", "3600")));
    let file = entry("api", &mock, "") + &entry("late", &mock, "");
    let mut site = Site::start(NodeOptions::new(), &file).await;
    let shop = site.shop().await;
    let await_attempts = |count| {
        wait_for("the attempts", PATIENCE, || (mock.requests().len() == count).then_some(()));
    };
    let clock = WallClock::of(&mut site.node);
    let restart_at_hour = |site: &mut Site, hour: i64| {
        site.node.kill();
        clock.set_ahead(hour * 3_600_000);
        site.node.restart();
    };
    shop.send("api", "POST /tried", "\n").await;
    shop.send("late", "POST /untried", "\n").await;
    await_attempts(1);
    site.wait_for_error("no grant");

    // The service has forgotten the key of the one, and has never seen that of the other.
    restart_at_hour(&mut site, 25);
    assert!(shop.outcome("POST /tried").await.contains("no answer within 24 hours"));
    site.client.admin().grant("shop", Grantee::endpoint("late")).await.unwrap();
    await_attempts(2);
    restart_at_hour(&mut site, 48);
    await_attempts(3);
    restart_at_hour(&mut site, 50);
    assert!(shop.outcome("POST /untried").await.contains("no answer within 24 hours"));
    let paths = Vec::from_iter(mock.requests().into_iter().map(|request| request.path));
    assert_eq!(paths, ["tried", "untried", "untried"].map(|end| format!("/{SECRET}/{end}")));
}

#[tokio::test]
async fn attempts_keep_to_the_rate_and_one_that_is_late_in_its_line_does_not_begin() {
    let mock = MockEndpoint::start(ok);
    let site = Site::start(NodeOptions::new(), &entry("api", &mock, "rate = '1/h'")).await;
    let shop = site.shop().await;
    shop.send("api", "GET /first", "\n").await;
    shop.outcome("GET /first").await;
    let lines = Vec::from_iter((0..21).map(|number| format!("GET /{number}")));
    join_all(lines.iter().map(|line| shop.send("api", line, "\n"))).await;
    shop.send("api", "GET /hasty", "$within: 1000\n\n").await;
    assert!(shop.outcome("GET /hasty").await.contains("gave_up"));
    assert_eq!(mock.requests().len(), 1);

    let began = Instant::now();
    site.write("endpoints.toml", &entry("api", &mock, "rate = '10/s'"));
    join_all(lines.iter().map(|line| shop.outcome(line))).await;
    assert!(began.elapsed() >= Duration::from_millis(1900));
    assert_eq!(mock.requests().len(), 22);
}
