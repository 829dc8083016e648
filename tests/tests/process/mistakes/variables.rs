//! Variables that no setting reads.

use std::process::Command;

use raft_kv_tests::binary;

use super::{assert_refused, assert_taken, print};

#[test]
fn a_typo_of_a_variable_is_refused() {
    for (written, right) in [
        ("RAFT_KV_AUTHFILE", "AUTH_FILE"),
        ("RAFT_KV_AUTH_FLIE", "AUTH_FILE"),
        ("RAFT_KV_AUTH_FILES", "AUTH_FILE"),
        ("RAFTKV_AUTH_FILE", "AUTH_FILE"),
        ("raft_kv_auth_file", "AUTH_FILE"),
        ("RAFT_KV_DATADIR", "DATA_DIR"),
        ("RAFT_KV_JION", "JOIN"),
        ("RAFT_KV_TLS_CRT", "TLS_CERT"),
        ("RAFT_KV_USER_LIMIT", "USER_LIMITS"),
        ("RAFT_KV_LIMIT_KEY_BYTE", "LIMITS_KEY_BYTES"),
    ] {
        let said = format!("{written} is not a variable of RaftKV: rename it to RAFT_KV_{right},");
        assert_refused(&print(&format!("{written}=1"), ""), &said);
    }
}

#[test]
fn other_unknown_variables_get_a_warning() {
    for (words, ending) in [
        ("RUST_LOG=debug", "variable is RAFT_KV_LOG"),
        ("OTEL_EXPORTER_OTLP_ENDPOINT=http://127.0.0.1:1", "variable is RAFT_KV_TRACES_ENDPOINT"),
        ("RAFT_KV_VERSION=1", "no such variable"),
        ("RAFT_KV_HOSTS=a,b", "a similar one is RAFT_KV_ALLOWED_HOSTS"),
        ("RAFT_KV_LOG_LEVEL=debug", "a similar one is RAFT_KV_LOG"),
        ("RAFT_KV_DATA_DIR_2=b", "a similar one is RAFT_KV_DATA_DIR"),
        ("RAFT_KV_BALANCER_REPLACE_AFTER=1m", "a similar one is RAFT_KV_REPLACE_AFTER"),
        ("RAFT_KV_NODE_IP=127.0.0.1 --node-id=a", "a similar one is RAFT_KV_NODE_ID"),
        ("RAFT_KV_ENDPOINT=127.0.0.1:1", "a similar one is RAFT_KV_ENDPOINTS"),
    ] {
        let (ran, name) = (print(words, ""), words.split('=').next().unwrap());
        assert!(ran.code == 0 && ran.stderr.contains(&format!("{name} is ignored")), "{ran:?}");
        assert!(ran.stderr.trim_end().ends_with(ending), "{}", ran.stderr);
    }
}

/// The variables that Kubernetes sets for the services `raft-kv`, `raft-kv-peers` and `raftkv`.
fn of_services() -> Vec<(String, &'static str)> {
    let of_one = [
        ("SERVICE_HOST", "127.0.0.1"),
        ("SERVICE_PORT", "5001"),
        ("SERVICE_PORT_GRPC", "5001"),
        ("PORT", "tcp://127.0.0.1:5001"),
        ("PORT_5001_TCP", "tcp://127.0.0.1:5001"),
        ("PORT_5001_TCP_PROTO", "tcp"),
        ("PORT_5001_TCP_PORT", "5001"),
        ("PORT_5001_TCP_ADDR", "127.0.0.1"),
    ];
    let named = |service| of_one.map(|(name, value)| (format!("{service}_{name}"), value));
    ["RAFT_KV", "RAFT_KV_PEERS", "RAFTKV"].map(named).concat()
}

#[test]
fn the_node_passes_over_variables_of_services_and_clients_and_empty_ones() {
    let mut words = "RAFT_KV_AUTHFILE= RAFT_KV_CLUSTER=".to_owned();
    for name in ["ENDPOINTS", "TOKEN", "TOKEN_FILE", "CACERT", "CERT", "KEY"] {
        words += &format!(" RAFT_KV_{name}=x");
    }
    for (name, value) in of_services() {
        words += &format!(" {name}={value}");
    }
    assert_taken(&print(&words, "port = 7"), "\nport = 7");
}

#[test]
fn the_client_programs_pass_over_every_variable_of_the_node_and_of_services() {
    let (mut variables, mut table) = (of_services(), String::new());
    for line in print("", "").text().lines().filter(|line| !line.is_empty()) {
        match line.strip_prefix('[') {
            Some(name) => table = name.replace(']', "_"),
            None => {
                let key = line.trim_start_matches("# ").split(' ').next().unwrap();
                let name = format!("RAFT_KV_{table}{key}").replace('-', "_").to_uppercase();
                variables.push((name, "x"));
            }
        }
    }
    assert!(variables.iter().any(|(name, _)| name == "RAFT_KV_PEERS_CERT"));
    // The token's file is read after the variables are checked, and before any connection.
    for (program, arguments) in [("raft-kv-client", &["status"][..]), ("raft-kv-benchmark", &[])] {
        let mut program = Command::new(binary(program));
        program.args(arguments).args(["--token-file", "/dev/null"]).envs(variables.clone());
        let stderr = String::from_utf8(program.output().unwrap().stderr).unwrap();
        assert_eq!(stderr, "error: --token-file /dev/null: the file is empty\n");
    }
}
