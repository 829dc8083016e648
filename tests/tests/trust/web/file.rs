//! Faults in the web file, and nodes that must not have one.

use std::{fs, process::Command};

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
    let own = &*format!("{hook}signature = 'hmac-sha256'\nsignature-header = 'a'\nsecret = 'a'\n");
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
        (issuer, &format!("secret = {SECRET:?}\naudience-claim = []"), "requires audience-claim"),
        (hook, "signature = 'slack'\nsigned = '{body}'", "line 4: signature is"),
        (hook, "signature = 'svix'\nsecret = 'whsec_s3cr3t0!'", "line 5: a secret of"),
        (hook, "signature = 'svix'\nsecret = \"\\n\"", "line 5: a secret of"),
        (own, "signed = '{time}'", "line 7: signed is text with {body} once"),
        (own, "signed = '{body}{s3cr3t'", "line 7: signed is"),
        (own, "signed = '{body}{s3cr3t }'", "line 7: signed is"),
        (own, "time-header = 'x-time'", "line 7: time-header requires {time}"),
        (own, "forms = true", "line 7: forms is \"raw\" or \"json\""),
        (own, "without-key = 's3cr3t'", "line 7: without-key is"),
        (own, "id-from = 's3cr3t id'", "line 7: id-from is"),
        (own, "challenge-query = { a = 's3cr3t' }", "line 7: challenge-query requires"),
        (own, "challenge = 'c'\nchallenge-query = { hub.token = 's3cr3t' }", "with the quotes"),
    ] {
        let complaint = check(&WebFile::new(&format!("{table}{rest}")), "");
        assert!(complaint.contains(words), "{rest}: {complaint}");
    }
}

#[test]
fn a_file_of_keys_is_told_its_own_fault() {
    let file = WebFile::new("[[keyspaces.a.issuers]]\nissuer = 'i'\naudience = 'a'\nkeys = 'keys'");
    for (text, words) in [
        ("{\"keys\": [\n{\"kid\": \"s3cr3t\"},\n]}", "not valid JSON: trailing comma at line 3"),
        (r#"{"jwks_uri": "s3cr3t"}"#, "the keys are at its jwks_uri"),
        (r#"{"private_key": "-----BEGIN PRIVATE KEY-----\ns3cr3t"}"#, "holds a private key"),
        (r#"{"id": "s3cr3t"}"#, "JWKS or PEM"),
    ] {
        fs::write(file.path().with_file_name("keys"), text).unwrap();
        let complaint = check(&file, "");
        assert!(complaint.contains(words), "{text}: {complaint}");
    }
}

#[test]
fn the_audience_of_all_clients_of_a_realm_is_refused() {
    let issuer = format!(
        "[[keyspaces.a.issuers]]\nissuer = 'https://a.example/realms/a'\naudience = 'account'\n\
         secret = {SECRET:?}"
    );
    assert!(check(&WebFile::new(&issuer), "").contains("admits every client"));
    assert_eq!(check(&WebFile::new(&format!("{issuer}\naudience-claim = 'azp'")), ""), "");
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
