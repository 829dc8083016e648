//! PEM files as people save and join them: a revocation list counts, or its file is refused.

use std::process::Command;

use raft_kv_tests::binary;
use rustls::pki_types::{CertificateRevocationListDer, pem::PemObject};

use super::*;

/// The texts of a CA's certificate and of its list, once it has revoked this certificate.
fn revoke(pki: &Pki, name: &str) -> (String, String) {
    let (ca, key) = pki.pair("ca");
    let authority = Authority::open(ca.as_ref(), key.as_ref()).unwrap();
    let text = authority.revoke(ca.as_ref(), pki.pair(name).0.as_ref()).unwrap();
    let (ca, list) = text.split_at(text.find("-----BEGIN X509 CRL").unwrap());
    (ca.to_owned(), list.to_owned())
}

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn each_line(text: &str, prefix: &str) -> String {
    text.lines().map(|line| format!("{prefix}{line}\n")).collect()
}

/// Replaces a file in one step.
pub(super) fn install(file: &str, bytes: impl AsRef<[u8]>) {
    fs::write(format!("{file}.new"), bytes).unwrap();
    fs::rename(format!("{file}.new"), file).unwrap();
}

/// Ways to join two PEM files that keep their meaning.
fn joined(first: &str, second: &str) -> Vec<(&'static str, Vec<u8>)> {
    let both = format!("{first}{second}");
    vec![
        ("no final newlines", format!("{}{}", first.trim_end(), second.trim_end()).into()),
        ("indented", format!("{first}{}", each_line(second, " \t\u{a0}")).into()),
        ("byte-order marks", format!("\u{feff}{first}\u{feff}{second}").into()),
        ("UTF-16", [utf16(first), utf16(&second.replace('\n', "\r\n"))].concat()),
        ("carriage returns", both.replace('\n', "\r").into()),
        ("one line", both.replace('\n', " ").into()),
        ("Ctrl-Z", format!("{first}\u{1a}{second}\u{1a}").into()),
        ("a comment", format!("{first}--- café 中 ---\n{second}").into()),
    ]
}

/// Files whose list cannot be applied, with the cause.
fn broken(ca: &str, list: &str) -> Vec<(&'static str, Vec<u8>)> {
    let der = CertificateRevocationListDer::from_pem_slice(list.as_bytes()).unwrap();
    let lines: Vec<&str> = list.lines().collect();
    let after_ca = |rest: &[u8]| [ca.as_bytes(), rest].concat();
    let without = |place: usize| [&lines[..place], &lines[place + 1..]].concat().join("\n");
    // A list ends with its signature.
    let mut forged = lines[1..lines.len() - 1].concat();
    let at = forged.len() - 12;
    forged.replace_range(at..=at, if forged[at..].starts_with('A') { "B" } else { "A" });
    let forged = format!("{}\n{forged}\n{}\n", lines[0], lines[lines.len() - 1]);
    vec![
        ("binary data", after_ca(&der)),
        ("no BEGIN marker", after_ca(without(0).as_bytes())),
        ("second encoding", after_ca(&utf16(list))),
        ("has no END marker", after_ca(without(lines.len() - 1).as_bytes())),
        ("second encoding", [&utf16(ca), list.repeat(2).as_bytes()].concat()),
        ("not valid UTF-8", after_ca(&[b"caf\xe9\n", list.as_bytes()].concat())),
        ("list is damaged", after_ca(without(2).as_bytes())),
        ("no BEGIN marker", after_ca(list.replace("-----", "—–").as_bytes())),
        ("is not base64", after_ca(list.replacen("-\n", "-\n> ", 1).as_bytes())),
        ("BEGIN PKCS7 is not supported", after_ca(list.replace("X509 CRL", "PKCS7").as_bytes())),
        ("is not signed by the CA", after_ca(forged.as_bytes())),
        ("larger than 4 MiB", after_ca(format!("{}{list}", "\n".repeat(4 << 20)).as_bytes())),
    ]
}

async fn node_with_client_ca(pki: &Pki, file: &str) -> Node {
    let mut node = NodeOptions::new().shards(1).create();
    pki.secure(&mut node, "node1");
    node.add_env("RAFT_KV_TLS_CLIENT_CA", file);
    node.launch();
    pki.wait_until_ready(&node).await;
    node
}

/// Waits until the log has these words more often than it had before `change`.
pub(super) fn wait_for_more(node: &Node, words: &str, change: impl FnOnce()) {
    let count = || node.stderr().matches(words).count();
    let before = count();
    change();
    wait_for(format!("{words:?} in the log"), SOON, || (count() > before).then_some(()));
}

