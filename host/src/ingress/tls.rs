//! The server's side of TLS: which connections are encrypted, and their handshakes.
//!
//! Each port takes TLS and plain text, told apart by the first byte. A caller in plain text is therefore
//! refused in its own protocol ([`screen`](super::screen)), and a running cluster can change to TLS.

mod counters;
mod reload;

use std::{fmt, net::IpAddr, sync::Arc};

use raft_kv_common::bounds::Bound;
use raft_kv_peer::RefusalLog;
use raft_kv_tls::{Accepted, Certificates, HANDSHAKE_BYTE, Presented, Stream, TlsError, accept};
use tokio::net::TcpStream;

use super::limits::{turns::Turns, watches::Source};
use counters::Outcome;

/// Handshakes under way at once. Each can hold about 100 KiB.
pub(crate) const MAX_HANDSHAKES: usize = 1024;

/// The steps by which a running cluster changes from plain text to TLS. Neighbouring steps work together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum TlsMode {
    /// Accept TLS and plain text; call other nodes in plain text.
    Allow,
    /// Accept TLS and plain text; call other nodes with TLS.
    Prefer,
    /// Accept only TLS.
    #[default]
    Require,
}

impl fmt::Display for TlsMode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&format!("{self:?}").to_lowercase())
    }
}

/// A node's certificates and TLS requirements.
pub struct NodeTls {
    pub(super) clients: Option<Arc<Certificates>>,
    pub(super) peers: Option<Arc<Certificates>>,
    pub(super) mode: TlsMode,
    /// Whether clients' certificates are verified. A node without users then refuses a client that has none.
    pub(super) verifies_clients: bool,
    handshakes: Turns,
    refusals: RefusalLog,
}

impl NodeTls {
    /// Reloads the certificates when their files change, until it is dropped.
    ///
    /// # Errors
    /// If a thread cannot be started.
    pub fn start(
        clients: Option<Certificates>,
        peers: Option<Certificates>,
        mode: TlsMode,
        verifies_clients: bool,
    ) -> Result<Arc<Self>, String> {
        counters::register();
        let (handshakes, refusals) = (Turns::new(MAX_HANDSHAKES), RefusalLog::default());
        let clients =
            clients.map(|certificates| reload::follow("clients", certificates)).transpose()?;
        let peers = peers.map(|certificates| reload::follow("peers", certificates)).transpose()?;
        Ok(Arc::new(NodeTls { clients, peers, mode, verifies_clients, handshakes, refusals }))
    }

    /// The certificates for other nodes.
    pub fn peers(&self) -> Option<Arc<Certificates>> {
        self.peers.clone()
    }

    pub(crate) fn clients(&self) -> Option<Arc<Certificates>> {
        self.clients.clone()
    }

    pub(super) fn is_on(&self) -> bool {
        self.clients.is_some() || self.peers.is_some()
    }

    /// Does the handshake if the connection begins with one; the certificate is none if it does not. The caller
    /// limits the time.
    pub(super) async fn open(
        &self,
        stream: TcpStream,
        from: IpAddr,
    ) -> Option<(Stream, Option<Presented>)> {
        if !self.is_on() {
            return Some((stream.into(), None));
        }
        let mut first = [0];
        stream.peek(&mut first).await.ok().filter(|length| *length > 0)?;
        if first != [HANDSHAKE_BYTE] {
            counters::count(Outcome::Plain);
            return Some((stream.into(), None));
        }
        let mut turn = self.handshakes.begin();
        let accepted = tokio::select! {
            accepted = accept(stream, self.clients.as_deref(), self.peers.as_deref()) => accepted,
            () = turn.lost() => {
                let reason = format!("it was the oldest of {MAX_HANDSHAKES} under way");
                Err(TlsError::Handshake(Bound::TlsHandshakes.refusal(&reason)))
            }
        };
        match accepted {
            Ok(Accepted { stream, presented }) => {
                let is_invalid = matches!(presented, Presented::Invalid(_));
                counters::count(if is_invalid { Outcome::Failed } else { Outcome::Encrypted });
                Some((stream, Some(presented)))
            }
            Err(error) => {
                counters::count(Outcome::Failed);
                if !matches!(error, TlsError::Io(_)) {
                    self.note_refusal(from, &error.to_string());
                }
                None
            }
        }
    }

    pub(super) fn note_refusal(&self, from: IpAddr, reason: &str) {
        self.refusals.log_from(Source::of(from).0, &format_args!("from {from}: {reason}"));
    }
}
