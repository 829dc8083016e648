//! Connection permits ("places"). Their number is bounded, and other nodes always get one.
//!
//! Only an accepted hello proves that a connection is a node's, so some places are reserved for
//! nodes. A connection gets a reserved place when all general ones are taken. It is then served
//! only for peer calls and health or status requests, until a general place is free. If the
//! reserved places are taken too, the oldest of their connections without an accepted hello is
//! closed.
//!
//! With TLS or users, a connection is unauthenticated (a "stranger") until the gate admits one of
//! its requests or a hello is accepted. When all general places are taken, a new connection
//! displaces the oldest stranger. Refused, silent and probing callers therefore cannot keep clients
//! out. The displaced connection moves to a reserved place, because it may be from a node that has
//! just connected.
//!
//! A connection is closed after a refusal, so that its client's next attempt can displace a
//! stranger.

use std::{
    collections::VecDeque,
    future::pending,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
};

use http::{Extensions, Request, Version};
use parking_lot::Mutex;
use raft_kv_common::bounds::Bound;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use crate::ingress::{
    class::{Class, Kind, Need},
    refusal::Refusal,
};

/// 1/N of the places are reserved for nodes.
const SHARE_OF_NODES: usize = 4;
/// Maximum reserved places. A node opens only a few connections to each peer.
const MOST_OF_NODES: usize = 256;

pub(crate) struct Places {
    for_anybody: Arc<Semaphore>,
    most_of_nodes: usize,
    /// The connections that have a place kept for nodes, the oldest first.
    of_nodes: Vec<Kept>,
    /// The connections that may still be strangers', the oldest first. None if the node has no strangers.
    strangers: Option<VecDeque<Weak<Right>>>,
}

struct Kept {
    /// Dropped with the connection, along with any general place that it has acquired.
    right: Weak<Right>,
}

impl Kept {
    /// The connection's state, while it still needs a reserved place.
    fn right(&self) -> Option<Arc<Right>> {
        self.right.upgrade().filter(|right| right.place.lock().is_none())
    }
}

/// One connection's place. Clients are not served on a reserved place.
#[derive(Debug)]
pub(crate) struct Guest {
    /// `None` if it has a general place that it cannot lose.
    right: Option<Arc<Right>>,
}

impl Guest {
    /// A connection within the process takes no file descriptor, and so no place.
    pub(super) fn in_process() -> Self {
        Guest { right: None }
    }

    /// A node's admitted request has the connection's [`Claim`] in its extensions.
    pub(in crate::ingress) fn check(
        &self,
        class: Class,
        head: &mut Request<()>,
    ) -> Result<(), Refusal> {
        let Some(right) = &self.right else { return Ok(()) };
        if !class.is_of_operator() && !right.admits(class.kind == Kind::Node) {
            if head.version() >= Version::HTTP_2 {
                right.refused.notify_one();
            }
            return Err(Refusal::from(Bound::MaxConnections).closing());
        }
        if class.kind == Kind::Node {
            head.extensions_mut().insert(self.claim());
        }
        Ok(())
    }

    /// Marks the connection as a client's, unless the admitted request needs no credentials.
    pub(in crate::ingress) fn note_admitted(&self, class: Class) {
        if class.need != Need::Nothing && self.right.as_deref().is_some_and(Right::is_stranger) {
            self.claim().confirm_client();
        }
    }

    /// The claim of the connection itself. A link has no requests that could carry one.
    pub(crate) fn claim(&self) -> Claim {
        Claim(self.right.as_ref().map(Arc::downgrade).unwrap_or_default())
    }
}

/// The state that decides whether a connection is served and kept open.
#[derive(Debug)]
struct Right {
    /// A node's hello was accepted.
    is_node: AtomicBool,
    /// The gate has admitted a request.
    is_client: AtomicBool,
    /// Its general place; `None` while it has a reserved one.
    place: Mutex<Option<OwnedSemaphorePermit>>,
    for_anybody: Arc<Semaphore>,
    /// Closes the connection, whose place went to another.
    displaced: Notify,
    /// Closes an HTTP/2 connection once its requests are answered.
    refused: Notify,
}

impl Right {
    /// Whether to serve a request. A client's request needs a general place.
    fn admits(&self, is_of_node: bool) -> bool {
        if is_of_node || self.is_node.load(Ordering::Relaxed) {
            return true;
        }
        let mut place = self.place.lock();
        if place.is_none() {
            *place = Arc::clone(&self.for_anybody).try_acquire_owned().ok();
        }
        place.is_some()
    }

    fn is_stranger(&self) -> bool {
        !self.is_node.load(Ordering::Relaxed) && !self.is_client.load(Ordering::Relaxed)
    }
}

/// Comes with a request, and lets its connection keep its place.
#[derive(Clone, Default)]
pub(crate) struct Claim(Weak<Right>);

