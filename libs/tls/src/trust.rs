//! Ends open connections once the other side's certificate is no longer accepted.
//!
//! A chain is verified again only after the files have changed or one of its certificates has expired, and on
//! the thread that reloads. The connection itself only polls a flag when it reads or writes.

use std::{
    future::poll_fn,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, SystemTime},
};

use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, UnixTime};
use tokio::sync::oneshot;

use crate::{certificate::Certificate, certificates::Loaded, error::defect};

/// A connection's end of [`OpenConnections`]. The default never ends.
#[derive(Debug, Default)]
pub(crate) enum Trust {
    #[default]
    Unwatched,
    Watched(oneshot::Receiver<String>),
    /// With the reason.
    Ended(String),
}

impl Trust {
    /// Fails once the trust has ended. Until then, the task is woken when it does.
    pub(crate) fn check(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        if let Trust::Watched(receiver) = self
            && let Poll::Ready(reason) = Pin::new(receiver).poll(context)
        {
            *self = reason.map_or(Trust::Unwatched, Trust::Ended);
        }
        match self {
            Trust::Ended(reason) => {
                Err(io::Error::new(io::ErrorKind::ConnectionAborted, reason.clone()))
            }
            _ => Ok(()),
        }
    }

    /// Resolves once the trust has ended.
    pub(crate) async fn ended(&mut self) -> io::Error {
        poll_fn(|context| self.check(context).err().map_or(Poll::Pending, Poll::Ready)).await
    }
}

/// The connections whose other side has shown a valid certificate. Closed ones go at the next review.
#[derive(Default)]
pub(crate) struct OpenConnections(Mutex<Vec<Open>>);

struct Open {
    /// The other side's certificate, then those of intermediate CAs.
    chain: Vec<CertificateDer<'static>>,
    verified_with: Arc<Loaded>,
    /// The chain is verified again from this time on.
    due: Option<SystemTime>,
    end: oneshot::Sender<String>,
}

impl OpenConnections {
    /// Watches a connection. Its chain was verified with these files, no earlier than `since`.
    pub(crate) fn watch(
        &self,
        chain: &[CertificateDer<'static>],
        verified_with: Arc<Loaded>,
        since: SystemTime,
    ) -> Trust {
        let (end, ended) = oneshot::channel();
        let open =
            Open { chain: chain.to_vec(), verified_with, due: next_expiry(chain, since), end };
        self.0.lock().push(open);
        Trust::Watched(ended)
    }

    /// Ends the connections that `current` does not accept at the time `now`.
    pub(crate) fn review(&self, current: &Arc<Loaded>, now: SystemTime) {
        // Handshakes do not wait for the verifications.
        let all = std::mem::take(&mut *self.0.lock());
        let kept: Vec<Open> =
            all.into_iter().filter_map(|open| open.review(current, now)).collect();
        self.0.lock().extend(kept);
    }
}

impl Open {
    /// Returns the connection if it stays open.
    fn review(self, current: &Arc<Loaded>, now: SystemTime) -> Option<Self> {
        if self.end.is_closed() {
            return None;
        }
        if Arc::ptr_eq(&self.verified_with, current) && self.due.is_none_or(|due| now < due) {
            return Some(self);
        }
        let (own, intermediates) = self.chain.split_first()?;
        let at = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let verifier = current.callers.as_ref()?;
        match verifier.verify_client_cert(own, intermediates, UnixTime::since_unix_epoch(at)) {
            Ok(_) => {
                let due = next_expiry(&self.chain, now);
                Some(Open { verified_with: Arc::clone(current), due, ..self })
            }
            Err(error) => {
                // The connection may have been closed just now.
                let _ = self.end.send(format!("its certificate {}", defect(&error)));
                None
            }
        }
    }
}

/// The first time after `after` at which one of these certificates has expired.
fn next_expiry(chain: &[CertificateDer<'_>], after: SystemTime) -> Option<SystemTime> {
    let parsed = chain.iter().filter_map(|encoded| Certificate::parse(encoded).ok());
    // A certificate is valid throughout its last second (RFC 5280, 4.1.2.5).
    let ends = parsed.map(|certificate| certificate.not_after + Duration::from_secs(1));
    ends.filter(|end| *end > after).min()
}
