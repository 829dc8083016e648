//! Serves inbound links from other nodes.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use prost::Message;
use raft_kv_common::{
    bounds::Bound,
    memory,
    trace::{self, Parent},
};
use raft_kv_proto::v1::{ForwardRequest, Hello, LogMark, PeerFrame};
use raft_lite::{
    Command, GroupId, MultiRaft, NodeId, Proposal, Proposer, RaftMessage, RequestError,
};
use tonic::Status;

use super::{
    Forwarded, Network, check_certificate, expelled,
    link::{self, ByteStream, Link, Side},
    outbox::Outbox,
    spans::pending_reply,
    wire,
};

impl Network {
    /// Serves another node's link or relayed connection until it ends. `accepted` is called once its hello is accepted.
    pub async fn accept(self: Arc<Self>, stream: ByteStream, accepted: impl FnOnce()) {
        if stream.is_for_relay() {
            return Box::pin(self.relay(stream, accepted)).await;
        }
        let certified = stream.certified.clone();
        let mut link = Link::new(stream);
        let admit = |hello| Reader::admit(&self, hello, certified.as_deref());
        let reader = match link.hello().await.and_then(admit) {
            Ok(reader) => reader,
            Err(status) => {
                // The caller may be gone.
                let _ = link.send_first(Err(&status)).await;
                return;
            }
        };
        accepted();
        let (from, name) = (reader.from, &reader.told.0);
        // Built after recording the caller's address, so that if two moved nodes call at once, one
        // learns of the other.
        let mine = Hello { others: self.directory.members(), ..self.hello_with_address(name) };
        if link.send_first(Ok(mine)).await.is_err() {
            return;
        }
        let mut hung_up = self.hung_up.subscribe();
        let tell_folders = self.memory.teller();
        let expelled = expelled(Arc::clone(&self), from);
        let outbox = reader.outbox.open(link.writer.telling(&self.own), move |frame, messages| {
            tell_folders(frame);
            if let Some(peer) = self.peers.read().get(&from) {
                peer.sent.count(frame, messages);
            }
        });
        tokio::select! {
            status = link::run(Side::Callee, link.reader, outbox, |frame| reader.receive(frame)) => {
                tracing::debug!("the call of node {name} ended: {}", status.message());
            }
            _ = hung_up.wait_for(|hung_up| *hung_up) => {}
            () = expelled => {}
        }
    }
}

/// Dispatches the frames of one link.
struct Reader {
    from: NodeId,
    raft: Arc<MultiRaft>,
    outbox: Arc<Outbox>,
    network: Arc<Network>,
    /// The peer's id, and the log mark in its hello.
    told: (String, LogMark),
}

impl Reader {
    /// Checks a caller's hello, and follows the caller to its address.
    fn admit(
        network: &Arc<Network>,
        hello: Hello,
        certified: Option<&str>,
    ) -> Result<Self, Status> {
        check_certificate(certified, &hello.from)
            .inspect_err(|refused| network.refusals.log(&refused.message()))?;
        let from = network.check_hello(&hello).map_err(|refused| {
            network.refusals.log(&refused);
            Status::from(refused)
        })?;
        let Some(raft) = network.raft.get().map(Arc::clone) else {
            return Err(Status::unavailable("the node is starting"));
        };
        network.follow(&hello);
        let outbox = Arc::new(Outbox::with_capacity(network.config.queue_bytes));
        let network = Arc::clone(network);
        Ok(Reader {
            from,
            raft,
            outbox,
            network,
            told: (hello.from, hello.log.unwrap_or_default()),
        })
    }

    fn receive(&self, frame: PeerFrame) {
        let (node, log) = &self.told;
        if !self.network.memory.hear(node, frame.folders) {
            return;
        }
        self.network.memory.note(node, LogMark { write: frame.written, ..*log });
        self.deliver(frame.messages);
        let proposals = frame.requests.into_iter().filter_map(|request| self.proposal(request));
        self.raft.propose_all(proposals.collect());
    }

    /// Delivers Raft messages, dropping those that cannot be decoded.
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
        self.network.mute(&mut messages);
        self.raft.deliver(self.from, messages);
    }

    /// Converts a request to a proposal. A request that is malformed, or too large for the node's memory, is
    /// answered at once.
    fn proposal(&self, request: ForwardRequest) -> Option<Proposal> {
        let ForwardRequest {
            id,
            group,
            commands,
            makes_room,
            timeout_ms,
            output_bytes,
            traceparent,
        } = request;
        let reply = Box::new(Caller::new(id, Arc::clone(&self.outbox), timeout_ms));
        match wire::commands(commands) {
            _ if self.network.is_down() => {
                reply.answer(Err(RequestError::NotLeader { leader: None }));
                None
            }
            Some(commands) if self.lacks_memory_for(&commands) => {
                Bound::NodeMemoryBytes.reached();
                reply.answer(Err(RequestError::Overloaded));
                None
            }
            Some(commands) => {
                let output_bytes = usize::try_from(output_bytes).unwrap_or(usize::MAX);
                let group = GroupId(group);
                let parent = trace::is_on().then(|| Parent::parse(traceparent.as_bytes()));
                let parent = parent.and_then(Parent::sampled);
                let reply = pending_reply(reply, parent, group, commands.len())
                    .with_timeout(Duration::from_millis(timeout_ms.into()));
                Some(Proposal { group, commands, makes_room, output_bytes, reply })
            }
            None => {
                let reason = "the forwarded commands can not be read".to_owned();
                reply.answer(Err(RequestError::Unavailable(reason)));
                None
            }
        }
    }

    fn lacks_memory_for(&self, commands: &[Command]) -> bool {
        let bytes = commands.iter().map(|command| command.payload.len()).sum();
        memory::lacks_room(bytes, self.raft.proposed_bytes())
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
