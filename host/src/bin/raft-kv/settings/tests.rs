use std::fs;

use tempfile::NamedTempFile;

use super::*;

fn load(flags: &str, variables: &[(&str, &str)], file: &str) -> Result<Settings, String> {
    let config = NamedTempFile::new().unwrap();
    fs::write(config.path(), file).unwrap();
    let program = ["raft-kv", "--config", config.path().to_str().unwrap()];
    let arguments = Arguments::try_parse_from(program.into_iter().chain(flags.split_whitespace()));
    let environment = variables.iter().map(|&(name, value)| (name.into(), value.into()));
    Settings::from_sources(arguments.unwrap(), Sources::new(environment.collect()))
}

/// The lines of `--print-config` that set something, without their comments.
fn assignments(report: &str) -> Vec<&str> {
    let lines = report.lines().map(|line| line.split('#').next().unwrap().trim());
    lines.filter(|line| line.contains(" = ")).collect()
}

#[test]
fn a_flag_wins_over_the_environment_and_that_over_the_file() {
    let port = |flags: &str, variable: &str, file: &str| {
        load(flags, &[("RAFT_KV_PORT", variable)], file).unwrap().node.port
    };
    assert_eq!(port("--port 1", "2", "port = 3"), 1);
    assert_eq!(port("", "2", "port = 3"), 2);
    assert_eq!(port("", "", "port = 3"), 3);
    assert_eq!(port("", "tcp://10.0.0.1:80", ""), 5001);
}

#[test]
fn every_option_has_a_variable() {
    let command = <Arguments as clap::CommandFactory>::command();
    let options = command.get_arguments().filter_map(|argument| argument.get_long());
    for option in options.filter(|option| !["config", "print-config"].contains(option)) {
        let name = format!("RAFT_KV_{}", option.replace('-', "_").to_uppercase());
        // One of them suits the option, and the report names the source; else the error does.
        let text = ["1", "a:1", "node1=a:1"].map(|value| {
            load("", &[(name.as_str(), value)], "").map_or_else(|error| error, |found| found.report)
        });
        assert!(text.concat().contains(&name), "{name} is not read");
    }
}

#[test]
fn tables_are_set_by_variables_too() {
    let variables = [("RAFT_KV_LIMITS_KEY_BYTES", "9"), ("RAFT_KV_PEERS", "node2=[::1]:2")];
    let node = load("", &variables, "[peers]\nnode3 = \"a:3\"").unwrap().node;
    assert_eq!(node.limits.requests.key_bytes, 9);
    assert_eq!(node.peers.routes, [("node2".to_owned(), "[::1]:2".to_owned())].into());
}

#[test]
fn bounds_follow_the_memory_unless_they_are_set() {
    for (memory, mebibytes) in [("256MiB", 21), ("1GiB", 72), ("4GiB", 146), ("8GiB", 256)] {
        let variables = [("RAFT_KV_SERVER_MEMORY_BYTES", memory)];
        let first = load("", &variables, "[limits]\nanswer-bytes = \"300MiB\"").unwrap();
        let requests = first.node.limits.requests;
        assert_eq!(requests.node_request_bytes, mebibytes << 20, "{memory}");
        assert_eq!(first.node.raft.proposal_budget_bytes, mebibytes << 20, "{memory}");
        assert_eq!(requests.answer_bytes, 300 << 20);
        // Nodes compare these.
        assert_eq!((requests.value_bytes, requests.request_bytes), (8 << 20, 64 << 20));
        let second = load("", &[], &first.report).unwrap();
        assert_eq!(assignments(&second.report), assignments(&first.report));
    }
}

#[test]
fn a_user_has_the_default_limits_but_for_those_of_its_own() {
    let file = "[caller-limits]\nstreams = 8\nconnections = 4\n[user-limits.\"a.b\"]\nstreams = 0";
    let first = load("", &[], file).unwrap();
    let quota = first.node.limits.callers.users["a.b"];
    assert_eq!(
        (quota.streams, quota.connections, first.node.limits.callers.default.streams),
        (0, 4, 8)
    );
    assert_eq!(
        load("", &[], &first.report).unwrap().node.limits.callers,
        first.node.limits.callers
    );
    let variable = [("RAFT_KV_USER_LIMITS", "c:streams=1,connections=2;d:")];
    let users = load("", &variable, file).unwrap().node.limits.callers.users;
    assert_eq!((users.len(), users["c"].connections, users["d"].connections), (2, 2, 4));
}

