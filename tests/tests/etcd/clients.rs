//! `etcdctl`, kubeadm, and the test suites of two Python clients.

use std::{env, fs, net::SocketAddr, process::Command};

use raft_kv_tests::{Etcd, NodeOptions, Signal, binary, etcdctl, wait_for};
use serde_json::json;

use crate::support::*;

#[test]
#[ignore = "needs other tools: scripts/test-etcd.sh"]
fn etcdctl_works() {
    let node = node();
    let command = |words: &str| etcdctl(etcd_address(&node), &Vec::from_iter(words.split(' ')));
    let ctl = |words: &str| stdout_of(&mut command(words));
    let watch = Background::start(&mut command("watch --prefix --rev 1 app/"));
    assert_eq!([ctl("put app/a 1"), ctl("put app/a 2")], ["OK\n"; 2]);
    assert_eq!([ctl("get app/a"), ctl("get --rev 2 app/a")], ["app/a\n2\n", "app/a\n1\n"]);
    let script = node.folder().join("txn");
    fs::write(&script, "value(\"app/a\") = \"2\"\n\nput app/b 3\nget app/b\n\ndel app/a\n\n")
        .unwrap();
    let outcome = stdout_of(command("txn").stdin(fs::File::open(script).unwrap()));
    assert_eq!(outcome, "SUCCESS\n\nOK\n\napp/b\n3\n");

    let granted = ctl("lease grant 600");
    let lease = granted.split(' ').nth(1).unwrap();
    ctl(&format!("put --lease {lease} app/c 4"));
    assert!(ctl(&format!("lease keep-alive --once {lease}")).contains("TTL(600)"));
    assert!(ctl(&format!("lease timetolive --keys {lease}")).contains("[app/c]"));
    assert!(ctl("lease list").contains(lease));
    ctl(&format!("lease revoke {lease}"));
    watch.wait_for("PUT\napp/a\n1\nPUT\napp/a\n2\nPUT\napp/b\n3\nPUT\napp/c\n4\nDELETE\napp/c\n");

    assert_eq!(ctl("compaction 4"), "compacted revision 4\n");
    let old = command("get --rev 2 app/a").output().unwrap();
    assert!(String::from_utf8_lossy(&old.stderr).contains("required revision has been compacted"));
    assert!(ctl("endpoint status").contains("3.5.33") && ctl("member list").contains("node1"));
    ctl("endpoint health");
    ctl("defrag");
    assert_eq!(ctl("alarm list"), "");

    for (name, first, second) in [("m", "lock m", "lock m"), ("e", "elect e ann", "elect e bob")] {
        let mut holder = Background::start(&mut command(first));
        holder.wait_for(&format!("{name}/"));
        let waiter = Background::start(&mut command(second));
        let queue = || ctl(&format!("get --prefix --keys-only {name}/")).split_whitespace().count();
        wait_for("the second in the queue", PATIENCE, || (queue() == 2).then_some(()));
        assert_eq!(waiter.output(), "");
        holder.signal(Signal::INT);
        waiter.wait_for(&format!("{name}/"));
    }
}

#[test]
#[ignore = "needs other tools: scripts/test-etcd.sh"]
fn a_certificate_or_a_password_leads_to_the_home_keyspace() {
    let folder = tempfile::tempdir().unwrap();
    let client = |words: &str| {
        stdout_of(
            Command::new(binary("raft-kv-client")).current_dir(&folder).args(words.split(' ')),
        )
    };
    for words in ["init", "node node1 127.0.0.1", "client apiserver"] {
        client(&format!("certs {words} --dir ."));
    }
    let root = client("user add root --admin --auth-file users");
    client(
        "user add k8s --keyspace one --write= --home one --certificate apiserver --auth-file users",
    );
    let password = client("user add pg --keyspace two --write= --home two --auth-file users");
    let files = [
        ("tls-cert", "node1.crt"),
        ("tls-key", "node1.key"),
        ("tls-client-ca", "ca.crt"),
        ("auth-file", "users"),
    ];
    let with_file = |options: NodeOptions, (flag, file)| {
        options.arg(format!("--{flag}")).arg(folder.path().join(file))
    };
    let mut node = files.into_iter().fold(NodeOptions::new().shards(1), with_file).create();
    add_ports(&mut node, "");
    node.launch();
    let [main, bound] =
        [node.address(), etcd_address(&node)].map(|address| format!("https://{address}"));
    wait_for("the node", PATIENCE, || node.stderr().contains("serves gRPC").then_some(()));
    let certificate = "--cacert ca.crt --cert apiserver.crt --key apiserver.key";
    for name in ["one", "two"] {
        client(&format!(
            "--endpoints {main} {certificate} --token {} keyspace create {name} --plugin etcd",
            root.trim()
        ));
    }
    let ctl = |url: &str, words: &str| {
        stdout_of(
            etcdctl(url, &Vec::from_iter(certificate.split(' ').chain(words.split(' '))))
                .current_dir(&folder),
        )
    };
    let as_pg = format!("--user pg:{}", password.trim());
    ctl(&main, "put owner k8s");
    ctl(&main, &format!("{as_pg} put owner pg"));
    assert_eq!(ctl(&bound, "get owner"), "owner\nk8s\n");
    assert_eq!(ctl(&main, &format!("{as_pg} get owner")), "owner\npg\n");
    assert!(ctl(&bound, "member list").contains(&bound));
}