impl Claim {
    /// The claim of the request that has these extensions.
    pub(crate) fn of(extensions: &Extensions) -> Self {
        extensions.get::<Claim>().cloned().unwrap_or_default()
    }

    /// The request's hello was accepted.
    pub(crate) fn confirm(self) {
        if let Some(right) = self.0.upgrade() {
            right.is_node.store(true, Ordering::Relaxed);
        }
    }

    /// Resolves when an HTTP/2 request was refused because the connection has no place for a client.
    pub(crate) async fn refused(self) {
        let Some(right) = self.0.upgrade() else { return pending().await };
        right.refused.notified().await;
    }

    /// The gate has admitted the request, and it is no health probe.
    fn confirm_client(&self) {
        if let Some(right) = self.0.upgrade() {
            right.is_client.store(true, Ordering::Relaxed);
        }
    }
}

impl Places {
    /// `most` is the total number of places.
    pub(crate) fn new(most: usize) -> Self {
        let most_of_nodes = (most / SHARE_OF_NODES).clamp(1, MOST_OF_NODES);
        let for_anybody = most.saturating_sub(most_of_nodes).clamp(1, Semaphore::MAX_PERMITS);
        let for_anybody = Arc::new(Semaphore::new(for_anybody));
        Places { for_anybody, most_of_nodes, of_nodes: Vec::new(), strangers: None }
    }

    /// Lets new connections displace strangers, if the node can tell those from its clients.
    pub(crate) fn tell_strangers(&mut self, can_tell: bool) {
        self.strangers = can_tell.then(|| self.strangers.take().unwrap_or_default());
    }

