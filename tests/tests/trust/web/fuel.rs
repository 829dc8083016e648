//! The error of a method that runs out of fuel, for each kind of caller.

use raft_kv_tests::{cli, web::token};

use super::{COUNT, SAY, Site, assert_refused, open_to_page};

#[test]
fn running_out_of_fuel_names_the_method_and_a_command_that_helps() {
    let site = Site::start(open_to_page());
    let run = |line: &str| cli::run(&site.node.endpoint(), line.split(' '));
    assert_eq!(run("plugin activate mirror 0.1.0 --force --fuel 10").code, 0);
    let remedy = ": do less in one call (page through rows, or use an index)";
    let raise = "`raft-kv-client --keyspace default plugin activate mirror 0.1.0 --fuel 40`";
    for (route, body, method) in [
        (COUNT, "", "count"),
        (SAY, "{}", "say"),
        // The retry gets the recorded failure.
        (SAY, "{}", "say"),
        ("POST /apply/a", "purge {}", "purge"),
        ("POST /transact", r#"{"calls":[{"key":"b","method":"say"}]}"#, "say"),
        ("POST /transact", r#"{"calls":[{"key":"c","method":"audit"}]}"#, "audit"),
    ] {
        let answer = site.send(route, &[("idempotency-key", "a")], body.as_bytes());
        let words =
            format!("fuel, in the method {method}{remedy}, or raise the limit with {raise}\"");
        assert_refused(&answer, 500, &words);
    }
    assert!(run("object call hall say").stderr.contains(raise));
    assert_refused(
        &site.send("POST /apply/a", &[], b"s3cr3t bytes"),
        500,
        &format!("fuel{remedy}"),
    );
    assert_refused(&site.call(&token("ada", 600), SAY, &[], ""), 500, &format!("say{remedy}\""));
    let line = raise.trim_matches('`').strip_prefix("raft-kv-client ").unwrap();
    assert_eq!(run(&format!("{line}0000")).code, 0);
    assert_eq!(site.send(SAY, &[], b"").status, 200);
}
