//! A node on machines of any size, with the limits and signals that they have.

use std::{
    fs::{self, Permissions},
    io::{Read, Write},
    net::TcpStream,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use raft_kv_tests::{ClusterOptions, Node, NodeOptions, Signal, binary, wait_for, workspace};

const SOON: Duration = Duration::from_secs(60);

fn module(more: &str) -> Vec<u8> {
    let manifest = r#"(@custom "raftkv" "name=x\nversion=1.0.0\nabi=1\n")"#;
    let body = r#"(memory (export "memory") 1) (func (export "apply")) (func (export "query"))"#;
    wat::parse_str(format!("(module {manifest} {more} {body})")).unwrap()
}

fn assert_it_serves(node: &Node) {
    assert_eq!(node.http().request("PUT", "/kv/key", b"value").unwrap().status, 200);
    assert_eq!(node.http().get("/kv/key").unwrap().text(), "value");
    assert!(node.http().get("/kv?prefix=k").unwrap().text().contains("key"));
}

fn script(path: &Path, lines: &str) -> PathBuf {
    // A file that this process has had open for writing may be inherited, and could then not be run.
    let mut shell = Command::new("sh");
    shell.args(["-c", r#"printf '#!/bin/sh\n%s\n' "$1" >"$0" && chmod +x "$0""#]);
    assert!(shell.arg(path).arg(lines).status().unwrap().success());
    path.to_owned()
}

#[test]
fn plugins_are_compiled_on_a_machine_with_hundreds_of_cpus() {
    // The defaults of rayon and glibc for 512 CPUs.
    let node = NodeOptions::new()
        .compiling_itself()
        .env("RAYON_NUM_THREADS", "512")
        .env("MALLOC_ARENA_MAX", "4096");
    assert_it_serves(&node.shards(1).start());
}

#[test]
fn a_node_makes_do_with_little_address_space_or_says_how_much_it_needs() {
    let folder = tempfile::tempdir().unwrap();
    let within = |gibibytes: u64| {
        let program = binary("raft-kv");
        let lines = format!("ulimit -v {} && exec '{}' \"$@\"", gibibytes << 20, program.display());
        let limited = script(&folder.path().join(gibibytes.to_string()), &lines);
        NodeOptions::new()
            .compiling_itself()
            .shards(1)
            .program(limited)
            .config("[server]\nthreads = 1\n")
            .create()
    };
    for (gibibytes, is_short) in [(256, false), (96, true), (56, true)] {
        let mut node = within(gibibytes);
        node.restart();
        assert_it_serves(&node);
        node.stop();
        let said = node.stderr();
        assert_eq!(said.contains("address space is short"), is_short, "{gibibytes}: {said}");
    }
    let mut node = within(16);
    node.launch();
    assert_eq!(node.wait_until_ended(SOON).code(), Some(3));
    // Three executors apply, two more serve for each of at most three CPUs, and two instances are spare.
    let cpus = std::thread::available_parallelism().unwrap().get().min(3);
    let needed = format!("cannot reserve {} GiB of address space", 4 * (3 + 2 * cpus + 2) + 1);
    let said = node.stderr();
    assert!(said.contains(&needed) && said.contains("ulimit -v"), "{said}");
}

#[test]
fn a_module_with_a_large_table_of_functions_is_accepted() {
    const FUNCTIONS: usize = 34_000;
    // Imports take room in an instance as other functions do, and no time to compile.
    let import = r#"(import "raftkv_v1" "next_command" (func (param i32 i32) (result i64)))"#;
    let numbers: String = (0..FUNCTIONS).map(|number| format!(" {number}")).collect();
    let table = format!("{} (table funcref (elem {numbers}))", import.repeat(FUNCTIONS));
    let (module, node) = (module(&table), NodeOptions::new().shards(1).start());
    let answer = node.http().request("POST", "/admin/plugin", &module).unwrap();
    assert_eq!(answer.status, 200, "{}", answer.text());
}

#[test]
fn an_upload_says_why_another_node_cannot_compile_it_and_succeeds_once_that_is_mended() {
    let folder = tempfile::tempdir().unwrap();
    let program = folder.path().join("raft-kv");
    assert!(Command::new("cp").arg(binary("raft-kv")).arg(&program).status().unwrap().success());
    let mut cluster = ClusterOptions::new().nodes(1).node(NodeOptions::new().shards(1)).start();
    let join = format!("--join={}", cluster.node(0).address());
    let second = NodeOptions::new().default_plugin().program(&program).arg("--node-id=node2");
    let _second = second.arg(join).start();
    cluster.wait_until_ready();
    let upload = |mode: u32| {
        fs::set_permissions(&program, Permissions::from_mode(mode)).unwrap();
        cluster.node(0).http().request("POST", "/admin/plugin", &module("")).unwrap()
    };
    let refused = upload(0o644);
    assert_eq!(refused.status, 409, "{}", refused.text());
    for words in ["node node2: ", "cannot run the node's program", "Permission denied"] {
        assert!(refused.text().contains(words), "{}", refused.text());
    }
    let accepted = upload(0o755);
    assert_eq!(accepted.status, 200, "{}", accepted.text());
}

#[test]
fn sighup_leaves_a_node_running() {
    let mut node = NodeOptions::new().shards(1).start();
    node.signal(Signal::HUP);
    wait_for("the log line", SOON, || node.stderr().contains("SIGHUP is ignored").then_some(()));
    assert_it_serves(&node);
    node.stop();
}

#[test]
fn a_burst_of_connections_waits_until_the_node_accepts_them() {
    let allowed = fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap();
    let burst = allowed.trim().parse::<usize>().unwrap().min(200);
    let node = NodeOptions::new().shards(1).start();
    node.signal(Signal::STOP);
    let connect = |_| {
        let mut connection = TcpStream::connect_timeout(&node.address(), SOON).unwrap();
        connection.write_all(b"GET /healthz HTTP/1.0\r\n\r\n").unwrap();
        connection
    };
    let waiting: Vec<TcpStream> = (0..burst).map(connect).collect();
    node.signal(Signal::CONT);
    for connection in waiting {
        assert!(rest_of(connection).starts_with("HTTP/1.0 200 "));
    }
}

/// All that arrives until the node closes the connection.
fn rest_of(mut connection: TcpStream) -> String {
    let mut received = String::new();
    connection.set_read_timeout(Some(SOON)).unwrap();
    connection.read_to_string(&mut received).unwrap();
    received
}

#[test]
fn an_idle_connection_is_closed_after_the_time_that_is_set() {
    let node = NodeOptions::new().shards(1).config("[server]\nidle-timeout = \"2s\"\n").start();
    for (sent, expected) in [
        ("GET /healthz HTTP/1.1\r\nhost: localhost\r\n\r\n", "HTTP/1.1 200 "),
        ("GET /healthz HTTP/1.1\r\nhost: loc", "HTTP/1.1 408 "),
    ] {
        let mut connection = TcpStream::connect(node.address()).unwrap();
        connection.write_all(sent.as_bytes()).unwrap();
        let received = rest_of(connection);
        assert!(received.starts_with(expected), "{received}");
    }
}

#[test]
fn a_page_behind_a_proxy_that_replaces_host_is_served_only_under_a_listed_name() {
    let node = NodeOptions::new().shards(1).arg("--allowed-hosts=kv.example").start();
    for (origin, site, status) in [
        ("https://kv.example:8443", Some("same-origin"), 200),
        ("https://kv.example:8443", Some("same-site"), 403),
        ("https://kv.example:8443", None, 403),
        ("https://other.example", Some("same-origin"), 403),
    ] {
        let mut headers = vec![("host", "127.0.0.1:5001"), ("origin", origin)];
        headers.extend(site.map(|site| ("sec-fetch-site", site)));
        let answer = node.http().request_with_headers("PUT", "/kv/key", &headers, b"").unwrap();
        assert_eq!(answer.status, status, "{headers:?}: {}", answer.text());
    }
}

#[test]
fn the_build_stops_at_once_on_another_system() {
    let folder = tempfile::tempdir().unwrap();
    script(&folder.path().join("uname"), "echo Darwin");
    let path = format!("{}:{}", folder.path().display(), std::env::var("PATH").unwrap());
    let mut install = Command::new(workspace().join("scripts/install-deps.sh"));
    let ran = install.env("PATH", path).output().unwrap();
    assert_eq!(ran.status.code(), Some(3), "{ran:?}");
    assert!(String::from_utf8_lossy(&ran.stderr).contains("requires Linux, and this is Darwin"));
}
