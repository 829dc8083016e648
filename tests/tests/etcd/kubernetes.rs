//! Two kube-apiservers on one cluster, one with its watch cache and one without.

mod moves;

use std::{
    fs,
    net::SocketAddr,
    process::Command,
    thread::sleep,
    time::{Duration, Instant},
};

use raft_kv_tests::ReservedPort;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::*;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const EVENTS: &str = "/api/v1/namespaces/default/events";

/// `wait_for`, for a condition that costs a process and a TLS handshake.
pub fn poll<T>(what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + 2 * PATIENCE;
    loop {
        if let Some(found) = condition() {
            return found;
        }
        assert!(Instant::now() < deadline, "waited in vain for {what}");
        sleep(Duration::from_millis(250));
    }
}

struct ApiServer {
    /// The first word of its objects' names.
    tenant: &'static str,
    process: Background,
    port: ReservedPort,
    folder: TempDir,
    created: Vec<String>,
    watch: Option<Background>,
    /// The objects that its watches have reported, and the last one's version.
    seen: Vec<String>,
    version: String,
}

impl ApiServer {
    fn start(tenant: &'static str, etcd: &[SocketAddr], has_cache: bool) -> Self {
        let (folder, port) = (TempDir::new().unwrap(), ReservedPort::take());
        let key = rcgen::KeyPair::generate().unwrap();
        fs::write(folder.path().join("key"), key.serialize_pem()).unwrap();
        fs::write(folder.path().join("public"), key.public_key_pem()).unwrap();
        fs::write(folder.path().join("tokens"), "test-token,admin,1,system:masters\n").unwrap();
        let servers =
            Vec::from_iter(etcd.iter().map(|address| format!("http://{address}"))).join(",");
        let flags = format!(
            "--etcd-servers={servers} --watch-cache={has_cache} --secure-port={} \
             --bind-address=127.0.0.1 --advertise-address=127.0.0.1 --endpoint-reconciler-type=none \
             --cert-dir=. --token-auth-file=tokens --authorization-mode=RBAC \
             --service-account-key-file=public --service-account-signing-key-file=key \
             --service-account-issuer=https://127.0.0.1 --service-cluster-ip-range=10.0.0.0/24 \
             --event-ttl=20s --lease-reuse-duration-seconds=1",
            port.number()
        );
        let mut command = Command::new("kube-apiserver");
        let process = Background::start(command.current_dir(&folder).args(flags.split(' ')));
        let (created, seen, version) = Default::default();
        ApiServer { tenant, process, port, folder, created, watch: None, seen, version }
    }

    fn curl(&self, path: &str) -> Command {
        let mut curl = Command::new("curl");
        curl.current_dir(&self.folder).args(["-sN", "--noproxy", "*", "--cacert", "apiserver.crt"]);
        curl.args([
            "-H",
            "authorization: Bearer test-token",
            "-H",
            "content-type: application/json",
        ]);
        curl.arg(format!("https://{}{path}", self.port.address()));
        curl
    }

    /// Repeats a request until it has an answer that is no failure of the server.
    fn call(&mut self, path: &str, arguments: &[&str]) -> Value {
        poll(path, || {
            assert!(!self.process.has_ended());
            let output =
                self.curl(path).args(["--max-time", "70"]).args(arguments).output().unwrap();
            let answer: Value = serde_json::from_slice(&output.stdout).ok()?;
            answer["code"].as_u64().is_none_or(|code| code < 429).then_some(answer)
        })
    }

    fn wait_until_ready(&mut self) {
        poll("kube-apiserver", || {
            assert!(!self.process.has_ended());
            (self.curl("/readyz").output().unwrap().stdout == b"ok").then_some(())
        });
        poll("the namespace", || self.call("/api/v1/namespaces/default", &[]).get("spec").cloned());
        self.version = self.call(MAPS, &[])["metadata"]["resourceVersion"].as_str().unwrap().into();
        self.follow();
    }

    /// Notes what the watch has reported. Like any client, it resumes a watch that has ended.
    fn follow(&mut self) {
        let has_ended = self.watch.as_mut().is_none_or(Background::has_ended);
        let output = self.watch.as_ref().map(Background::output).unwrap_or_default();
        for line in output.split_inclusive('\n').filter(|line| line.ends_with('\n')) {
            let event: Value = serde_json::from_str(line).unwrap();
            let text = |field: &str| event["object"]["metadata"][field].as_str().map(str::to_owned);
            assert_ne!(event["object"]["code"], 410, "{event}");
            let Some(version) = text("resourceVersion") else { continue };
            if version.parse::<u64>().unwrap() > self.version.parse().unwrap() {
                self.seen.push(format!(
                    "{} {}",
                    event["type"].as_str().unwrap(),
                    text("name").unwrap()
                ));
                self.version = version;
            }
        }
        if has_ended {
            let path = format!("{MAPS}?watch=true&resourceVersion={}", self.version);
            self.watch = Some(Background::start(&mut self.curl(&path)));
        }
    }

