//! Shares the watches of gRPC's health service among the callers' addresses.
//!
//! A watch needs no credentials and lasts for ever. So when all are taken, a new one displaces one of the
//! address that has the most, unless its own address has about as many.

use std::{
    collections::{BTreeMap, HashMap},
    net::{IpAddr, Ipv6Addr},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use axum::body::{Body, HttpBody};
use bytes::Bytes;
use futures::FutureExt;
use http::HeaderMap;
use http_body::Frame;
use parking_lot::Mutex;
use raft_kv_common::bounds::Bound;
use raft_kv_service::ServiceError;
use tokio::sync::oneshot;

use crate::ingress::status::status_of;

/// A caller's IPv4 address or IPv6 network: one machine can use all addresses of a /64.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Source(pub(crate) IpAddr);

impl Source {
    pub(crate) fn of(address: IpAddr) -> Self {
        Source(match address.to_canonical() {
            IpAddr::V6(address) => {
                Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into()
            }
            address => address,
        })
    }
}

#[derive(Debug)]
pub(crate) struct Watches {
    most: usize,
    /// The bound that decides `most`.
    pub(crate) bound: Bound,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    begun: u64,
    /// Dropping a sender ends its watch.
    open: HashMap<Source, BTreeMap<u64, oneshot::Sender<()>>>,
}

/// Counts as open until it is dropped or displaced.
pub(crate) struct Watch {
    watches: Arc<Watches>,
    source: Source,
    number: u64,
    lost: oneshot::Receiver<()>,
}

impl Watches {
    pub(crate) fn new(most: usize, bound: Bound) -> Arc<Self> {
        Arc::new(Watches { most, bound, state: Mutex::default() })
    }

    /// None if all are taken and this source has its share.
    pub(crate) fn begin(self: &Arc<Self>, source: Source) -> Option<Watch> {
        let mut state = self.state.lock();
        if state.open.values().map(BTreeMap::len).sum::<usize>() >= self.most {
            let own = state.open.get(&source).map_or(0, BTreeMap::len);
            let largest = state.open.values_mut().max_by_key(|watches| watches.len());
            largest.filter(|watches| watches.len() > own + 1)?.pop_last();
        }
        let (sender, lost) = oneshot::channel();
        state.begun += 1;
        let number = state.begun;
        state.open.entry(source).or_default().insert(number, sender);
        Some(Watch { watches: Arc::clone(self), source, number, lost })
    }
}

impl Watch {
    /// Resolves when the watch is displaced.
    pub(crate) async fn lost(&mut self) {
        let _ = (&mut self.lost).await;
    }

    /// The answer's body, which ends when the watch is displaced.
    pub(crate) fn guard(self, body: Body) -> Body {
        Body::new(Guarded { body, watch: Some(self) })
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut state = self.watches.state.lock();
        let Some(watches) = state.open.get_mut(&self.source) else { return };
        watches.remove(&self.number);
        if watches.is_empty() {
            state.open.remove(&self.source);
        }
    }
}

struct Guarded {
    body: Body,
    /// None once it is displaced.
    watch: Option<Watch>,
}

impl HttpBody for Guarded {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        let Some(watch) = this.watch.take_if(|watch| watch.lost.poll_unpin(context).is_ready())
        else {
            return Pin::new(&mut this.body).poll_frame(context);
        };
        this.body = Body::empty();
        let mut trailers = HeaderMap::new();
        let added =
            status_of(ServiceError::of_bound(watch.watches.bound)).add_header(&mut trailers);
        Poll::Ready(Some(added.map(|()| Frame::trailers(trailers)).map_err(axum::Error::new)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(address: &str) -> Source {
        Source::of(address.parse().unwrap())
    }

    #[test]
    fn a_network_that_has_all_watches_gives_up_half_of_them() {
        let watches = Watches::new(4, Bound::HealthCalls);
        let begin = |address: &str| watches.begin(source(address));
        let mut first: Vec<_> = (1..9).filter_map(|host| begin(&format!("fd00::{host}"))).collect();
        let second: Vec<_> = (1..9).filter_map(|_| begin("10.0.0.1")).collect();
        let lost = first.iter_mut().filter_map(|watch| watch.lost().now_or_never()).count();
        assert_eq!((first.len(), second.len(), lost), (4, 2, 2));
        drop((first, second));
        assert!(watches.state.lock().open.is_empty());
    }
}
