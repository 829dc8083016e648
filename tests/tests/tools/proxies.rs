//! nginx, HAProxy and Envoy before a cluster: with their defaults, and with the settings of `docs/health.md`.

use std::{
    fs,
    net::{SocketAddr, TcpStream},
    process::{Child, Command},
    time::{Duration, Instant},
};

use raft_kv_client::RaftKVClient;
use raft_kv_proto::{message, v1::WatchRequest};
use raft_kv_tests::{
    ClusterOptions, NodeOptions, ReservedPort, cli, eventually, grpc, http, wait_for, workspace,
};
use tempfile::TempDir;

const SOON: Duration = Duration::from_secs(60);

/// A proxy's process. It is killed when this is dropped.
struct Proxy {
    process: Child,
    http: SocketAddr,
    grpc: SocketAddr,
    folder: TempDir,
    _ports: [ReservedPort; 2],
}

impl Proxy {
    /// In `settings`, the proxy has the ports 8080 and 8081, and the nodes are at 10.0.0.N:5001.
    fn start(program: &str, settings: &str, nodes: &[SocketAddr]) -> Self {
        let (folder, ports) = (TempDir::new().unwrap(), [(); 2].map(|()| ReservedPort::take()));
        let [http, second] = ports.each_ref().map(ReservedPort::address);
        let for_envoy = |at: &SocketAddr| format!("{}, port_value: {}", at.ip(), at.port());
        let mut settings = (settings.replace(" :8080", &format!(" {http}")))
            .replace("listen 8080", &format!("listen {http}"))
            .replace("listen 8081", &format!("listen {second}"))
            .replace("0.0.0.0, port_value: 8080", &for_envoy(&http));
        for (number, node) in (1..).zip(nodes) {
            settings = settings.replace(&format!("10.0.0.{number}:5001"), &node.to_string());
            settings =
                settings.replace(&format!("10.0.0.{number}, port_value: 5001"), &for_envoy(node));
        }
        assert!(!settings.contains("10.0.0."), "{settings}");
        // Envoy tells the format by the name.
        let (file, mut command) = (folder.path().join("settings.yaml"), Command::new(program));
        let grpc = if program == "nginx" {
            let kinds = ["client_body", "proxy", "fastcgi", "scgi", "uwsgi"];
            let folders = kinds.map(|kind| format!("{kind}_temp_path {kind};")).join(" ");
            settings = format!(
                "daemon off; master_process off; pid pid; error_log stderr crit; events {{}}
                 http {{ access_log off; {folders}\n{settings} }}"
            );
            command.arg("-p").arg(folder.path()).arg("-c");
            second
        } else if program == "envoy" {
            command.args(["--disable-hot-restart", "--concurrency", "1", "-l", "error", "-c"]);
            http
        } else {
            command.args(["-db", "-n", "100", "-f"]);
            http
        };
        fs::write(&file, settings).unwrap();
        let process =
            command.arg(file).spawn().unwrap_or_else(|error| panic!("{program}: {error}"));
        let mut proxy = Proxy { process, http, grpc, folder, _ports: ports };
        wait_for(format!("{program} to listen"), SOON, || {
            assert_eq!(proxy.process.try_wait().unwrap(), None, "{program} has ended");
            TcpStream::connect(http).and(TcpStream::connect(grpc)).ok()
        });
        proxy
    }

    fn request(&self, method: &str, target: &str, host: &str, body: &[u8]) -> http::Response {
        let mut connection = http::Connection::open(self.http).unwrap();
        connection.request_with_headers(method, target, &[("host", host)], body).unwrap()
    }