    fn create(&mut self, count: usize) {
        for _ in 0..count {
            let name = format!("{}-{:02}", self.tenant, self.created.len());
            let answer =
                self.call(MAPS, &["-d", &json!({ "metadata": { "name": name } }).to_string()]);
            assert!(
                answer["kind"] == "ConfigMap" || answer["reason"] == "AlreadyExists",
                "{answer}"
            );
            self.created.push(name);
        }
    }

    fn create_event(&mut self) {
        let about = json!({ "kind": "ConfigMap", "namespace": "default", "name": "any" });
        let event = json!({ "metadata": { "generateName": "event-" }, "involvedObject": about });
        let answer = self.call(EVENTS, &["-d", &event.to_string()]);
        assert_eq!(answer["kind"], "Event", "{answer}");
    }

    fn events(&mut self) -> usize {
        self.call(EVENTS, &[])["items"].as_array().unwrap().len()
    }

    /// The list, in pages of two, and the watch show this tenant's objects and no others.
    fn check(&mut self) {
        let (mut names, mut token) = (Vec::new(), Some(String::new()));
        while let Some(next) = token {
            let page = self.call(&format!("{MAPS}?limit=2&continue={next}"), &[]);
            let items = page["items"].as_array().unwrap_or_else(|| panic!("{page}"));
            assert!(items.len() <= 2);
            names.extend(
                items.iter().map(|item| item["metadata"]["name"].as_str().unwrap().to_owned()),
            );
            token = page["metadata"]["continue"].as_str().map(str::to_owned);
        }
        assert_eq!(names, self.created);
        poll("the watch", || {
            self.follow();
            (self.seen.len() >= self.created.len()).then_some(())
        });
        assert_eq!(
            self.seen,
            Vec::from_iter(self.created.iter().map(|name| format!("ADDED {name}")))
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other tools: scripts/test-etcd.sh"]
async fn two_apiservers_serve_while_the_leader_is_killed_and_their_shards_move() {
    let ports = [(); 3].map(|()| ReservedPort::take());
    let mut cluster = cluster(|place| format!("two={}", ports[place].number()));
    run(cluster.node(0), "keyspace create two --plugin etcd");
    let of_one = [0, 1, 2].map(|place| etcd_address(cluster.node(place)));
    let of_two = ports.each_ref().map(ReservedPort::address);
    let mut servers =
        [ApiServer::start("cached", &of_one, true), ApiServer::start("direct", &of_two, false)];
    cluster.join(0);
    for server in &mut servers {
        server.wait_until_ready();
        server.create(5);
        server.check();
    }

    for shard in ["one.0", "two.0"] {
        run(cluster.node(0), &format!("shard transfer-leader {shard} node1"));
    }
    let before_events = Instant::now();
    servers.iter_mut().for_each(ApiServer::create_event);
    cluster.kill(0);
    servers.iter_mut().for_each(|server| server.create(2));
    for server in &mut servers {
        let (events, age) = (server.call(EVENTS, &[])["items"].take(), before_events.elapsed());
        let is_kept = events.as_array().unwrap().len() == 1;
        assert!(is_kept || age.as_secs() >= 20, "{} has {events} after {age:?}", server.tenant);
        server.check();
    }
    cluster.restart(0);

    // The apiservers then also talk to a node without a replica.
    std::thread::scope(|scope| {
        let node = cluster.node(2);
        let moves = ["one.0", "two.0"].map(|shard| {
            scope
                .spawn(move || run(node, &format!("shard migrate {shard} --from node2 --to node4")))
        });
        servers.iter_mut().for_each(|server| server.create(3));
        moves.into_iter().for_each(|one| _ = one.join().unwrap());
    });
    for server in &mut servers {
        server.create(3);
        server.check();
        poll("the event to expire", || (server.events() == 0).then_some(()));
        let deleted = server.call(&format!("{MAPS}/{}-00", server.tenant), &["-X", "DELETE"]);
        assert_eq!(deleted["status"], "Success", "{deleted}");
        poll("the deletion's event", || {
            server.follow();
            server.seen.last().unwrap().starts_with("DELETED").then_some(())
        });
    }

    // The text of etcd's error decides whether Kubernetes tells its clients to list again.
    let direct = &mut servers[1];
    let (status, compacted) =
        post(of_two[0], "/v3/kv/compaction", &[], &json!({ "revision": direct.version }));
    assert_eq!(status, 200, "{compacted}");
    let old = direct.call(&format!("{MAPS}?resourceVersion=5&resourceVersionMatch=Exact"), &[]);
    assert_eq!(old["reason"], "Expired", "{old}");
}
