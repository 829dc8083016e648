//! Checks of the hello that begins each call between nodes.

use std::{
    collections::BTreeMap,
    fmt::Display,
    net::IpAddr,
    sync::LazyLock,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use prometheus::{IntCounter, register_int_counter};
use raft_kv_proto::v1::Hello;
use raft_lite::NodeId;
use tonic::Status;
use xxhash_rust::xxh3::xxh3_64;

use super::{Network, PROTOCOL};

/// A refusal is logged again after this time. The caller retries about once a second.
const LOG_AGAIN_AFTER: Duration = Duration::from_secs(60);
/// Different refusals that are logged within that time.
const MAX_LOGGED: usize = 256;
/// The share of one source, so that a stranger cannot hide the refusals of others.
const MAX_LOGGED_OF_SOURCE: usize = 16;

static LEFT_OUT: LazyLock<IntCounter> = LazyLock::new(|| {
    let help = "Refused calls that the log left out, as repetitions or for lack of room";
    register_int_counter!("raftkv_unlogged_refusals_total", help)
        .expect("the name is valid and used once")
});

/// Logs refused calls without repeating itself.
pub struct RefusalLog {
    /// When each was logged and its source, by the hash of its text.
    logged: Mutex<BTreeMap<u64, (Instant, Option<IpAddr>)>>,
}

impl Default for RefusalLog {
    fn default() -> Self {
        LazyLock::force(&LEFT_OUT);
        RefusalLog { logged: Mutex::default() }
    }
}

impl RefusalLog {
    /// Logs why a call was refused, unless that was logged a moment ago.
    pub fn log(&self, refused: &impl Display) {
        self.write(None, &refused.to_string());
    }

    /// As [`RefusalLog::log`], unless this source has used up its share of the lines.
    pub fn log_from(&self, source: IpAddr, refused: &impl Display) {
        self.write(Some(source), &refused.to_string());
    }

    fn write(&self, source: Option<IpAddr>, text: &str) {
        if self.is_due(source, text, Instant::now()) {
            tracing::warn!("refused a call: {text}");
        } else {
            LEFT_OUT.inc();
        }
    }

    fn is_due(&self, source: Option<IpAddr>, text: &str, now: Instant) -> bool {
        let hash = xxh3_64(text.as_bytes());
        let mut logged = self.logged.lock();
        logged.retain(|_, (at, _)| now < *at + LOG_AGAIN_AFTER);
        let own = logged.values().filter(|(_, from)| source.is_some() && *from == source).count();
        let is_due =
            logged.len() < MAX_LOGGED && own < MAX_LOGGED_OF_SOURCE && !logged.contains_key(&hash);
        if is_due {
            logged.insert(hash, (now, source));
        }
        is_due
    }
}

/// Why a peer is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refused {
    /// It speaks another version of the protocol.
    #[error(
        "node {from} speaks version {found} of the protocol between nodes, this node {me} version \
         {PROTOCOL}: run the same version of RaftKV on both"
    )]
    Protocol {
        /// The other node.
        from: String,
        /// This node.
        me: String,
        /// Its version.
        found: u32,
    },
    /// The two have no feature level in common, or this node's folder cannot take the cluster's.
    #[error("{0}")]
    Level(String),
    /// It belongs to another cluster.
    #[error(
        "node {from} belongs to cluster {found}, this node {me} to cluster {mine}: one of them has \
         the wrong data folder or the wrong address"
    )]
    Cluster {
        /// The other node.
        from: String,
        /// This node.
        me: String,
        /// Its cluster.
        found: String,
        /// This node's cluster.
        mine: String,
    },
    /// It expected a different node at this address.
    #[error("node {from} looks for node {to}, but this is node {me}: is the address right?")]
    Recipient {
        /// The other node.
        from: String,
        /// The node that it expected.
        to: String,
        /// This node.
        me: String,
    },
    /// Another process runs with its id.
    #[error(
        "node {from} is already running at {running}: stop one of the two; a new node needs its \
         own --node-id and an empty data folder"
    )]
    Duplicate {
        /// The other node.
        from: String,
        /// The address of the process that is connected.
        running: String,
    },
    /// It has moved to the address of a running node.
    #[error("node {from} advertises {address}, but node {holder} runs there: correct --advertise")]
    AddressTaken {
        /// The other node.
        from: String,
        /// The address that it advertises.
        address: String,
        /// The node at that address.
        holder: String,
    },
    /// It is not a node of the cluster any more.
    #[error("node {from} is not a node of this cluster any more")]
    Removed {
        /// The other node.
        from: String,
    },
    /// It is not a node of the cluster.
    #[error("node {from} is not a node of this cluster")]
    Unknown {
        /// The other node.
        from: String,
    },
    /// It remembers more of this node's log than there is.
    #[error("the data folder of node {me} is older than node {from} remembers")]
    Outdated {
        /// The other node.
        from: String,
        /// This node.
        me: String,
    },
    /// It has a different election timeout.
    #[error(
        "node {from} has an election timeout of {found} ms, this node {me} of {mine} ms: give all \
         nodes the same tick-ms and election-ticks"
    )]
    ElectionTimeout {
        /// The other node.
        from: String,
        /// This node.
        me: String,
        /// Its election timeout.
        found: u64,
        /// This node's.
        mine: u64,
    },
}