    /// Runs the connection that `connect` creates, if there is a place. Returns whether it got a
    /// general place.
    pub(crate) fn give<F>(&mut self, connect: impl FnOnce(Guest) -> F) -> bool
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let free = Arc::clone(&self.for_anybody).try_acquire_owned().ok();
        let place = free.or_else(|| self.displace_stranger());
        let is_for_anybody = place.is_some();
        if is_for_anybody && self.strangers.is_none() {
            let connection = connect(Guest { right: None });
            tokio::spawn(async move {
                let _place = place;
                connection.await;
            });
            return true;
        }
        if !is_for_anybody && !self.make_room() {
            return false;
        }
        let right = self.new_right(place);
        if !is_for_anybody {
            self.of_nodes.push(Kept { right: Arc::downgrade(&right) });
        }
        let connection = connect(Guest { right: Some(Arc::clone(&right)) });
        tokio::spawn(async move {
            tokio::select! {
                () = connection => {}
                () = right.displaced.notified() => {}
            }
        });
        is_for_anybody
    }

    fn new_right(&mut self, place: Option<OwnedSemaphorePermit>) -> Arc<Right> {
        let right = Arc::new(Right {
            is_node: AtomicBool::new(false),
            is_client: AtomicBool::new(false),
            place: Mutex::new(place),
            for_anybody: Arc::clone(&self.for_anybody),
            displaced: Notify::new(),
            refused: Notify::new(),
        });
        if let Some(strangers) = &mut self.strangers {
            // The queue is swept when it is full, and has room for as many again afterwards.
            if strangers.len() == strangers.capacity() {
                strangers.retain(|right| right.upgrade().is_some_and(|right| right.is_stranger()));
                strangers.reserve(strangers.len());
            }
            strangers.push_back(Arc::downgrade(&right));
        }
        right
    }

    /// Takes the oldest stranger's general place. Closes it if nodes hold all reserved places.
    fn displace_stranger(&mut self) -> Option<OwnedSemaphorePermit> {
        let right = self.oldest_stranger()?;
        match self.make_room() {
            true => self.of_nodes.push(Kept { right: Arc::downgrade(&right) }),
            false => right.displaced.notify_one(),
        }
        Bound::MaxConnections.reached();
        right.place.lock().take()
    }

    /// The oldest stranger that has a general place.
    fn oldest_stranger(&mut self) -> Option<Arc<Right>> {
        let (strangers, mut at) = (self.strangers.as_mut()?, 0);
        loop {
            let oldest = strangers.get(at)?.upgrade();
            let Some(right) = oldest.filter(|right| right.is_stranger()) else {
                strangers.remove(at);
                continue;
            };
            if right.place.lock().is_some() {
                return Some(right);
            }
            // It has a reserved place, and may get a general one later.
            at += 1;
        }
    }

    /// Whether another connection can have a place that is kept for nodes.
    fn make_room(&mut self) -> bool {
        self.of_nodes.retain(|kept| kept.right().is_some());
        if self.of_nodes.len() < self.most_of_nodes {
            return true;
        }
        let is_stranger =
            |kept: &Kept| kept.right().is_none_or(|right| !right.is_node.load(Ordering::Relaxed));
        let Some(oldest) = self.of_nodes.iter().position(is_stranger) else { return false };
        if let Some(right) = self.of_nodes.remove(oldest).right.upgrade() {
            right.displaced.notify_one();
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use futures::stream;
    use tokio::{sync::oneshot, task::yield_now};

    use super::*;

    #[tokio::test]
    async fn who_has_not_shown_to_be_a_node_makes_way_for_the_next() {
        let mut places = Places::new(8);
        let mut guests = Vec::new();
        let mut come = |places: &mut Places| {
            let is_for_anybody = places.give(|guest| {
                guests.push(guest.right);
                pending()
            });
            (is_for_anybody, guests.last().cloned().flatten())
        };
        for _ in 0..6 {
            assert!(matches!(come(&mut places), (true, None)));
        }
        let kept = [come(&mut places).1.unwrap(), come(&mut places).1.unwrap()];
        Claim(Arc::downgrade(&kept[0])).confirm();
        assert!(kept[1].admits(true) && !kept[1].admits(false), "a path proves nothing");
        let next = come(&mut places).1.unwrap();
        let left: Vec<_> = places.of_nodes.iter().filter_map(Kept::right).collect();
        assert!(Arc::ptr_eq(&left[0], &kept[0]) && Arc::ptr_eq(&left[1], &next));
        Claim(Arc::downgrade(&next)).confirm();
        assert!(!places.make_room(), "nodes have them all");
    }

    #[tokio::test]
    async fn a_client_is_served_once_a_place_for_anybody_is_free() {
        let mut places = Places::new(2);
        let mut rights = Vec::new();
        let mut come = |places: &mut Places| {
            let (leave, left) = oneshot::channel::<()>();
            let is_for_anybody = places.give(|guest| {
                rights.extend(guest.right.as_ref().map(Arc::downgrade));
                async move {
                    drop(left.await);
                    drop(guest);
                }
            });
            (is_for_anybody, leave)
        };
        let [(true, first), (false, second)] = [come(&mut places), come(&mut places)] else {
            panic!("there is one place for anybody");
        };
        let admits = || rights[0].upgrade().unwrap().admits(false);
        assert!(!admits());
        drop(first);
        is_free(&places).await;
        assert!(admits() && admits());
        assert_eq!(places.for_anybody.available_permits(), 0);
        drop(second);
        is_free(&places).await;
        assert!(places.make_room() && places.of_nodes.is_empty());
    }

    #[tokio::test]
    async fn only_strangers_are_displaced_even_if_they_got_their_places_later() {
        let mut places = Places::new(3);
        places.tell_strangers(true);
        let come = |places: &mut Places| {
            let mut right = None;
            let is_for_anybody = places.give(|guest| {
                right = guest.right;
                pending()
            });
            (is_for_anybody, right.unwrap())
        };
        let [(_, client), (_, node)] = [come(&mut places), come(&mut places)];
        Claim(Arc::downgrade(&client)).confirm_client();
        Claim(Arc::downgrade(&node)).confirm();
        let (is_for_anybody, stranger) = come(&mut places);
        assert!(!is_for_anybody && !stranger.admits(false));
        drop(client.place.lock().take());
        assert!(stranger.admits(false));
        assert!(come(&mut places).0);
        assert!(stranger.place.lock().is_none() && node.place.lock().is_some());
    }

    #[tokio::test]
    async fn a_node_has_time_for_its_hello_when_clients_have_all_places_but_one() {
        let mut places = Places::new(8);
        places.tell_strangers(true);
        let mut come = || {
            let mut right = None;
            places.give(|guest| {
                right = guest.right;
                pending()
            });
            Claim(Arc::downgrade(&right.unwrap()))
        };
        for _ in 0..5 {
            come().confirm_client();
        }
        let [node, stranger, _] = [come(), come(), come()];
        yield_now().await;
        node.clone().confirm();
        come();
        for _ in 0..10 {
            yield_now().await;
        }
        assert_eq!((node.0.strong_count(), stranger.0.strong_count()), (1, 0));
    }

    #[tokio::test]
    async fn the_body_of_a_refused_upload_is_read() {
        let (mut places, mut last) = (Places::new(2), None);
        for _ in 0..2 {
            places.give(|guest| {
                last = Some(guest);
                pending()
            });
        }
        let (read, was_read) = oneshot::channel();
        let piece =
            async move { read.send(()).map(|()| "value").map_err(|()| "the test has ended") };
        let put = Request::put("/kv/key").body(Body::from_stream(stream::once(piece))).unwrap();
        let class = Class::of(&put);
        let refusal = last.unwrap().check(class, &mut Request::new(())).unwrap_err();
        let (refusal, draining) = refusal.answer(class, put);
        draining.await;
        assert_eq!(refusal.status(), 429);
        was_read.await.expect("the body was dropped unread");
    }

    /// Waits for a free general place.
    async fn is_free(places: &Places) {
        for _ in 0..1000 {
            if places.for_anybody.available_permits() > 0 {
                return;
            }
            yield_now().await;
        }
        panic!("the place was not given back");
    }
}
