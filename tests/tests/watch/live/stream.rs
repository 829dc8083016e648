//! A client of `POST /live`, which reads only when it is asked to.

use http_body_util::BodyExt;
use hyper::{Request, body::Incoming, client::conn::http1};
use hyper_util::rt::TokioIo;
use raft_kv_tests::Node;
use serde_json::{Value, json};
use tokio::{net::TcpSocket, time::timeout};

use super::PATIENCE;

pub(super) struct Stream {
    body: Incoming,
    unread: String,
}

impl Stream {
    /// Gives the status of a refusal. The token may be empty.
    pub(super) async fn open(node: &Node, queries: &[Value], token: &str) -> Result<Self, u16> {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(256 << 10).unwrap();
        let socket = TokioIo::new(socket.connect(node.address()).await.unwrap());
        let (mut sender, connection) = http1::handshake(socket).await.unwrap();
        tokio::spawn(connection);
        let mut request = Request::post("/ks/default/live").header("host", "localhost");
        if !token.is_empty() {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let request = request.body(json!({"queries": queries}).to_string()).unwrap();
        let answer = sender.send_request(request).await.unwrap();
        match answer.status().as_u16() {
            200 => Ok(Stream { body: answer.into_body(), unread: String::new() }),
            status => Err(status),
        }
    }

    /// The data of the next event, which must have this type.
    pub(super) async fn next(&mut self, event: &str) -> Value {
        let message = timeout(PATIENCE, self.message()).await.unwrap();
        let data = message.strip_prefix(&format!("event: {event}\ndata: "));
        serde_json::from_str(data.unwrap_or_else(|| panic!("no {event}: {message:.300}"))).unwrap()
    }

    async fn message(&mut self) -> String {
        loop {
            // The search for one character is the only fast one in an unoptimised build.
            let mut lines = self.unread.match_indices('\n').map(|(end, _)| end);
            let Some(end) = lines.find(|end| self.unread[*end..].starts_with("\n\n")) else {
                let frame = self.body.frame().await.unwrap().unwrap();
                self.unread += str::from_utf8(frame.data_ref().unwrap()).unwrap();
                continue;
            };
            let rest = self.unread.split_off(end + 2);
            let message = std::mem::replace(&mut self.unread, rest);
            if !message.starts_with(':') {
                return message;
            }
        }
    }
}
