//! Watches whose responses the test sends.

use std::{collections::VecDeque, sync::Mutex};

use raft_kv_proto::{message, v1::WatchResponse};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::eventually;

type Response = Result<WatchResponse, Status>;

/// The calls that the test has not taken yet, with their tokens.
#[derive(Default)]
pub struct Watches(Mutex<VecDeque<(String, mpsc::Sender<Response>)>>);

impl Watches {
    /// Begins a stream at the token, or at `start` without one.
    pub fn open(&self, token: String) -> ReceiverStream<Response> {
        let (sender, receiver) = mpsc::channel(16);
        let first = if token.is_empty() { "start".to_owned() } else { token.clone() };
        sender.try_send(Ok(message!(WatchResponse { events: Vec::new(), token: first }))).unwrap();
        self.0.lock().unwrap().push_back((token, sender));
        ReceiverStream::new(receiver)
    }

    /// Waits for the next call, which must have this token.
    pub async fn take(&self, token: &str) -> mpsc::Sender<Response> {
        eventually("a watch begins", || !self.0.lock().unwrap().is_empty()).await;
        let (given, sender) = self.0.lock().unwrap().pop_front().unwrap();
        assert_eq!(given, token);
        sender
    }
}
