//! What other nodes send: their calls, from the hello to the end.

use std::{
    pin::Pin,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{FutureExt, Stream, StreamExt, stream};
use prost::Message;
use raft_kv_proto::v1::{ForwardRequest, Hello, LogMark, PeerFrame};
use raft_lite::{
    GroupId, MultiRaft, NodeId, PendingReply, Proposal, Proposer, RaftMessage, RequestError,
};
use tokio::{sync::oneshot, time::timeout};
use tonic::{Status, Streaming};

use super::{Forwarded, Network, memory::Memory, outbox::Outbox, wire};

/// Within this a caller has said who it is.
const HELLO_WITHIN: Duration = Duration::from_secs(5);

/// The answers to another node's call.
pub type Answers = Pin<Box<dyn Stream<Item = Result<PeerFrame, Status>> + Send>>;

impl Network {
    /// Takes another node's call, if it may call.
    pub async fn accept(
        self: Arc<Self>,
        mut frames: Streaming<PeerFrame>,
    ) -> Result<Answers, Status> {
        let first = timeout(HELLO_WITHIN, frames.message()).await;
        let first = first.map_err(|_| Status::deadline_exceeded("no hello came"))??;
        let Some(hello) = first.and_then(|frame| frame.hello) else {
            return Err(Status::invalid_argument("the first frame has to hold the hello"));
        };
        let from = self.check_hello(&hello).map_err(|refused| {
            self.refusals.log(&refused);
            Status::from(refused)
        })?;
        let Some(raft) = self.raft.get().map(Arc::clone) else {
            return Err(Status::unavailable("the node is starting"));
        };
        self.follow(&hello);
        let outbox = Arc::new(Outbox::new());
        let connection = outbox.begin();
        outbox.open();
        let (ended, end) = oneshot::channel::<()>();
        let name = hello.from.clone();
        let memory = Arc::clone(&self.memory);
        let told = (hello.from.clone(), hello.log.unwrap_or_default());
        let reader = Reader { from, raft, outbox: Arc::clone(&outbox), memory, told };
        tokio::spawn(async move {
            if let Err(status) = reader.run(frames).await {
                tracing::debug!("the call of node {name} ended: {status}");
            }
            // The answers may have ended before.
            let _ = ended.send(());
        });
        // After following: of two nodes that moved and call at once, one is told of the other.
        let mine =
            Hello { others: self.directory.members(), ..self.hello_with_address(&hello.from) };
        let mine = PeerFrame { hello: Some(mine), ..PeerFrame::default() };
        let first = stream::iter([Ok(mine)]);
        let rest =
            stream::unfold((outbox, Arc::clone(&self)), move |(outbox, network)| async move {
                let frame = outbox.next_frame(connection).await?;
                if let Some(peer) = network.peers.read().get(&from) {
                    peer.sent.count(&frame);
                }
                Some((Ok(frame), (outbox, network)))
            });
        let mut hung_up = self.hung_up.subscribe();
        let over = async move {
            // Either way the call is over.
            tokio::select! {
                _ = end => {}
                _ = hung_up.wait_for(|hung_up| *hung_up) => {}
            }
        };
        Ok(first.chain(rest.take_until(over.boxed())).boxed())
    }
}

/// Reads one call.
struct Reader {
    from: NodeId,
    raft: Arc<MultiRaft>,
    outbox: Arc<Outbox>,
    memory: Arc<Memory>,
    /// The other node's id, and what it said of its log at first.
    told: (String, LogMark),
}

impl Reader {
    async fn run(&self, mut frames: Streaming<PeerFrame>) -> Result<(), Status> {
        let (node, log) = &self.told;
        while let Some(frame) = frames.message().await? {
            self.memory.note(node, LogMark { write: frame.written, ..*log });
            self.deliver(frame.messages);
            let proposals = frame.requests.into_iter().filter_map(|request| self.proposal(request));
            self.raft.propose_all(proposals.collect());
        }
        Ok(())
    }

    /// Hands Raft messages over; one that can not be read is as good as lost.
    fn deliver(&self, encoded: Vec<bytes::Bytes>) {
        if encoded.is_empty() {
            return;
        }
        let decode = |bytes| match RaftMessage::decode(bytes) {
            Ok(message) => Some(message),
            Err(error) => {
                tracing::warn!("dropped a Raft message that can not be read: {error}");
                None
            }
        };
        let mut messages = Vec::with_capacity(encoded.len());
        messages.extend(encoded.into_iter().filter_map(decode));
        self.raft.deliver(self.from, messages);
    }

    /// The proposal of a request. One that can not be read is answered at once.
    fn proposal(&self, request: ForwardRequest) -> Option<Proposal> {
        let ForwardRequest { id, group, commands, makes_room, timeout_ms, output_bytes } = request;
        let reply = Box::new(Caller::new(id, Arc::clone(&self.outbox), timeout_ms));
        match wire::commands(commands) {
            Some(commands) => {
                let output_bytes = usize::try_from(output_bytes).unwrap_or(usize::MAX);
                let group = GroupId(group);
                let reply = PendingReply::new(reply);
                Some(Proposal { group, commands, makes_room, output_bytes, reply })
            }
            None => {
                let reason = "the forwarded commands can not be read".to_owned();
                reply.answer(Err(RequestError::Unavailable(reason)));
                None
            }
        }
    }
}

/// Another node that waits for the outcomes of commands which it forwarded.
struct Caller {
    id: u64,
    outbox: Arc<Outbox>,
    until: Instant,
}

impl Caller {
    fn new(id: u64, outbox: Arc<Outbox>, timeout_ms: u32) -> Self {
        let until = Instant::now() + Duration::from_millis(timeout_ms.into());
        Caller { id, outbox, until }
    }
}

impl Proposer for Caller {
    fn answer(self: Box<Self>, outcomes: Forwarded) {
        self.outbox.push_response(wire::forward_response(self.id, outcomes));
    }

    fn waits(&self) -> bool {
        Instant::now() < self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forwarded_proposal_is_awaited_only_until_its_deadline() {
        let waits = |timeout_ms| Caller::new(1, Arc::new(Outbox::new()), timeout_ms).waits();
        assert!(waits(3_600_000));
        assert!(!waits(0));
    }
}
