//! A client of server-sent events.

use std::collections::BTreeMap;

use http_body_util::BodyExt;
use hyper::{Request, body::Incoming, client::conn::http1};
use hyper_util::rt::TokioIo;
use raft_kv_tests::Node;
use serde_json::Value;
use tokio::{net::TcpStream, time::timeout};

use super::PATIENCE;

pub(super) struct EventSource {
    body: Incoming,
    unread: String,
    pub(super) last_id: String,
}

impl EventSource {
    /// Returns after the first progress mark.
    pub(super) async fn open(node: &Node, target: &str, last_id: &str) -> Self {
        Self::try_open(node, target, last_id).await.expect("the first message is a progress mark")
    }

    pub(super) async fn try_open(node: &Node, target: &str, last_id: &str) -> Option<Self> {
        let stream = TokioIo::new(TcpStream::connect(node.address()).await.unwrap());
        let (mut sender, connection) = http1::handshake(stream).await.unwrap();
        tokio::spawn(connection);
        let request =
            Request::get(target).header("host", "localhost").header("last-event-id", last_id);
        let answer = sender.send_request(request.body(String::new()).unwrap()).await.unwrap();
        assert_eq!(answer.status(), 200, "{target}");
        assert_eq!(answer.headers()["content-type"], "text/event-stream");
        let (body, unread, last_id) = (answer.into_body(), String::new(), String::new());
        let mut source = EventSource { body, unread, last_id };
        (source.next().await.0 == "progress").then_some(source)
    }

    /// The type and the data of the next message.
    pub(super) async fn next(&mut self) -> (String, Value) {
        while !self.unread.contains("\n\n") {
            let frame = timeout(PATIENCE, self.body.frame()).await.unwrap().unwrap().unwrap();
            self.unread += std::str::from_utf8(frame.data_ref().unwrap()).unwrap();
        }
        let unread = std::mem::take(&mut self.unread);
        let (message, rest) = unread.split_once("\n\n").unwrap();
        rest.clone_into(&mut self.unread);
        let lines = message.split(['\r', '\n']);
        let fields: BTreeMap<_, _> = lines.map(|line| line.split_once(": ").unwrap()).collect();
        if let Some(&id) = fields.get("id") {
            id.clone_into(&mut self.last_id);
        }
        let kind = fields.get("event").copied().unwrap_or("message");
        (kind.to_owned(), serde_json::from_str(fields["data"]).unwrap())
    }

    pub(super) async fn events(&mut self) -> Value {
        timeout(PATIENCE, self.after_marks("message")).await.unwrap()["events"].take()
    }

    pub(super) async fn error_code(mut self) -> Value {
        let mut data = timeout(PATIENCE, self.after_marks("error")).await.unwrap();
        assert!(self.body.frame().await.is_none(), "an error is the last message");
        data["error"]["code"].take()
    }

    async fn after_marks(&mut self, expected: &str) -> Value {
        loop {
            let (kind, data) = self.next().await;
            if kind != "progress" {
                assert_eq!(kind, expected, "{data}");
                return data;
            }
        }
    }
}
