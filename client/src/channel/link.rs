//! Connections that are replaced when they fall silent.
//!
//! A connection that receives nothing during a probe is *retired*: it gets no new calls. The calls
//! on it go on, since the node may only have paused, and it closes with the last of them.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use hyper_util::rt::TokioIo;
use raft_kv_tls::{Connector, TlsError};
use tokio::time::{sleep, timeout};
use tonic::{
    Status,
    transport::{self, Channel, Endpoint as Transport, Uri},
};
use tower::service_fn;

use super::traffic::{Counted, Traffic};
use crate::{
    attempts::LONGEST_PAUSE,
    health::Health,
    rpc::{Heading, is_working},
};

/// A node is probed for liveness after a call has been unanswered for this long.
pub(crate) const ASKED_AFTER: Duration = Duration::from_secs(1);
/// The timeout of a liveness probe.
const SIGN_WITHIN: Duration = Duration::from_millis(500);

/// One HTTP/2 connection, which is reopened when it breaks.
#[derive(Debug)]
pub(crate) struct Link {
    pub channel: Channel,
    pub traffic: Arc<Traffic>,
    is_retired: AtomicBool,
}

impl Link {
    pub fn is_retired(&self) -> bool {
        self.is_retired.load(Ordering::Relaxed)
    }

    /// A connection that is still being made stays, or a slow one would never be finished.
    pub fn retire(&self) {
        if self.traffic.is_established() {
            self.is_retired.store(true, Ordering::Relaxed);
        }
    }

    /// The liveness probe with a short timeout. A steady transfer ahead of its answer also passes.
    pub async fn is_there(&self, heading: &Heading) -> bool {
        let before = self.traffic.bytes();
        // As a trait object, so that the types of its callers' futures stay shallow.
        let probe = is_working(heading.clone().over(&self.channel)).boxed();
        timeout(SIGN_WITHIN, probe).await.unwrap_or_else(|_| {
            if self.traffic.bytes() == before {
                self.retire();
            }
            self.traffic.is_steady()
        })
    }

    /// Waits for the answer of a call on this connection, unless that falls silent.
    pub async fn unless_silent<T>(
        &self,
        heading: &Heading,
        answer: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let silence = async {
            loop {
                let before = self.traffic.bytes();
                sleep(ASKED_AFTER).await;
                // A busy node's connection may be retired, and still bring the answer.
                let is_quiet = || self.traffic.bytes() == before;
                if is_quiet() && !self.is_there(heading).await && is_quiet() && self.is_retired() {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            answer = answer => answer,
            () = silence => Err(Status::unavailable("the connection is silent")),
        }
    }
}

/// Opens connections to one node.
#[derive(Clone, Debug)]
pub(crate) struct Dialer {
    connector: Connector,
    transport: Transport,
}

impl Dialer {
    pub fn new(connector: &Connector, transport: Transport) -> Self {
        Self { connector: connector.clone(), transport: connector.with_scheme(transport) }
    }

    pub async fn connect(&self) -> Result<Arc<Link>, transport::Error> {
        let traffic = Arc::default();
        let dial = service_fn(self.dial(&traffic));
        let channel = self.transport.connect_with_connector(dial).await?;
        Ok(Arc::new(Link { channel, traffic, is_retired: AtomicBool::new(false) }))
    }

    /// A connection that is opened by its first call.
    pub fn lazy(&self) -> Arc<Link> {
        let traffic = Arc::default();
        let channel = self.transport.connect_with_connector_lazy(service_fn(self.dial(&traffic)));
        Arc::new(Link { channel, traffic, is_retired: AtomicBool::new(false) })
    }

    fn dial(&self, traffic: &Arc<Traffic>) -> impl Fn(Uri) -> Dialing + Send + use<> {
        let (connector, traffic) = (self.connector.clone(), traffic.clone());
        move |uri: Uri| -> Dialing {
            let (connector, traffic) = (connector.clone(), traffic.clone());
            Box::pin(async move {
                let address = uri.authority().map_or("", |authority| authority.as_str());
                Ok(TokioIo::new(traffic.count(connector.stream(address).await?)))
            })
        }
    }
}

type Dialing = BoxFuture<'static, Result<TokioIo<Counted>, TlsError>>;

/// The connection that new calls take.
#[derive(Debug)]
pub(crate) struct CurrentLink {
    dialer: Dialer,
    link: Mutex<Option<Arc<Link>>>,
}

impl CurrentLink {
    pub fn new(dialer: Dialer, link: Option<Arc<Link>>) -> Self {
        Self { dialer, link: Mutex::new(link) }
    }

    pub fn get(&self) -> Arc<Link> {
        let mut link = self.link.lock().unwrap_or_else(PoisonError::into_inner);
        link.take_if(|link| link.is_retired());
        link.get_or_insert_with(|| self.dialer.lazy()).clone()
    }

    /// Probes the connection of a call, and tells whether the call should go on waiting.
    ///
    /// A second attempt at a client's only node would wait behind the first. So that is given up only if the
    /// connection is at fault: it stays silent while the node answers on a new one.
    pub async fn is_worth_waiting(&self, link: &Link, health: &Health, heading: &Heading) -> bool {
        if link.is_there(heading).await {
            return true;
        }
        if !health.is_alone() {
            return false;
        }
        let has_other_way = async {
            while health.is_alone() && !self.get().is_there(heading).await {
                sleep(LONGEST_PAUSE).await;
            }
            sleep(SIGN_WITHIN).await;
        };
        tokio::select! {
            biased;
            true = is_working(heading.clone().over(&link.channel)).boxed() => true,
            () = has_other_way => link.traffic.is_steady(),
        }
    }

    #[cfg(test)]
    pub fn unused() -> Arc<Self> {
        let connector = Connector::new(None, ASKED_AFTER);
        let dialer = Dialer::new(&connector, Transport::from_static("http://127.0.0.1:1"));
        Arc::new(Self::new(dialer, None))
    }
}