#[test]
fn a_duration_has_a_unit_or_a_key_that_names_one() {
    for (flags, file) in [
        ("--replace-after 120", "[server]\nsilence = \"2m\""),
        ("--replace-after 2m", "[server]\nsilence-ms = 120000"),
        ("", "[server]\nsilence = \"120s\"\n[balancer]\nreplace-after-seconds = 120"),
    ] {
        let node = load(flags, &[], file).unwrap().node;
        let both = [node.limits.server.silence, node.balancer.replace_after];
        assert_eq!(both, [Duration::from_secs(120); 2], "{flags} {file}");
    }
}

#[test]
fn a_wrong_setting_is_refused_by_name() {
    for (flags, file, words) in [
        ("", "prot = 1", "prot is not a setting"),
        ("", "folder-moved = true", "folder-moved is not a setting"),
        ("--port 1", "port = 70000", "port: \"70000\""),
        ("", "[limits]\nkey-bytes = 0", "limits.key-bytes must be above 0"),
        ("", "[limits]\nrequest-timeout-ms = 0", "limits.request-timeout must be above 0"),
        ("", "[server]\nsilence = 5", "not a duration"),
        ("", "[raft]\ntick = \"5ms\"\ntick-ms = 5", "keep one"),
        ("", "[peers]\nnode2 = \"nowhere\"", "node2"),
        ("", "[user-limits.a]\nstream = 1", "user-limits.a: stream is not a limit"),
        ("", "[user-limits.a]\nstreams = -1", "user-limits.a: streams: \"-1\""),
        ("", "host = \"\"", "--host"),
        ("--host 10.0.0.1:5001", "", "--host"),
        ("--allowed-hosts a.example,http://b.example", "", "--allowed-hosts \"http"),
        ("--tls-cert a", "", "--tls-cert and --tls-key"),
        ("--tls-client-ca a", "", "--tls-client-ca requires"),
        ("--tls-mode allow", "", "--tls-mode allow requires"),
        ("", "[peers]\nca = \"a\"\nkey = \"b\"", "ca, cert and key"),
        ("--advertise 0.0.0.0:1", "", "--advertise"),
        ("--join ::1:5001", "", "in brackets"),
        ("--cluster node1=::1:5001", "", "in brackets"),
        ("--cluster node1=localhost:1,node2=127.0.0.1:1", "", "same address"),
    ] {
        let error = load(flags, &[], file).unwrap_err();
        assert!(error.contains(words), "{error}");
    }
}

#[test]
fn a_file_of_users_implies_join_tokens_unless_they_are_turned_off() {
    let requires = |flags, file| load(flags, &[], file).unwrap().node.join.requires_token;
    assert!(!requires("", "") && requires("--require-join-token", ""));
    assert!(requires("--auth-file users.toml", ""));
    assert!(!requires("--auth-file users.toml", "require-join-token = false"));
}

#[test]
fn a_join_token_is_never_shown() {
    let settings = load("", &[("RAFT_KV_JOIN_TOKEN", "s3cret")], "").unwrap();
    assert!(!format!("{settings:?}").contains("s3cret"));
    assert!(load("", &[], &settings.report).unwrap().node.join.token.is_none());
    assert_eq!(settings.node.join.token.unwrap().0, "s3cret");
}

#[test]
fn the_report_is_a_file_with_the_same_settings() {
    let flags = "--host [::1] --advertise [::1]:9 --insecure --folder-moved --replace-after 90";
    let first = load(flags, &[("RAFT_KV_PEERS", "node2=a:2")], "").unwrap();
    assert_eq!(first.node.host, "::1");
    let second = load("", &[], &first.report).unwrap();
    assert_eq!(assignments(&second.report), assignments(&first.report));
}