    /// Writes, reads, scans and deletes through both protocols, with values of this size.
    async fn assert_it_serves(&self, host: &str, value_bytes: usize) -> RaftKVClient {
        let value = vec![b'v'; value_bytes];
        let client = RaftKVClient::builder().endpoints(self.grpc.to_string());
        let client = client.request_timeout(SOON).connect().await.unwrap();
        for key in ["plain", "a//b/../c", "ü %2F?"] {
            let path = http::path_of(key.as_bytes());
            let put = self.request("PUT", &path, host, &value);
            assert_eq!(put.status, 200, "{key}: {}", put.text());
            assert!(client.get(key).await.unwrap().unwrap() == value, "{key}");
            let version = client.put(key, [&value[1..], b"!"].concat()).await.unwrap();
            let got = self.request("GET", &path, host, b"");
            assert_eq!(got.header("etag"), Some(&format!("\"{version}\"")[..]), "{key}");
            assert!(got.body.len() == value_bytes && got.body.ends_with(b"!"), "{key}");
            assert_eq!(self.request("DELETE", &path, host, b"").status, 200, "{key}");
            assert_eq!(self.request("GET", &path, host, b"").error().0, "not_found", "{key}");
        }
        let backup = self.folder.path().join("backup").display().to_string();
        let commands: [(&[&str], &str); 4] = [
            (&["put", "greeting", "hello"], "version"),
            (&["scan", "g"], "hello"),
            (&["status"], "shard_0"),
            (&["backup", "create", &backup], ""),
        ];
        for (arguments, words) in commands {
            let ran = cli::run(&self.grpc.to_string(), arguments);
            assert!(ran.code == 0 && ran.text().contains(words), "{arguments:?}: {ran:?}");
        }
        client
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn documented(program: &str) -> String {
    let page = fs::read_to_string(workspace().join("docs/health.md")).unwrap();
    let language = if program == "envoy" { "yaml" } else { program };
    let (_, block) = page.split_once(&format!("```{language}\n")).unwrap();
    block.split_once("```").unwrap().0.to_owned()
}

/// `make test-tools` cannot install it, since neither Debian nor conda-forge has it.
fn has_envoy() -> bool {
    let is_there = Command::new("envoy").arg("--version").output().is_ok();
    if !is_there {
        eprintln!("skipped: the settings for Envoy are tested only with envoy on the PATH");
    }
    is_there
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other tools: make test-tools"]
async fn clients_that_reach_only_a_proxy_with_its_defaults_are_served() {
    let nginx = "server { listen 8080; location / { proxy_pass http://10.0.0.1:5001; } }
        server { listen 8081 http2; location / { grpc_pass 10.0.0.1:5001; grpc_read_timeout 60s; } }";
    let haproxy = "listen kv\n bind :8080\n mode http\n timeout connect 5s\n timeout client 60s\n \
        timeout server 60s\n retries 0\n server node1 10.0.0.1:5001 proto h2\n";
    for (program, settings) in [("nginx", nginx), ("haproxy", haproxy)] {
        let closed = ReservedPort::take();
        let node = NodeOptions::new().shards(2).arg(format!("--advertise={}", closed.address()));
        let mut node = node.start();
        let hasty = Proxy::start(program, &settings.replace("60s", "2s"), &[node.address()]);
        let client = RaftKVClient::builder().endpoints(hasty.grpc.to_string());
        let client = client.request_timeout(SOON).connect().await.unwrap();
        client.put("first", "value").await.unwrap();
        eventually("the proxy to end the idle stream", SOON, async || {
            let metrics = node.http().get("/metrics").unwrap().text();
            metrics.contains("\nraftkv_server_connections 1\n").then_some(())
        })
        .await;
        client.put("later", "value").await.unwrap();

        let proxy = Proxy::start(program, settings, &[node.address()]);
        let client = proxy.assert_it_serves("localhost", 1000).await;
        // More than nginx allows on one stream.
        for number in 0..8 {
            client.put(format!("large{number}"), vec![0; 256 << 10]).await.unwrap();
        }

        node.stop();
        let ran = cli::run(&proxy.grpc.to_string(), ["--timeout", "3s", "status"]);
        let words = "the cluster cannot serve this now: a proxy answered 50";
        assert!(ran.code == 3 && ran.stderr.contains(words), "{program}: {ran:?}");
        node.launch();
        // The proxy's error pages are retried until the node is back.
        client.admin().cluster().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other tools: make test-tools"]
async fn the_documented_proxies_carry_the_largest_values_and_outlive_a_node() {
    for program in ["nginx", "haproxy"].into_iter().chain(has_envoy().then_some("envoy")) {
        let node = NodeOptions::new().shards(2).arg("--allowed-hosts=kv.example");
        let mut cluster = ClusterOptions::new().node(node).start();
        let nodes = [0, 1, 2].map(|place| cluster.node(place).address());
        let proxy = Proxy::start(program, &documented(program), &nodes);
        proxy.assert_it_serves("kv.example", 1000).await;
        let refused = proxy.request("GET", "/status", "other.example", b"");
        assert!(refused.status == 403 && refused.text().contains("--allowed-hosts"), "{refused:?}");

        let client = RaftKVClient::builder().endpoints(proxy.grpc.to_string()).direct(false);
        let client = client.request_timeout(SOON).connect().await.unwrap();
        let largest = vec![b'v'; 8 << 20];
        client.put("large", largest.clone()).await.unwrap();
        assert!(proxy.request("GET", "/kv/large", "kv.example", b"").body == largest, "{program}");
        assert_eq!(proxy.request("PUT", "/kv/large", "kv.example", &largest).status, 200);

        cluster.kill(0);
        for number in 0..6 {
            client.put("after", number.to_string()).await.unwrap();
        }
        wait_for("the proxy to avoid the dead node", SOON, || {
            let read = |_| proxy.request("GET", "/kv/after", "kv.example", b"").text() == "5";
            (0..6).all(read).then_some(())
        });
    }
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn the_default_checks_of_haproxy_select_the_ready_node() {
    let mut waiting = ClusterOptions::new().create();
    waiting.launch(0);
    let ready = NodeOptions::new().shards(1).start();
    wait_for("the waiting node", SOON, || waiting.node(0).is_listening().then_some(()));
    for (check, protocol) in [("", ""), ("/readyz", ""), ("HEAD /", ""), ("", "proto h2")] {
        // Servers count as up until their first check, which the ready one gets first.
        let settings = format!(
            "listen kv\n bind :8080\n mode http\n timeout connect 5s\n timeout client 60s\n \
             timeout server 60s\n option httpchk {check}\n balance roundrobin\n \
             default-server check inter 500ms {protocol}\n \
             server ready 10.0.0.1:5001\n server waiting 10.0.0.2:5001\n"
        );
        let nodes = [ready.address(), waiting.node(0).address()];
        let proxy = Proxy::start("haproxy", &settings, &nodes);
        wait_for(format!("httpchk {check} {protocol} to select a node"), SOON, || {
            let is_served = |_| proxy.request("GET", "/status", "localhost", b"").status == 200;
            (0..4).all(is_served).then_some(())
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other tools: make test-tools"]
async fn the_documented_envoy_selects_the_ready_node_and_lets_a_stream_last() {
    if !has_envoy() {
        return;
    }
    let mut waiting = ClusterOptions::new().create();
    waiting.launch(0);
    let ready = NodeOptions::new().shards(1).start();
    wait_for("the waiting node", SOON, || waiting.node(0).is_listening().then_some(()));
    let closed = ReservedPort::take();
    let nodes = [waiting.node(0).address(), ready.address(), closed.address()];
    let proxy = Proxy::start("envoy", &documented("envoy"), &nodes);
    wait_for("gRPC's health checks to select a node", SOON, || {
        let is_served = |_| proxy.request("GET", "/status", "localhost", b"").status == 200;
        (0..6).all(is_served).then_some(())
    });

    let mut kv = grpc::kv(grpc::connect(format!("http://{}", proxy.grpc)).await);
    let watch = message!(WatchRequest { key: "k".into(), progress_ms: 1000 });
    let (mut marks, opened) = (kv.watch(watch).await.unwrap().into_inner(), Instant::now());
    // Envoy's default ends it after 15 s.
    while opened.elapsed() < Duration::from_secs(17) {
        marks.message().await.unwrap().unwrap();
    }
}
