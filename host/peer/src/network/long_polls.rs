//! Calls that wait at another node, for events or for a change of a slot.
//!
//! A connection carries a limited number of calls at once, and further ones queue behind them. So long
//! polls have connections of their own, *lanes*, and one is opened when those before it are full.

use std::sync::OnceLock;

use raft_kv_proto::v1::{ReadEventsRequest, ReadEventsResponse};
use raft_lite::{NodeId, RequestError};
use tokio::sync::{Semaphore, SemaphorePermit};
use tonic::transport::Channel;

use super::{
    Network,
    orders::{ANSWER_WITHIN, failed},
};

/// Every node accepts this many streams on a connection, whatever its settings.
const CALLS_PER_LANE: usize = 128;
/// Room for two polls in each of the 4,096 keyspaces that a cluster can have.
const MAX_LANES: usize = 64;

/// The lanes to one node.
pub(super) struct Lanes(Vec<Lane>);

struct Lane {
    channel: OnceLock<Channel>,
    calls: Semaphore,
}

/// The right to one call on a lane.
pub(super) struct Place<'a> {
    pub(super) channel: &'a OnceLock<Channel>,
    _call: SemaphorePermit<'a>,
}

impl Lanes {
    pub(super) fn new() -> Self {
        let lane = |_| Lane { channel: OnceLock::new(), calls: Semaphore::new(CALLS_PER_LANE) };
        Lanes((0..MAX_LANES).map(lane).collect())
    }

    /// A place on the first lane that has one.
    pub(super) fn take(&self) -> Result<Place<'_>, RequestError> {
        let place = self.0.iter().find_map(|lane| {
            Some(Place { channel: &lane.channel, _call: lane.calls.try_acquire().ok()? })
        });
        place.ok_or(RequestError::Overloaded)
    }
}

impl Network {
    /// Reads events that another node keeps. This fills in the hello.
    pub async fn read_events(
        &self,
        from: NodeId,
        request: ReadEventsRequest,
    ) -> Result<ReadEventsResponse, RequestError> {
        let (peer, hello) = self.reach(from)?;
        let path = peer.path();
        let (node, place) = (&peer.config.node_id, path.lanes.take()?);
        let request = ReadEventsRequest { hello: Some(hello), ..request };
        let mut client = path.client_on(place.channel)?;
        let late = || RequestError::Unavailable(format!("no answer from node {node} in time"));
        let answer =
            peer.answer_to(ANSWER_WITHIN, client.read_events(request)).await.ok_or_else(late)?;
        answer.map(tonic::Response::into_inner).map_err(|status| failed(node, &status))
    }
}

#[cfg(test)]
mod tests {
    use std::{iter, ptr};

    use super::*;

    #[test]
    fn lanes_fill_in_turn_and_a_free_place_is_reused() {
        let lanes = Lanes::new();
        let mut places: Vec<_> = iter::from_fn(|| lanes.take().ok()).collect();
        let runs = places.chunk_by(|one, next| ptr::eq(one.channel, next.channel));
        assert_eq!(runs.map(<[_]>::len).collect::<Vec<_>>(), [CALLS_PER_LANE; MAX_LANES]);
        let first = places.remove(0).channel;
        assert!(ptr::eq(lanes.take().unwrap().channel, first));
    }
}