impl Network {
    /// Checks a peer's hello, and returns the caller's id.
    pub(super) fn check_hello(&self, hello: &Hello) -> Result<NodeId, Refused> {
        let (from, me) = (hello.from.clone(), self.config.node_id.clone());
        let mine = self.hello("");
        if hello.protocol != mine.protocol {
            return Err(Refused::Protocol { from, me, found: hello.protocol });
        }
        if hello.cluster_id != mine.cluster_id {
            self.note_foreign(hello);
            let (found, mine) = (hello.cluster_id.clone(), mine.cluster_id);
            return Err(Refused::Cluster { from, me, found, mine });
        }
        if hello.to != me {
            return Err(Refused::Recipient { from, to: hello.to.clone(), me });
        }
        if hello.election_timeout_ms != mine.election_timeout_ms {
            let (found, mine) = (hello.election_timeout_ms, mine.election_timeout_ms);
            self.note_mistimed(&from);
            return Err(Refused::ElectionTimeout { from, me, found, mine });
        }
        self.config.levels.check(hello).map_err(Refused::Level)?;
        self.check_address(hello)?;
        let peers = self.peers.read();
        let caller = peers.values().find(|peer| peer.config.node_id == from);
        let caller = caller.map(|peer| peer.config.number);
        drop(peers);
        let is_current = match caller {
            Some(_) => self.memory.check(&from, hello.remembered),
            None => self.memory.check_stranger(hello),
        };
        if !is_current {
            return Err(Refused::Outdated { from, me });
        }
        match caller {
            Some(caller) => {
                self.memory.follow_level(hello).map(|()| caller).map_err(Refused::Level)
            }
            None if self.memory.of(&from).version >= hello.since.max(1) => {
                Err(Refused::Removed { from })
            }
            // It may have joined a moment ago.
            None => Err(Refused::Unknown { from }),
        }
    }
}

/// Checks that a caller speaks as the node that its certificate names. The server lets callers without a
/// certificate this far only where plain text is allowed.
pub fn check_certificate(certified: Option<&str>, claimed: &str) -> Result<(), Status> {
    let Some(certified) = certified.filter(|certified| *certified != claimed) else {
        return Ok(());
    };
    // The claim may be of any length, and this goes into a header.
    let claimed: String = claimed.chars().take(64).collect();
    Err(Status::failed_precondition(format!(
        "the caller speaks as node {claimed:?}, but its certificate belongs to node {certified}"
    )))
}

impl From<Refused> for Status {
    fn from(refused: Refused) -> Self {
        match refused {
            Refused::Removed { .. } => Status::not_found(refused.to_string()),
            _ => Status::failed_precondition(refused.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_source_cannot_hide_the_refusals_of_others() {
        let (log, before) = (RefusalLog::default(), LEFT_OUT.get());
        for number in 0..1000 {
            log.log_from(IpAddr::from([10, 0, 0, 1]), &number);
        }
        assert!(LEFT_OUT.get() - before >= 1000 - MAX_LOGGED_OF_SOURCE as u64);
        assert!(log.is_due(Some(IpAddr::from([10, 0, 0, 2])), "other", Instant::now()));
    }

    #[test]
    fn a_repeated_refusal_is_logged_once_a_minute() {
        let (log, now) = (RefusalLog::default(), Instant::now());
        assert!(log.is_due(None, "one", now) && log.is_due(None, "other", now));
        assert!(!log.is_due(None, "one", now + LOG_AGAIN_AFTER / 2));
        assert!(log.is_due(None, "one", now + LOG_AGAIN_AFTER));
    }
}
