//! Tokens, origins, marks and limits.

use std::{fs, process::Command};

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use raft_kv_tests::{
    binary,
    http::RawConnection,
    wait_for,
    web::{ISSUER, SECRET, WebFile, claims, hmac, now, sign, token},
};
use serde_json::{Value, json};

use super::{COUNT, MIRROR, PAGE, PATIENCE, SAY, Site, assert_refused, mirrored, open_to_page};
use crate::users::{Users, routes::all_routes};

/// Ada's token with one claim changed.
fn ada_with(name: &str, value: Value) -> String {
    let mut claims = claims("ada", 600);
    claims[name] = value;
    claims.as_object_mut().unwrap().retain(|_, value| !value.is_null());
    sign(SECRET, &claims)
}

#[test]
fn a_method_gets_the_identity_of_a_valid_token_and_no_other_token_passes() {
    let site = Site::start(open_to_page());
    let valid = ada_with("email", json!("not listed"));
    let payload = valid.split('.').nth(1).unwrap();
    for (token, words) in [
        (token("ada", -1), "has expired"),
        (format!("eyJhbGciOiJub25lIn0.{payload}."), "unsigned"),
        (format!("{}.", valid.rsplit_once('.').unwrap().0), "signature"),
        (sign("another", &claims("ada", 600)), "signature"),
        (ada_with("iss", json!("https://other.example")), "(iss)"),
        (ada_with("iss", Value::Null), "(iss)"),
        (ada_with("aud", json!("other")), "(aud)"),
        (ada_with("aud", Value::Null), "claim aud"),
        (ada_with("exp", Value::Null), "claim exp"),
        (ada_with("exp", json!(now() * 1000)), "give it in seconds"),
        (ada_with("exp", json!(u64::MAX / 2)), "give it in seconds"),
        (ada_with("sub", Value::Null), "(sub)"),
        (ada_with("sub", json!("")), "(sub)"),
        (ada_with("nbf", json!(now() + 600)), "(nbf)"),
        (ada_with("name", json!("a".repeat(25_000))), "32 KiB"),
        ("..".to_owned(), "malformed"),
    ] {
        assert_refused(&site.call(&token, SAY, &[], ""), 401, words);
    }
    for (route, headers) in
        [("POST /ks/other/objects/hall/say", &[][..]), (COUNT, &[("raftkv-keyspace", "other")])]
    {
        assert_refused(&site.call(&valid, route, headers, ""), 401, "takes no end users");
    }
    let user = json!({"user": {"id": "ada", "issuer": ISSUER, "claims": {"name": "ada"}}});
    assert_eq!(mirrored(&site.call(&valid, SAY, &[], "{}")), (1, user, &b"say {}"[..]));
    let odd = "a\"}}\npurge {}";
    assert_eq!(mirrored(&site.call(&token(odd, 600), SAY, &[], "")).1["user"]["id"], odd);
    assert_eq!(site.call(&ada_with("exp", json!(100_000_000_000_u64)), COUNT, &[], "").text(), "2");
    assert_refused(&site.call(&valid, SAY, &[], "!"), 500, "plugin_error");
    assert!(site.send(SAY, &[], b"!").text().contains("s3cr3t"), "an operator sees the fault");
}

#[test]
fn end_users_of_two_issuers_never_share_an_id() {
    const OTHER: &str = "https://other.example";
    let mut site = Site::start(WebFile::open_to("default", ""));
    let path = site.file.path();
    let first = fs::read_to_string(&path).unwrap().replace("[keyspaces.default]", "");
    let (second, third) = (first.replace(ISSUER, OTHER), first.replace(ISSUER, "https://third"));
    let stated = [format!("{first}id-prefix = ''"), format!("{second}id-prefix = 'other#'")];
    let (ada, stranger) = (token("ada", 600), ada_with("iss", json!(OTHER)));
    let id = |site: &Site, token: &str| {
        site.wait_for_status(token, 200);
        mirrored(&site.call(token, SAY, &[], "")).1["user"]["id"].take()
    };
    fs::write(&path, stated.concat()).unwrap();
    assert_eq!([id(&site, &ada), id(&site, &stranger)], ["ada", "other#ada"]);
    assert_refused(&site.call(&token("other#ada", 600), SAY, &[], ""), 401, "another issuer");

    let refused = [
        (format!("{second}{first}"), "requires id-prefix"),
        (second, "would change the ids"),
        (third, "would give issuer"),
    ];
    for (text, words) in &refused {
        fs::write(&path, text).unwrap();
        wait_for("the refusal", PATIENCE, || site.node.stderr().find(words));
    }
    site.node.kill();
    for (text, words) in &refused {
        fs::write(&path, text).unwrap();
        let mut start = Command::new(binary("raft-kv"));
        start.args(["--print-config", "--web-file"]).arg(&path);
        let output = start.arg("--data-dir").arg(site.node.data_dir()).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && said.contains(words), "{words}: {said}");
    }
    fs::write(&path, format!("{}{}", stated[1], stated[0])).unwrap();
    site.node.restart();
    assert_eq!([id(&site, &ada), id(&site, &stranger)], ["ada", "other#ada"]);
    fs::write(&path, &stated[1]).unwrap();
    site.wait_for_status(&ada, 401);
    assert_eq!(id(&site, &stranger), "other#ada");
}