#[tokio::test]
async fn a_revocation_list_counts_however_it_was_saved_and_appended() {
    let pki = Pki::new();
    pki.certs(&["client", "eve"]);
    let ((ca, list), file) = (revoke(&pki, "eve"), pki.file("clients.crt"));
    install(&file, &ca);
    let (node, eve) = (node_with_client_ca(&pki, &file).await, pki.client_with(pki.pair("eve")));
    for (way, bytes) in joined(&ca, &list) {
        assert_eq!(get(&eve, &node, "/status").await.0, 200);
        wait_for_more(&node, "reloaded the certificates for clients", || install(&file, bytes));
        let (status, body) = get(&eve, &node, "/status").await;
        assert!(status == 401 && body.contains("was revoked"), "{way}: {body}");
        assert_eq!(get(&pki.alice(), &node, "/status").await.0, 200, "{way}");
        wait_for_more(&node, "reloaded the certificates for clients", || install(&file, &ca));
    }
    assert_says(node.stderr(), "(CAs: 1, revocation lists: 1, their entries: 1)");

    let (other, other_list) = revoke(&Pki::new(), "alice");
    let commented = format!("{ca}{}{other_list}", each_line(&other, "# "));
    wait_for_more(&node, "which is not in this file", || install(&file, commented));
}

#[tokio::test]
async fn a_list_that_cannot_be_applied_is_refused_by_starting_and_running_nodes_and_by_clients() {
    let pki = Pki::new();
    pki.certs(&["client", "eve"]);
    let ((ca, list), file) = (revoke(&pki, "eve"), pki.file("clients.crt"));
    install(&file, format!("{ca}{list}"));
    let (node, eve) = (node_with_client_ca(&pki, &file).await, pki.client_with(pki.pair("eve")));
    for (cause, bytes) in broken(&ca, &list) {
        wait_for_more(&node, cause, || install(&file, bytes));
        assert_says(get(&eve, &node, "/status").await.1, "was revoked");
        assert_says(ClientTls::from_files(Some(file.as_ref()), None).unwrap_err(), cause);
        let mut starting = NodeOptions::new().create();
        pki.secure(&mut starting, "node1");
        starting.add_env("RAFT_KV_PEERS_CA", file.as_str());
        assert_does_not_start(&mut starting, cause);
    }
    assert!(!node.stderr().contains("reloaded"), "{}", node.stderr());
}

#[tokio::test]
async fn a_certificate_and_its_key_may_share_a_file_however_it_was_saved() {
    let pki = Pki::new();
    let (node, file) = (pki.node().await, pki.file("both.pem"));
    let read = |name: &str| fs::read_to_string(pki.file(name)).unwrap();
    for (way, bytes) in joined(&read("alice.crt"), &read("alice.key")) {
        install(&file, bytes);
        let tls = pki.client_with((file.clone(), file.clone()));
        assert_eq!(get(&tls, &node, "/status").await.0, 200, "{way}");
    }
}

#[tokio::test]
async fn every_kind_of_client_refuses_a_revoked_node() {
    let pki = Pki::new();
    let node = pki.node().await;
    let ((ca, list), file) = (revoke(&pki, "node1"), pki.file("newer.crt"));
    install(&file, format!("{ca}{list}"));
    let tls = ClientTls::from_pem(&format!("{ca}{list}"), None).unwrap();
    assert_says(connect(tls, &node).await.unwrap_err(), "its certificate was revoked");

    let endpoint = format!("https://{}", node.address());
    let ran = cli::run(&endpoint, ["status", "--cacert", &file]);
    assert!(ran.code == 3 && ran.stderr.contains("its certificate was revoked"), "{ran:?}");
    let mut load = Command::new(binary("raft-kv-benchmark"));
    load.args(["--endpoints", &endpoint, "--ops", "put", "--duration", "200ms"]);
    let ran = load.args(["--cacert", &file]).output().unwrap();
    assert_says(String::from_utf8_lossy(&ran.stderr), "its certificate was revoked");

    let tracing = NodeOptions::new()
        .env("RAFT_KV_TRACES_ENDPOINT", endpoint)
        .env("RAFT_KV_TRACES_CA", file)
        .env("RAFT_KV_TRACES_SAMPLE_RATIO", "1")
        .start();
    tracing.http().get("/kv/key").unwrap();
    wait_for_log(&tracing, "its certificate was revoked");
}
