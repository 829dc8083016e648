//! Faults in the web file, and nodes that must not have one.

use std::process::Command;

use raft_kv_tests::{
    Metrics, binary, wait_for,
    web::{SECRET, WebFile, claims, sign, token},
};

use super::{COUNT, PATIENCE, Site, open_to_page};

/// The complaint of `--print-config`, if any.
fn check(file: &WebFile, flags: &str) -> String {
    let mut node = Command::new(binary("raft-kv"));
    node.args(flags.split_whitespace()).args(["--print-config", "--web-file"]).arg(file.path());
    let output = node.output().unwrap();
    assert!(!format!("{output:?}").contains("s3cr3t"), "{output:?}");
    if output.status.success() { String::new() } else { String::from_utf8(output.stderr).unwrap() }
}

#[test]
fn a_node_without_users_takes_a_web_file_only_for_development() {
    let (local, public) = (open_to_page(), WebFile::open_to("a", "origins = 'https://a.example'"));
    assert_eq!(check(&local, ""), "");
    for (file, flags) in [
        (&public, ""),
        (&local, "--host 0.0.0.0 --insecure"),
        (&local, "--advertise db.example:5001"),
        (&local, "--allowed-hosts db.example"),
    ] {
        assert!(check(file, flags).contains("requires --auth-file"), "{flags}");
        assert_eq!(check(file, &format!("{flags} --auth-file users.toml")), "");
    }
}

#[test]
fn a_fault_is_named_by_its_line_and_never_quoted() {
    let site = "\u{feff}[keyspaces.a]\r\n";
    let issuer = "[[keyspaces.a.issuers]]\nissuer = 'i'\naudience = 'a'\n";
    let hook = "[keyspaces.a.webhooks.b]\nmethod = 'paid'\nkey = 'k'\n";
    for (table, rest, words) in [
        ("", "", "line 1: write each keyspace"),
        (site, "s3cr3t = 1", "line 2: unknown key"),
        (site, "rate = 0", "line 2: rate must be"),
        (site, "origins = ['*']", "line 2: write an origin"),
        (site, "origins = ['localhost:3000']", "line 2: write an origin"),
        (site, "origins = ['http://localhost/app']", "line 2: write an origin"),
        (site, "origins = ['http://localhost']", "pages need tokens"),
        (issuer, "", "one of secret, keys and keys-url"),
        (issuer, "secret = 's3cr3t'", "line 4: a secret must have 32 bytes"),
        (issuer, "secret = s3cr3t", "line 4"),
        (issuer, "secret = '-----BEGIN PUBLIC KEY-----'", "no secret"),
        (issuer, "keys = 's3cr3t'", "line 4: the file of keys"),
        (issuer, "keys = 'web.toml'", "JWKS or PEM"),
        (issuer, "keys-url = 'http://a.example/s3cr3t'", "https://"),
        (hook, "secret = 's3cr3t'", "requires signature"),
        (hook, "signature = 'github'", "requires secret"),
        (hook, "signature = 'github'\nsecret = ''", "line 5: the value must not be empty"),
        (hook, "signature = 'none'\nsecret = 's3cr3t'", "line 4: signature is"),
        (hook, "key-from = '/id'", "one of key and key-from"),
    ] {
        let complaint = check(&WebFile::new(&format!("{table}{rest}")), "");
        assert!(complaint.contains(words), "{rest}: {complaint}");
    }
}

#[test]
fn an_invalid_edit_changes_nothing_and_two_secrets_work_together() {
    let (site, next) = (Site::start(open_to_page()), "n".repeat(32));
    let wait_for_staleness = |expected: f64| {
        let stale = || Metrics::of(&site.node).sum("raftkv_web_file_stale", &[]);
        wait_for("the reload", PATIENCE, || (stale() == expected).then_some(()));
        assert_eq!(site.call(&token("ada", 600), COUNT, &[], "").status, 200);
    };
    site.edit(&format!("{SECRET:?}"), &format!("[{SECRET:?}, NEXT]"));
    wait_for_staleness(1.0);
    site.edit("NEXT", &format!("{next:?}"));
    wait_for_staleness(0.0);
    assert_eq!(site.call(&sign(&next, &claims("ada", 600)), COUNT, &[], "").status, 200);
    assert!(!site.node.stderr().contains("s3cr3t"));
}