#[test]
fn an_end_user_reaches_only_marked_methods_with_and_without_users() {
    let users = Users::new();
    let boss = users.edit("add boss --admin");
    for site in [Site::on(users.node(), open_to_page()), Site::start(open_to_page())] {
        let namesake = token("boss", 600);
        for route in all_routes(&site.node, &boss) {
            let others =
                ["ealth", "/readyz", "/webhooks/", "/{method}", "POST /live", "POST /batch"];
            if !others.iter().any(|part| route.contains(part)) {
                let method = if route.starts_with('/') { "POST " } else { "" };
                let route = format!("{method}{}", route.replace(['{', '}'], ""));
                assert_refused(&site.call(&namesake, &route, &[], ""), 403, "an end user can only");
            }
        }
        for method in ["purge", "Room.purge", "audit", "paid", "absent", "Other.say"] {
            for verb in ["GET", "POST"] {
                let answer =
                    site.call(&namesake, &format!("{verb} /objects/hall/{method}"), &[], "");
                assert_refused(&answer, 403, "for end users");
            }
        }
        assert_refused(&site.call(&namesake, "POST /objects/hall/$show", &[], ""), 400, "name");
        assert_eq!(mirrored(&site.call(&namesake, "POST /objects/hall/Room.say", &[], "")).0, 1);
        assert!(!site.call(&boss, SAY, &[], "").text().contains("$web"));
        assert_refused(&site.call(&boss, SAY, &[("origin", PAGE)], ""), 401, "JWT");
        assert_eq!(site.call(&boss, COUNT, &[], "").text(), "2");
    }
}

#[test]
fn only_pages_of_a_listed_origin_are_served_and_they_can_read_their_refusals() {
    let (site, ada) = (Site::start(open_to_page()), token("ada", 600));
    let page = [("origin", PAGE), ("sec-fetch-site", "cross-site")];
    let preflight = site.send("OPTIONS /ks/default/objects/-/say", &page, b"");
    assert!(preflight.header("access-control-allow-headers").unwrap().contains("raftkv-key"));
    for (answer, status) in [
        (preflight, 204),
        (site.send("OPTIONS /live", &page, b""), 204),
        (site.call(&ada, SAY, &page, ""), 200),
        (site.send(SAY, &page, b""), 401),
        (site.send("PUT /kv/a", &page, b""), 403),
        (site.send("OPTIONS /raftkv.v1.Raft/Join", &page, b""), 403),
        (site.call(&ada, SAY, &page, &" ".repeat(65_537)), 413),
    ] {
        let allowed = answer.header("access-control-allow-origin");
        assert_eq!((answer.status, allowed), (status, Some(PAGE)), "{}", answer.text());
    }
    for (route, origin) in [
        (SAY, "http://localhost:30000"),
        (SAY, "https://localhost:3000"),
        (SAY, "null"),
        ("OPTIONS /live", "https://other.example"),
        ("OPTIONS /ks/other/live", PAGE),
    ] {
        let answer = site.call(&ada, route, &[("origin", origin)], "");
        assert_refused(&answer, 403, "cross_site");
        assert_eq!(answer.header("access-control-allow-origin"), None);
    }
    let proxied = site.send("GET /status", &[("x-forwarded-for", "192.0.2.1")], b"");
    assert_refused(&proxied, 401, "--auth-file");
}

#[test]
fn odd_but_valid_headers_and_claims_do_not_refuse_a_token() {
    let site = Site::start(open_to_page());
    let call = |audience: &str| {
        let header = r#"{"alg":"HS256","gty":["refresh_token"],"ver":1}"#;
        let (ahead, expiry) = (now() + 30, now() + 600);
        let claims = format!(
            r#"{{"iss":"{ISSUER}","aud":"{audience}","sub":"ada","iat":{ahead},"nbf":{ahead},
                "exp":{expiry}.5,"name":"Ada \ud83d","nickname":"\ud83d"}}"#
        );
        let message = [header, &claims].map(|part| BASE64.encode(part)).join(".");
        site.call(&format!("{message}.{}", BASE64.encode(hmac(SECRET, &message))), SAY, &[], "")
    };
    assert_eq!(mirrored(&call("app")).1["user"]["claims"], json!({"name": null}));
    assert_refused(&call(r"app\ud83d"), 401, "(aud)");
}

