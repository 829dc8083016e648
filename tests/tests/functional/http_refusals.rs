//! HTTP: requests that are refused before they reach the service, and how.

use raft_kv_tests::{Node, NodeOptions, http::Response, shared_node, web::WebFile};

/// `/webhooks/name` exists only if the web file defines it.
pub fn node_with_every_route() -> (Node, WebFile) {
    let file = WebFile::new(
        "[keyspaces.default.webhooks.name]\nmethod = 'paid'\nkey = 'a'\nsignature = 'none'\n",
    );
    (NodeOptions::new().arg("--web-file").arg(file.path()).start(), file)
}

/// Sends a head as it is, on a connection of its own.
fn exchange(node: &Node, head: &str) -> Response {
    let mut connection = node.raw_http();
    connection.send(format!("{head}\r\n\r\n").as_bytes()).unwrap();
    connection.receive().unwrap()
}

#[track_caller]
fn assert_error(answer: &Response, status: u16, code: &str) {
    assert_eq!((answer.status, answer.error().0.as_str()), (status, code), "{}", answer.text());
    assert_eq!(answer.header("content-type"), Some("application/json"));
}

#[test]
fn every_described_endpoint_refuses_an_unknown_parameter_and_names_the_known_ones() {
    let (node, _file) = node_with_every_route();
    let mut connection = node.http();
    let description = connection.get("/openapi.json").unwrap().json();
    let paths = description["paths"].as_object().unwrap();
    assert!(paths.contains_key("/kv/{key}") && paths.contains_key("/admin/shard"), "{paths:?}");
    for (path, item) in paths {
        for (method, operation) in item.as_object().unwrap() {
            let target = format!("{}?nonsense=1", path.replace(['{', '}'], ""));
            let answer = connection.request(&method.to_uppercase(), &target, b"").unwrap();
            if (method.as_str(), path.as_str()) == ("get", "/objects/{object}/{method}") {
                // Its parameters are a method's arguments, which `tools/objects` tries.
                assert_error(&answer, 409, "other_plugin");
                continue;
            }
            if path == "/webhooks/{name}" {
                // Its query is the sender's, which `trust/web` tries.
                assert!(!answer.text().contains("nonsense"), "{}", answer.text());
                continue;
            }
            assert_error(&answer, 400, "invalid_argument");
            let (_, message) = answer.error();
            assert!(message.contains("\"nonsense\" is unknown"), "{method} {path}: {message}");
            let parameters = operation["parameters"].as_array().into_iter().flatten();
            for known in parameters.filter(|parameter| parameter["in"] == "query") {
                assert!(message.contains(known["name"].as_str().unwrap()), "{message}");
            }
        }
    }
}

#[test]
fn doubtful_parameters_and_paths_are_refused_and_the_connection_goes_on() {
    let node = shared_node();
    let mut connection = node.http();
    for (method, target, said) in [
        ("PUT", "/kv/refused?expected-version=7", "if_version"),
        ("PUT", "/kv/refused?ttl=1s&ttl=1d", "\"ttl\" is repeated"),
        ("PUT", "/kv/refused?if_version=7&if_absent=true", "one condition"),
        ("PUT", "/kv/x/../refused", "raftkv-key"),
        ("GET", "/kv/.", "raftkv-key"),
        ("GET", "/kv?prefix=a&prefix=b", "\"prefix\" is repeated"),
        ("GET", "/kv?limit=0", "limit is 0"),
        ("GET", "/kv?cursor=user1", "cursor is invalid"),
    ] {
        let body = if method == "PUT" { vec![0; 1 << 20] } else { Vec::new() };
        let answer = connection.request(method, target, &body).unwrap();
        assert_error(&answer, 400, "invalid_argument");
        assert!(answer.error().1.contains(said), "{target}: {}", answer.text());
    }
    assert_error(&connection.get("/kv/refused").unwrap(), 404, "not_found");
    assert_error(&connection.get("/v1/kv/refused").unwrap(), 404, "unknown_path");
    assert_error(&connection.get("/admin/operation/0").unwrap(), 404, "not_found");
    let answer = connection.request("POST", "/kv/refused", b"").unwrap();
    assert_eq!((answer.status, answer.header("allow")), (405, Some("GET,HEAD,PUT,DELETE")));
}

#[test]
fn the_end_of_an_unknown_operation_is_not_waited_for() {
    let node = shared_node();
    let asked = std::time::Instant::now();
    let answer = node.http().get("/admin/operation/999999?timeout=20s").unwrap();
    assert_error(&answer, 404, "not_found");
    assert!(asked.elapsed().as_secs() < 15, "{:?}", asked.elapsed());
}

#[test]
fn a_declared_length_beyond_the_limit_is_refused_before_the_body() {
    let node = shared_node();
    let head = "PUT /kv/early HTTP/1.1\r\nhost: localhost\r\ncontent-length: 100000000";
    assert_error(&exchange(&node, head), 413, "invalid_argument");
    let head = format!("{head}\r\nexpect: 100-continue");
    assert_error(&exchange(&node, &head), 413, "invalid_argument");
}

#[test]
fn heads_that_cannot_be_parsed_get_json_too() {
    let node = shared_node();
    let long = format!("GET /kv/{} HTTP/1.1", "k".repeat(70 << 10));
    let many = format!("GET /status HTTP/1.1{}", "\r\nx: y".repeat(200));
    for (head, status, code) in [
        ("GET /status HTTP/1.1\r\nno colon", 400, "invalid_argument"),
        (long.as_str(), 414, "uri_too_long"),
        (many.as_str(), 431, "headers_too_large"),
    ] {
        assert_error(&exchange(&node, head), status, code);
        let mut used = node.raw_http();
        assert_eq!(used.get("/healthz").unwrap().status, 200);
        used.send(format!("{head}\r\n\r\n").as_bytes()).unwrap();
        assert_error(&used.receive().unwrap(), status, code);
    }
}

#[test]
fn a_value_that_ends_like_an_error_of_the_parser_is_not_changed() {
    let node = shared_node();
    let mut connection = node.http();
    let error = b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
    // The node writes a long value in turns of 256 KiB, so a write can begin with the error.
    for before in [0, 256 << 10] {
        let value = [vec![b'.'; before].as_slice(), error.as_slice()].concat();
        assert_eq!(connection.request("PUT", "/kv/lookalike", &value).unwrap().status, 200);
        assert!(connection.get("/kv/lookalike").unwrap().body == value);
    }
}

#[test]
fn pages_of_other_sites_are_refused_on_http_and_grpc_paths() {
    let node = shared_node();
    let send = |method: &str, target: &str, headers: &[(&str, &str)]| {
        node.http().request_with_headers(method, target, headers, b"").unwrap()
    };
    let (host, same_origin) = (("host", "localhost:5001"), ("sec-fetch-site", "same-origin"));
    let increment = "/kv/cross-site/increment";
    for headers in [
        [host, ("origin", "http://evil.example")].as_slice(),
        &[host, ("origin", "http://localhost:8080")],
        &[host, ("origin", "null")],
        &[host, ("sec-fetch-site", "cross-site")],
        &[host, ("sec-fetch-site", "same-site")],
        &[("host", "evil.example"), ("origin", "http://evil.example"), same_origin],
    ] {
        for (method, target) in
            [("POST", increment), ("POST", "/raftkv.v1.Kv/Put"), ("GET", "/status")]
        {
            assert_error(&send(method, target, headers), 403, "cross_site");
        }
    }
    let own = [host, ("origin", "http://localhost:5001"), same_origin];
    assert_eq!(send("POST", increment, &own).json()["value"], "1");
}
