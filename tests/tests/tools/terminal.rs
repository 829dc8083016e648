//! The command line on a terminal, which `script` provides.

use std::{
    io::Write,
    net::TcpListener,
    process::{Command, Stdio},
};

use raft_kv_tests::{Node, NodeOptions, binary};

/// The client's output on a terminal. The arguments may contain redirections.
fn on_terminal(endpoint: &str, arguments: &str) -> String {
    typing("", endpoint, arguments)
}

fn typing(input: &str, endpoint: &str, arguments: &str) -> String {
    let mut script = Command::new("script")
        .args(["--quiet", "--command", &format!("set -m; \"$PROGRAM\" {arguments}"), "/dev/null"])
        .env("PROGRAM", binary("raft-kv-client"))
        .envs([("RAFT_KV_ENDPOINTS", endpoint), ("TERM", "xterm"), ("SHELL", "/bin/sh")])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("script is on the PATH");
    script.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = script.wait_with_output().unwrap();
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn a_slow_command_shows_progress_only_on_a_terminal() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = silent.local_addr().unwrap().to_string();
    let shown = on_terminal(&endpoint, "--timeout 3s get k");
    assert!(shown.contains("waiting for the cluster") && shown.contains("error: "), "{shown:?}");
    let piped = on_terminal(&endpoint, "--timeout 2s get k 2>&1 | cat");
    assert!(!piped.contains("waiting for the cluster") && piped.contains("error: "), "{piped:?}");
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn top_redraws_the_screen() {
    let node = Node::start();
    let shown = on_terminal(&node.endpoint(), "top --interval 50ms --frames 2");
    // The first screen is drawn before any rate is known.
    assert_eq!(shown.matches("\x1b[H").count(), 3, "{shown:?}");
    assert!(shown.contains("1/1 nodes up") && shown.contains("────"), "{shown:?}");
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn a_terminal_asks_before_a_breaking_switch() {
    let text = include_str!("../../fixtures/one-method.wat");
    let [one, two] =
        ["1", "2"].map(|number| wat::parse_str(text.replace("NUMBER", number)).unwrap());
    let node = NodeOptions::new().shards(1).plugin_module(one).start();
    assert_eq!(node.http().request("POST", "/admin/plugin", &two).unwrap().status, 200);
    for line in ["plugin activate shop 0.2.0", "plugin rollback shop"] {
        for (answer, outcome) in [("\n", "nothing was changed"), ("y\n", "from index")] {
            let shown = typing(answer, &node.endpoint(), line);
            assert!(shown.contains("Switch anyway?") && shown.contains(outcome), "{shown:?}");
        }
    }
    let script = "--version; sh -c '\"$PROGRAM\" plugin activate shop 0.2.0; true'";
    let shown = on_terminal(&node.endpoint(), script);
    assert!(!shown.contains("Switch anyway?") && shown.contains("--allow-breaking"), "{shown:?}");
}