#[test]
fn a_page_may_send_any_header_but_that_of_the_keyspace() {
    let site = Site::start(open_to_page());
    let requested = "baggage,sentry-trace, RaftKV-Keyspace,*,x-app";
    let page = [("origin", PAGE), ("access-control-request-headers", requested)];
    let preflight = site.send("OPTIONS /objects/hall/say", &page, b"");
    let allowed = preflight.header("access-control-allow-headers").unwrap();
    assert!(allowed.ends_with("tracestate, baggage, sentry-trace, x-app"), "{allowed}");
    let traced = [("origin", PAGE), ("baggage", "a=1"), ("sentry-trace", "1-2")];
    assert_eq!(site.call(&token("ada", 600), SAY, &traced, "").status, 200);
}

#[test]
fn an_opaque_token_is_told_from_a_users_invalid_one() {
    let users = Users::new();
    let site = Site::on(users.node(), open_to_page());
    for opaque in ["eyJhbGciOiJkaXIifQ..aXY.dGV4dA.dGFn", "Xq3vGm0aTz8LwYc5RbN1uJe7KdH2sPfA"] {
        for headers in [&[][..], &[("origin", PAGE)]] {
            assert_refused(&site.call(opaque, SAY, headers, ""), 401, "opaque");
        }
        assert_refused(&site.call(opaque, "GET /status", &[], ""), 401, "file of users");
    }
    assert_refused(&site.call("rkv_revoked", SAY, &[], ""), 401, "file of users");
}

#[test]
fn a_retry_gets_its_own_users_answer_with_a_newer_token_and_after_the_mark_is_gone() {
    let site = Site::start(open_to_page());
    let (key, session) = ([("idempotency-key", "same")], format!("{SAY}?once=7.1.0"));
    let tokens = [token("ada", 600), token("bob", 600), ada_with("name", json!("Ada"))];
    let counts = |route: &str| {
        tokens.each_ref().map(|token| mirrored(&site.call(token, route, &key, "{}")).0)
    };
    assert_eq!([counts(SAY), counts(&session)], [[1, 2, 1], [3, 4, 3]]);
    assert_refused(&site.call(&tokens[0], SAY, &key, "{ }"), 422, "idempotency_key_reused");

    let module = site.file.path().with_file_name("closed.wasm");
    let closed = MIRROR.replace("0.1.0", "0.2.0").replace(":true", ":false");
    fs::write(&module, wat::parse_str(closed).unwrap()).unwrap();
    let mut tool = Command::new(binary("raft-kv-plugin"));
    tool.args([
        "deploy",
        "--keyspace",
        "default",
        "--allow-breaking",
        "--no-canary",
        "--endpoints",
    ]);
    let output = tool.arg(site.node.endpoint()).arg(module).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    site.wait_for_status(&tokens[0], 403);
    assert_eq!(counts(SAY), [1, 2, 1]);
    assert_refused(&site.call(&token("eve", 600), SAY, &key, "{}"), 403, "for end users");
}

#[test]
fn each_end_user_has_a_rate_that_new_tokens_do_not_reset() {
    let site = Site::start(WebFile::open_to("default", "rate = 1"));
    let mut answers = (600..700).map(|seconds| site.call(&token("ada", seconds), COUNT, &[], ""));
    let refused = answers.find(|answer| answer.status != 200).unwrap();
    assert_refused(&refused, 429, "this end user");
    assert_eq!(refused.header("retry-after"), Some("1"));
    assert_eq!(site.call(&token("bob", 600), COUNT, &[], "").status, 200);
}

fn subscribe(site: &Site, token: &str) -> RawConnection {
    let body = r#"{"queries":[{"id":"1","key":"hall","method":"count"}]}"#;
    let request = format!(
        "POST /live HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer {token}\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut http = site.node.raw_http();
    http.send(request.as_bytes()).unwrap();
    http
}

#[test]
fn a_stream_counts_for_its_user_and_ends_when_its_key_is_removed() {
    let site = Site::start(WebFile::open_to("default", "streams = 2\nrate = 1000"));
    let (ada, mut streams) = (token("ada", 600), Vec::new());
    wait_for("the limit", PATIENCE, || {
        streams.push(subscribe(&site, &ada));
        site.call(&ada, COUNT, &[], "").text().contains("2 requests and streams").then_some(())
    });
    site.edit("s3cr3t", "rotated");
    site.wait_for_status(&ada, 401);
    assert_eq!(site.send(SAY, &[], b"").status, 200);
    let mut answers = streams.iter_mut().map(|stream| stream.receive().unwrap());
    let text = answers.find(|answer| answer.status == 200).unwrap().text();
    assert!(text.contains("event: end") && text.contains("signature"), "{text}");
    assert!(!text.contains("\"result\":1"), "{text}");
}