#[test]
#[ignore = "needs other tools: scripts/test-etcd.sh"]
fn keys_are_mirrored_from_etcd_and_the_revision_does_not_fall() {
    let (etcd, node) = (Etcd::start(), node());
    let ours = |words: &[&str]| stdout_of(&mut etcdctl(etcd_address(&node), words));
    let theirs = |words: &[&str]| stdout_of(&mut etcd.command(words));
    for (key, value) in [("/a", "1"), ("/a", "2"), ("b", "Zoë"), ("gone", "")] {
        theirs(&["put", key, value]);
    }
    let mirror =
        Background::start(&mut etcd.command(&["make-mirror", &etcd_address(&node).to_string()]));
    let all = ["get", "--prefix", ""];
    let catch_up =
        || wait_for("the mirror", PATIENCE, || (ours(&all) == theirs(&all)).then_some(()));
    catch_up();
    theirs(&["del", "gone"]);
    theirs(&["put", "late", "3"]);
    catch_up();
    drop(mirror);
    run(&node, "keyspace configure one --config min-revision=1000");
    wait_for("the revision", PATIENCE, || {
        ours(&["get", "b", "-w", "json"]).contains(r#""revision":1000"#).then_some(())
    });
    assert_eq!(ours(&all), "/a\n2\nb\nZoë\nlate\n3\n");
}

/// Whether this process has a network and a `/run` of its own. If not, this runs the test in one that has.
fn is_isolated(test: &str) -> bool {
    const MARK: &str = "RAFTKV_TEST_ISOLATED";
    const SET_UP: &str = r#"PATH=$PATH:/usr/sbin; mount -t tmpfs tmpfs /run; ip link set lo up
        ip address add 192.0.2.1/32 dev lo; exec "$@""#;
    if env::var_os(MARK).is_some() {
        return true;
    }
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--net", "--mount", "sh", "-euc", SET_UP, "sh"]);
    command.arg(env::current_exe().unwrap()).args(["--ignored", "--exact", test]).env(MARK, "1");
    let report = stdout_of(&mut command);
    assert!(report.contains("ok. 1 passed"), "{report}");
    false
}

/// The output of a dry run of kubeadm's checks. Those of the machine fail, since it is no node of Kubernetes.
fn preflight(etcd: SocketAddr) -> String {
    let folder = tempfile::tempdir().unwrap();
    let runtime = format!("unix://{}/absent.sock", folder.path().display());
    let init = json!({
        "apiVersion": "kubeadm.k8s.io/v1beta4", "kind": "InitConfiguration",
        "localAPIEndpoint": { "advertiseAddress": "192.0.2.1" },
        "nodeRegistration": { "name": "localhost", "criSocket": runtime },
    });
    let cluster = json!({
        "apiVersion": "kubeadm.k8s.io/v1beta4", "kind": "ClusterConfiguration",
        "kubernetesVersion": "v1.34.3",
        "etcd": { "external": { "endpoints": [format!("http://{etcd}")] } },
    });
    fs::write(folder.path().join("config"), format!("{init}\n---\n{cluster}\n")).unwrap();
    // Without a `PATH` it finds neither systemctl nor modprobe.
    let output = Command::new(clients_folder().join("../kube/bin/kubeadm"))
        .args(["init", "phase", "preflight", "--dry-run", "--config=config", "--v=1"])
        .current_dir(&folder)
        .env_clear()
        .env("KUBEADM_INIT_DRYRUN_DIR", folder.path())
        .output();
    String::from_utf8(output.unwrap().stderr).unwrap()
}

#[test]
#[ignore = "needs other tools: scripts/test-etcd.sh"]
fn kubeadm_accepts_the_version() {
    if is_isolated("clients::kubeadm_accepts_the_version") {
        let report = preflight(etcd_address(&node()));
        assert!(report.contains("validating the external etcd version"), "{report}");
        assert!(!report.contains("ExternalEtcdVersion"), "{report}");
    }
}

/// Runs a suite as it is. Gives the names of the tests that failed, and pytest's last line.
fn suite(address: SocketAddr, folder: &str, arguments: &[&str]) -> (Vec<String>, String) {
    let url = format!("http://{address}");
    let output = Command::new(clients_folder().join("venv/bin/pytest"))
        .current_dir(clients_folder().join("sdist").join(folder))
        .envs([("TEST_ETCD_HTTP_URL", &url), ("TOOZ_TEST_HTTP_URL", &url)])
        .env("TOOZ_TEST_ETCD_PORT", address.port().to_string())
        .args(["-q", "-rfE", "--tb=short", "-p", "no:cacheprovider"])
        .args(arguments)
        .output();
    let report = String::from_utf8(output.unwrap().stdout).unwrap();
    println!("{report}");
    let failures =
        report.lines().filter(|line| line.starts_with("FAILED ") || line.starts_with("ERROR "));
    let name = |line: &str| line.split("::").last().unwrap().split(' ').next().unwrap().to_owned();
    (failures.map(name).collect(), report.lines().last().unwrap().to_owned())
}

#[test]
#[ignore = "needs other tools: scripts/test-etcd.sh"]
fn the_suite_of_aetcd_passes() {
    // Its test of users has etcd's default port built in.
    if !is_isolated("clients::the_suite_of_aetcd_passes") {
        return;
    }
    let node = NodeOptions::new().shards(1).arg("--etcd-ports=one=2379").start();
    run(&node, "keyspace create one --plugin etcd");
    let address = SocketAddr::new(node.address().ip(), 2379);
    let (failed, summary) = suite(address, "aetcd-1.0.0", &["tests/integration", "--no-cov"]);
    assert!(failed.is_empty() && summary.contains("61 passed, 2 skipped"), "{summary}");
}

#[test]
#[ignore = "needs other tools: scripts/test-etcd.sh"]
fn the_suite_of_etcd3gw_passes() {
    let node = node();
    let (failed, summary) =
        suite(etcd_address(&node), "etcd3gw-2.8.0", &["etcd3gw/tests/test_etcd3gw.py"]);
    assert!(failed.is_empty() && summary.starts_with("23 passed"), "{summary}");
}
