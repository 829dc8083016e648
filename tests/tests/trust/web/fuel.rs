//! The error of a method that runs out of fuel or fails on its input, for each kind of caller.

use raft_kv_tests::{
    NodeOptions, cli,
    web::{WebFile, token},
};

use super::{COUNT, MIRROR, SAY, Site, assert_refused, open_to_page};

#[test]
fn running_out_of_fuel_names_the_method_and_a_command_that_helps() {
    let site = Site::start(open_to_page());
    let run = |line: &str| cli::run(&site.node.endpoint(), line.split(' '));
    assert_eq!(run("plugin activate mirror 0.1.0 --force --fuel 10").code, 0);
    let remedy =
        ": do less in one call (`raft-kv-plugin bench --profile` shows where the fuel goes)";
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
    assert_refused(&site.call(&token("ada", 600), SAY, &[], ""), 500, "say: do less in one call\"");
    let line = raise.trim_matches('`').strip_prefix("raft-kv-client ").unwrap();
    assert_eq!(run(&format!("{line}0000")).code, 0);
    assert_eq!(site.send(SAY, &[], b"").status, 200);
}

#[test]
fn a_fault_on_deep_or_long_input_is_the_callers_on_every_route() {
    let hook = "[keyspaces.default.webhooks]\nopen = { method = \"paid\", key = \"hall\", signature = \"none\" }";
    let trapping = MIRROR.replace("(local.get $len))\n", "unreachable)\n");
    let node = NodeOptions::new().shards(1).plugin_module(wat::parse_str(trapping).unwrap());
    let file = WebFile::open_to("default", &format!("rate = 1000\n{hook}"));
    let site = Site { node: node.arg("--web-file").arg(file.path()).start(), file };
    let run = |line: &str| cli::run(&site.node.endpoint(), line.split(' '));
    let expect = |value: &str, status: u16, words: &str| {
        let arguments = format!(r#"{{"v":{value}}}"#);
        let call = |method: &str| {
            format!(r#"[{{"id":"1","key":"a","method":"{method}","arguments":{arguments}}}]"#)
        };
        let transaction = format!(r#"{{"calls":{}}}"#, call("say").replace(r#""id":"1","#, ""));
        for (route, body) in [
            (SAY, &arguments),
            ("POST /objects/hall/count", &arguments),
            ("POST /transact", &transaction),
            ("POST /webhooks/open", &value.to_owned()),
        ] {
            assert_refused(&site.send(route, &[], body.as_bytes()), status, words);
        }
        assert_refused(&site.call(&token("ada", 600), SAY, &[], &arguments), status, words);
        let batch = format!("{SAY} {}\n{arguments}", arguments.len()).replace("/ks/default", "");
        assert_refused(
            &site.send("POST /batch", &[], batch.as_bytes()),
            200,
            &format!("0 {status} "),
        );
        // The stream ends with its token.
        let queries = format!(r#"{{"queries":{}}}"#, call("count"));
        let live = site.call(&token("ada", 3), "POST /live", &[], &queries);
        assert_refused(&live, 200, &format!(r#""status":{status}"#));
        let said = run(&format!("object call hall say v={value}")).stderr;
        assert!(said.contains(words), "{words}: {said}");
    };
    let deep = "[".repeat(30_000) + &"]".repeat(30_000);
    let long = format!(r#""\"{}""#, "[".repeat(20_000));
    expect(&deep, 400, "nest at most 100 deep");
    expect(&long, 500, "trapped");
    assert_eq!(run("plugin activate mirror 0.1.0 --force --fuel 1").code, 0);
    let (arguments, less) = (format!(r#"{{"v":{long}}}"#), "send less in one call");
    assert_refused(&site.call(&token("ada", 600), SAY, &[], &arguments), 400, less);
    assert_refused(&site.send("POST /webhooks/open", &[], long.as_bytes()), 400, less);
    assert_refused(&site.send(SAY, &[], arguments.as_bytes()), 500, "ran out of fuel");
    let answer = site.send(SAY, &[], format!(r#"{{"v":{}}}"#, "9".repeat(2000)).as_bytes());
    assert_refused(&answer, 400, "a number of 2000 digits");
}
