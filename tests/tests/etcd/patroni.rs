//! Two PostgreSQL servers under Patroni, which speaks to the JSON gateway.

use std::{fs, process::Command};

use raft_kv_tests::{ReservedPort, Signal};
use rustix::process::{Pid, getuid, kill_process};
use serde_json::json;
use tempfile::TempDir;

use crate::{kubernetes::poll, support::*};

struct Member {
    patroni: Background,
    /// Those of Patroni and of PostgreSQL.
    ports: [ReservedPort; 2],
    folder: TempDir,
}

impl Member {
    fn start(name: &str, etcd: &[String]) -> Self {
        let (folder, ports) = (TempDir::new().unwrap(), [(); 2].map(|()| ReservedPort::take()));
        let [api, sql] = ports.each_ref().map(|port| port.address().to_string());
        let user = |name| json!({ "username": name, "password": "test" });
        let settings = json!({
            "scope": "db", "name": name, "etcd3": { "hosts": etcd },
            "restapi": { "listen": api, "connect_address": api },
            "bootstrap": {
                "dcs": { "ttl": 30, "loop_wait": 2, "retry_timeout": 14 },
                "initdb": ["no-sync"],
            },
            "postgresql": {
                "listen": sql, "connect_address": sql,
                "data_dir": folder.path().join("data"), "pgpass": folder.path().join("pgpass"),
                "authentication": { "superuser": user("postgres"), "replication": user("replicator") },
                "parameters": { "unix_socket_directories": "", "fsync": "off" },
                "pg_hba": ["host all all 127.0.0.1/32 trust", "host replication all 127.0.0.1/32 trust"],
                "basebackup": { "checkpoint": "fast" },
            },
            "watchdog": { "mode": "off" },
        });
        let file = folder.path().join("patroni.yml");
        fs::write(&file, settings.to_string()).unwrap();
        // PostgreSQL refuses to run as root, so root appears as `nobody` in a user namespace.
        let mut command = Command::new(if getuid().is_root() { "unshare" } else { "env" });
        if getuid().is_root() {
            command.args(["--map-user=65534", "--map-group=65534"]);
        }
        command.arg(clients_folder().join("venv/bin/patroni")).arg(file).current_dir(&folder);
        Member { patroni: Background::start(&mut command), ports, folder }
    }

    fn sql(&self, statement: &str) -> Option<String> {
        let server = format!("postgresql://postgres@{}/postgres", self.ports[1].address());
        let output = Command::new("psql").args([&server, "-XAtc", statement]).output().unwrap();
        output.status.success().then(|| String::from_utf8(output.stdout).unwrap().trim().to_owned())
    }
}

impl Drop for Member {
    /// Patroni gets no time to give its lease up. PostgreSQL has a process group of its own.
    fn drop(&mut self) {
        self.patroni.signal(Signal::KILL);
        let file = fs::read_to_string(self.folder.path().join("data/postmaster.pid"));
        if let Some(id) =
            file.ok().and_then(|text| Pid::from_raw(text.lines().next()?.parse().ok()?))
        {
            let _ = kill_process(id, Signal::QUIT);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other tools: scripts/test-etcd.sh"]
async fn patroni_keeps_its_primary_when_a_node_dies_and_fails_over_when_the_primary_does() {
    let mut cluster = cluster(|_| String::new());
    let leader = cluster.leader_of("one.0").await;
    // Patroni learns the other nodes from the list of members.
    let hosts = [etcd_address(cluster.node(leader)).to_string()];
    let survivor = etcd_address(cluster.node((leader + 1) % 3));
    let lock = || {
        let request = json!({ "key": base64("/service/db/leader") });
        post(survivor, "/v3/kv/range", &[], &request).1["kvs"].get(0).cloned().unwrap_or_default()
    };
    let first = Member::start("first", &hosts);
    poll("the primary", || lock().is_object().then(|| first.sql("create table t as select 1"))?);
    let second = Member::start("second", &hosts);
    poll("the replica", || second.sql("table t"));
    second.patroni.wait_for("following a leader");

    let held = lock();
    cluster.kill(leader);
    let rounds = || first.patroni.output().matches("the leader with the lock").count();
    let before = rounds();
    poll("further rounds", || (rounds() >= before + 4).then_some(()));
    assert_eq!((lock(), second.sql("select pg_is_in_recovery()")), (held, Some("t".into())));

    drop(first);
    poll("the promotion", || second.sql("insert into t values (2)"));
    assert_eq!(
        (lock()["value"].take(), second.sql("table t")),
        (base64("second").into(), Some("1\n2".into()))
    );
}
