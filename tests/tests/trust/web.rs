//! End users and webhooks, against a plugin that relies on the node's checks alone.

mod batches;
mod end_users;
mod file;
mod fuel;
mod keys;
mod webhooks;

use std::{fs, time::Duration};

use raft_kv_tests::{Node, NodeOptions, http::Response, wait_for, web::WebFile};
use serde_json::Value;

const MIRROR: &str = include_str!("../../fixtures/mirror.wat");
const PATIENCE: Duration = Duration::from_secs(60);
const PAGE: &str = "http://localhost:3000";
const SAY: &str = "POST /ks/default/objects/hall/say";
const COUNT: &str = "GET /objects/hall/count";

struct Site {
    node: Node,
    file: WebFile,
}

impl Site {
    fn start(file: WebFile) -> Self {
        Self::on(NodeOptions::new().shards(1), file)
    }

    fn on(node: NodeOptions, file: WebFile) -> Self {
        let node = node.plugin_module(wat::parse_str(MIRROR).unwrap());
        Site { node: node.arg("--web-file").arg(file.path()).start(), file }
    }

    fn send(&self, route: &str, headers: &[(&str, &str)], body: &[u8]) -> Response {
        let (method, target) = route.split_once(' ').unwrap();
        self.node.http().request_with_headers(method, target, headers, body).unwrap()
    }

    fn call(&self, token: &str, route: &str, headers: &[(&str, &str)], body: &str) -> Response {
        let bearer = format!("Bearer {token}");
        self.send(route, &[&[("authorization", &*bearer)], headers].concat(), body.as_bytes())
    }

    fn edit(&self, from: &str, to: &str) {
        let text = fs::read_to_string(self.file.path()).unwrap();
        assert!(text.contains(from), "{text}");
        fs::write(self.file.path(), text.replace(from, to)).unwrap();
    }

    fn wait_for_status(&self, token: &str, status: u16) {
        let has_it = || (self.call(token, COUNT, &[], "").status == status).then_some(());
        wait_for(format!("the status {status}"), PATIENCE, has_it);
    }
}

fn open_to_page() -> WebFile {
    WebFile::open_to("default", "origins = [\"HTTP://LocalHost:3000/\"]\nrate = 1000")
}

/// The count, the head and the rest of a visitor's command, as the plugin got it.
#[track_caller]
fn mirrored(answer: &Response) -> (u8, Value, &[u8]) {
    assert!(answer.text()[1..].starts_with(" $web $web {"), "{}", answer.text());
    let end = answer.body.iter().position(|byte| *byte == b'\n').unwrap();
    let head = serde_json::from_slice(&answer.body[12..end]).unwrap();
    (answer.body[0] - b'0', head, &answer.body[end + 1..])
}

#[track_caller]
fn assert_refused(answer: &Response, status: u16, words: &str) {
    let text = answer.text();
    assert!(answer.status == status && text.contains(words), "{words}: {} {text}", answer.status);
    assert!(!text.contains("s3cr3t"), "{text}");
}
