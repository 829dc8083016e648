//! Request bodies are never misinterpreted: parts, encodings, and gRPC methods and content types.

use raft_kv_tests::shared_node;

/// A `PutRequest` of the value `v`, framed for gRPC.
fn put_message(key: &str) -> Vec<u8> {
    let length = u8::try_from(key.len()).unwrap();
    [&[0, 0, 0, 0, length + 5, 0x0a, length], key.as_bytes(), b"\x12\x01v"].concat()
}

#[test]
fn partial_and_encoded_bodies_are_refused_on_every_route() {
    let (node, _file) = crate::http_refusals::node_with_every_route();
    node.http().request("PUT", "/kv/conformance/whole", b"0123456789").unwrap();
    let description = node.http().get("/openapi.json").unwrap().json();
    let mut routes = Vec::new();
    for (path, item) in description["paths"].as_object().unwrap() {
        let target = path.replace("{key}", "conformance/whole").replace(['{', '}'], "");
        let methods = ["put", "post"].into_iter().filter(|method| item.get(method).is_some());
        routes.extend(methods.map(|method| (method.to_uppercase(), target.clone())));
    }
    assert!(routes.len() > 20, "{routes:?}");
    for (header, status, code) in [
        (("content-range", "bytes 6-9/10"), 400, "invalid_argument"),
        (("content-range", "bytes 0-3/10"), 400, "invalid_argument"),
        (("content-range", "bytes 0-3/*"), 400, "invalid_argument"),
        (("content-range", "bytes 0-9/10"), 400, "invalid_argument"),
        (("content-encoding", "gzip"), 415, "unsupported_media_type"),
        (("content-encoding", "identity, br"), 415, "unsupported_media_type"),
    ] {
        for (method, target) in &routes {
            let answer = node.http().request_with_headers(method, target, &[header], b"6789");
            let (answer, case) = (answer.unwrap(), format!("{method} {target} {header:?}"));
            assert_eq!(answer.status, status, "{case}: {}", answer.text());
            let (found, message) = answer.error();
            assert_eq!(found, code, "{case}");
            assert!(message.to_lowercase().contains(header.0), "{case}: {message}");
            assert_eq!(answer.header("accept-encoding"), (status == 415).then_some("identity"));
        }
    }
    assert_eq!(node.http().get("/kv/conformance/whole").unwrap().text(), "0123456789");
}

#[test]
fn headers_that_leave_a_body_as_it_is_are_accepted() {
    let node = shared_node();
    for (method, header) in [
        ("PUT", ("content-range", "bytes 0-3/4")),
        ("PUT", ("content-encoding", "Identity")),
        ("PUT", ("content-encoding", "")),
        ("PUT", ("content-type", "application/gzip")),
        ("GET", ("content-encoding", "gzip")),
        ("DELETE", ("content-range", "bytes 6-9/10")),
    ] {
        let body: &[u8] = if method == "PUT" { b"6789" } else { b"" };
        let answer =
            node.http().request_with_headers(method, "/kv/conformance/as", &[header], body);
        assert_eq!(answer.unwrap().status, 200, "{method} {header:?}");
    }
}

#[test]
fn chunked_is_the_only_transfer_coding() {
    let node = shared_node();
    let target = "/kv/conformance/chunks";
    for (codings, status, then) in [("gzip, chunked", 501, 404), ("Chunked", 200, 200)] {
        let head =
            format!("PUT {target} HTTP/1.1\r\nhost: localhost\r\ntransfer-encoding: {codings}");
        let mut connection = node.raw_http();
        connection.send(format!("{head}\r\n\r\n1\r\nv\r\n0\r\n\r\n").as_bytes()).unwrap();
        assert_eq!(connection.receive().unwrap().status, status, "{codings}");
        assert_eq!(node.http().get(target).unwrap().status, then, "{codings}");
    }
}

#[test]
fn a_grpc_call_takes_effect_only_with_post_and_a_type_of_grpc() {
    let node = shared_node();
    let cases = [
        ("POST", Some("application/grpc"), 200),
        ("POST", Some("application/grpc+proto"), 200),
        ("POST", Some("application/grpc+gogoproto"), 200),
        ("POST", Some("Application/GRPC ; charset=utf-8"), 200),
        ("POST", None, 415),
        ("POST", Some("application/json"), 415),
        ("POST", Some("application/grpc+json"), 415),
        ("POST", Some("application/grpc-web+proto"), 415),
        ("POST", Some("application/grpcx"), 415),
        ("GET", Some("text/plain"), 405),
        ("GET", Some("application/grpc"), 405),
        ("PUT", Some("application/grpc"), 405),
        ("DELETE", Some("application/grpc"), 405),
    ];
    for (place, (method, kind, status)) in cases.into_iter().enumerate() {
        let key = format!("conformance/call{place}");
        let headers = Vec::from_iter(kind.map(|kind| ("content-type", kind)));
        let send = |path| {
            node.http().request_with_headers(method, path, &headers, &put_message(&key)).unwrap()
        };
        assert_eq!(send("/raftkv.v1.Kv/Put").status, status, "{method} {kind:?}");
        let is_written = node.http().get(&format!("/kv/{key}")).unwrap().status == 200;
        assert_eq!(is_written, status == 200, "{method} {kind:?}");
        if is_written {
            continue;
        }
        for path in [
            "/raftkv.v1.Kv/Scan",
            "/raftkv.v1.StateMachine/Pipeline",
            "/raftkv.v1.Admin/Status",
            "/raftkv.v1.Raft/Meet",
            "/grpc.health.v1.Health/Check",
            "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
        ] {
            let answer = send(path);
            let expected = match status {
                405 => (405, "method_not_allowed".to_owned(), Some("POST")),
                _ => (415, "unsupported_media_type".to_owned(), None),
            };
            let found = (answer.status, answer.error().0, answer.header("allow"));
            assert_eq!(found, expected, "{method} {path} {kind:?}");
        }
    }
}
