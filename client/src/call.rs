//! Routes a request to a node, and retries it.
//!
//! A single-key request uses the pipeline to its shard's leader. If the leader is unknown or in
//! backoff, the routing table is refreshed, and failing that the request takes a detour: another
//! node forwards it. Calls for many keys or none go to the preferred node, which forwards them; so
//! do stale reads, and all requests of a client that is not direct.
//!
//! A failed attempt is retried, on another node if need be, until the request's deadline;
//! [`Attempts`] decides when. A node that is merely slow is waited for, because duplicate requests
//! make a slow cluster slower.

mod binding;
mod numbering;
mod outage;
mod transact;

use std::{
    future::{Future, pending},
    sync::Arc,
    time::{Duration, Instant},
};

use futures::FutureExt;
use tokio::time::{sleep, timeout, timeout_at};
use tonic::{Response, Status};

use crate::{
    agreement::compare_endpoints,
    attempts::{Attempts, Budget, Way},
    channel::{ASKED_AFTER, Link, Node, Pool},
    error::{Error, Result, check_size},
    failure::{Failure, Kind, Misnumbered, is_stream_limit},
    keyspace::Selection,
    pipeline::Lost,
    request::{Reply, Request, call_alone, is_stale, key_of, needs_level, once_of, size_of},
    routing::{self, Routing},
    rpc::{Connection, Heading, is_working},
    session::Sessions,
};

pub(crate) use outage::OnRetry;

/// The initial timeout of a forwarded attempt.
const PATIENCE: Duration = Duration::from_secs(1);
/// How long a new client waits for the routing table.
const FIRST_REFRESH: Duration = Duration::from_millis(500);
/// Requests larger than this do not share a stream with others: they would hold
/// them up, and a node that refuses them may end the stream.
const LARGEST_SHARED_BYTES: usize = 256 << 10;
/// The same limit after a timeout, which a slow link may have caused.
const LARGEST_SHARED_RETRY_BYTES: usize = 16 << 10;

fn is_upload(request: &Request, attempts: &Attempts) -> bool {
    size_of(request) > largest_shared_bytes(attempts)
}

fn largest_shared_bytes(attempts: &Attempts) -> usize {
    if attempts.was_late() { LARGEST_SHARED_RETRY_BYTES } else { LARGEST_SHARED_BYTES }
}

/// Probes cannot tell whether a busy connection for uploads is silent, so a timeout retires it.
fn end_upload(heading: &Heading, failure: &Failure) {
    if let (Some(link), Error::Timeout { .. }) = (&heading.upload, &failure.error) {
        link.retire();
    }
}

/// A cluster, as the callers of one keyspace see it.
#[derive(Debug)]
pub(crate) struct Cluster {
    pool: Arc<Pool>,
    pub keyspace: Arc<Selection>,
    heading: Heading,
    pub routing: Routing,
    sessions: Sessions,
    pub budget: Arc<Budget>,
    pub request_timeout: Duration,
}

/// What a write is exempt from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Privilege {
    None,
    /// It passes the byte quota and a nearly full disk.
    MakesRoom,
    /// It does not wait to fence off abandoned writes, because a lease's token makes them harmless.
    SkipsTurn,
}

/// The node and route of an attempt.
#[derive(Debug)]
struct Target {
    node: Arc<Node>,
    way: Way,
}

impl Target {
    fn leader(node: Arc<Node>) -> Self {
        Self { node, way: Way::Leader }
    }

    /// The deadline of an attempt that begins now. A large forwarded request gets the full timeout:
    /// through a slow tunnel it would never arrive if it kept being restarted.
    fn until(&self, request: &Request, attempts: &Attempts, now: Instant) -> Instant {
        if self.way == Way::Forwarded && is_upload(request, attempts) {
            return attempts.deadline;
        }
        attempts.until(now, self.way)
    }
}

/// The liveness probe for a node that is slow to answer a call.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Probe {
    /// A probe with a short timeout: the call is cheap to retry elsewhere.
    Prompt,
    /// A probe without a timeout: the call should not start twice. Keep-alive finds a dead
    /// connection.
    Patient,
    /// No probe: the call is a long poll, and there may be many. Keep-alive finds a dead
    /// connection.
    Never,
}

impl Probe {
    /// Resolves when the node fails a probe.
    async fn fails(self, node: &Node, link: &Link, heading: &Heading) {
        loop {
            sleep(ASKED_AFTER).await;
            let has_passed = match self {
                Probe::Prompt => {
                    node.link.is_worth_waiting(link, &node.health, heading).boxed().await
                }
                Probe::Patient => is_working(heading.clone().over(&link.channel)).await,
                Probe::Never => pending().await,
            };
            if !has_passed {
                return;
            }
        }
    }
}

impl Cluster {
    /// Creates a handle, and waits briefly for its routing table.
    pub async fn connect(pool: Pool, keyspace: Selection, request_timeout: Duration) -> Self {
        let cluster = Self::new(Arc::new(pool), keyspace, request_timeout);
        // Without a table, the first request asks again.
        let _ = timeout(FIRST_REFRESH, cluster.routing.refresh(&cluster.pool)).await;
        cluster
    }

    /// See [`compare_endpoints`].
    pub async fn compare_endpoints(&self, patience: Duration) -> Result<()> {
        compare_endpoints(&self.pool, patience).await
    }

    /// A new handle for a keyspace, over the same connections.
    pub fn for_keyspace(&self, name: &str) -> Arc<Self> {
        Arc::new(Self::new(self.pool.clone(), Selection::named(name), self.request_timeout))
    }

    fn new(pool: Arc<Pool>, keyspace: Selection, request_timeout: Duration) -> Self {
        let keyspace = Arc::new(keyspace);
        let (heading, routing) = (pool.heading(keyspace.clone()), Routing::new(keyspace.clone()));
        let (sessions, budget) = (Sessions::new(), Arc::default());
        Self { pool, keyspace, heading, routing, sessions, budget, request_timeout }
    }

    /// Records the addresses of all nodes.
    pub fn learn<'a>(&self, addresses: impl Iterator<Item = &'a str>) {
        self.pool.learn(addresses);
    }

    /// Sends the next call to another node than this one, if there is any.
    pub fn leave(&self, node: &Node) {
        self.pool.leave(node, Instant::now());
    }

    /// Executes a single-key request. A write gets its sequence number here.
    pub fn run(self: &Arc<Self>, request: Request) -> impl Future<Output = Result<Reply>> {
        self.run_with(request, Privilege::None)
    }

    /// [`Cluster::run`] for a request that may have a privilege.
    pub async fn run_with(
        self: &Arc<Self>,
        mut request: Request,
        privilege: Privilege,
    ) -> Result<Reply> {
        let mut now = Instant::now();
        let mut attempts = Attempts::new(now, self.request_timeout, PATIENCE, &self.budget);
        attempts.makes_room = privilege == Privilege::MakesRoom;
        if !self.keyspace.is_ready() {
            // As a trait object, so that the type of each request's future stays shallow.
            self.bind(self.request_timeout).boxed().await?;
            now = Instant::now();
        }
        if needs_level(&request) {
            self.check_level(attempts.deadline).boxed().await?;
            now = Instant::now();
        }
        let is_write = once_of(&mut request).is_some();
        if is_write
            && privilege != Privilege::SkipsTurn
            && self.must_wait(key_of(&request, &self.routing))
        {
            self.await_turn(key_of(&request, &self.routing), attempts.deadline).boxed().await?;
            now = Instant::now();
        }
        let ticket = is_write.then(|| self.ticket(key_of(&request, &self.routing)));
        if let Some((once, ticket)) = once_of(&mut request).zip(ticket.as_ref()) {
            *once = ticket.once();
        }
        let route = self.routing.route(key_of(&request, &self.routing), now);
        if route.is_old {
            self.refresh_in_background();
        }
        let target = match route.leader {
            _ if self.is_for_any_node(&request) => self.any_node(),
            Some(leader) if leader.health.admits(now) => Target::leader(leader),
            _ => {
                Box::pin(self.find(key_of(&request, &self.routing), false, attempts.deadline)).await
            }
        };
        let result = match self.attempt(&target, &request, &attempts, now).await {
            Ok(reply) => {
                self.budget.earn();
                Ok(reply)
            }
            // On the heap, so that requests that succeed at once are small.
            Err(failure) => Box::pin(self.persist(request, target, failure, attempts)).await,
        };
        if let Some(ticket) = ticket {
            ticket.end(&result);
        }
        result
    }

    /// Retries a request whose first attempt failed.
    async fn persist(
        self: &Arc<Self>,
        mut request: Request,
        mut target: Target,
        mut failure: Failure,
        mut attempts: Attempts,
    ) -> Result<Reply> {
        attempts.is_read = once_of(&mut request).is_none();
        // Keeps a replacement sequence number outstanding until the request ends.
        let mut ticket = None;
        loop {
            let misnumbered = failure.kind.misnumbered();
            target = match self.is_for_any_node(&request) {
                true => self.next_node(&target, failure, &mut attempts).await?,
                false => {
                    self.next(key_of(&request, &self.routing), &target, failure, &mut attempts)
                        .await?
                }
            };
            if let Some((cause, refused)) = misnumbered.zip(once_of(&mut request).copied()) {
                // No attempt has taken effect, so a new sequence number is safe.
                let fresh = self.renumber(key_of(&request, &self.routing), refused, cause);
                if let Some(once) = once_of(&mut request) {
                    *once = ticket.insert(fresh).once();
                }
            }
            match self.attempt(&target, &request, &attempts, Instant::now()).await {
                Ok(reply) => return Ok(reply),
                Err(failed) => failure = failed,
            }
        }
    }

    /// Whether a request goes to the preferred node, whichever node leads its shard.
    fn is_for_any_node(&self, request: &Request) -> bool {
        !self.pool.is_direct || is_stale(request)
    }

    fn any_node(&self) -> Target {
        Target { node: self.pool.preferred(Instant::now()), way: Way::Forwarded }
    }

    /// [`Cluster::next`] for a request that any node serves.
    async fn next_node(
        self: &Arc<Self>,
        asked: &Target,
        failure: Failure,
        attempts: &mut Attempts,
    ) -> Result<Target> {
        match attempts.failed(failure)? {
            Kind::OtherCluster if self.pool.is_lost() => return attempts.give_up(),
            Kind::Unreachable | Kind::Unknown => {
                // The cluster may have nodes that this client does not know.
                self.routing.outdate();
                self.refresh_in_background();
            }
            _ => {}
        }
        self.pool.avoid(&asked.node);
        attempts.pause().await?;
        Ok(self.any_node())
    }

    /// Backs off after a failed attempt if need be, and chooses the next target.
    async fn next(
        self: &Arc<Self>,
        key: &[u8],
        asked: &Target,
        failure: Failure,
        attempts: &mut Attempts,
    ) -> Result<Target> {
        let mut refresh = false;
        match attempts.failed(failure)? {
            Kind::NotLeader(hint) => {
                let leader = self.routing.heed(&self.pool, key, &asked.node, hint);
                let leader = leader.filter(|node| node.health.admits(Instant::now()));
                if let Some(leader) = leader
                    && attempts.may_hop()
                {
                    return Ok(Target::leader(leader));
                }
                refresh = true;
            }
            Kind::OtherCluster if self.pool.is_lost() => return attempts.give_up(),
            // The leader may have moved to another address. If not, other nodes forward to it.
            Kind::Unreachable | Kind::Unknown | Kind::OtherCluster => {
                refresh = true;
                self.pool.avoid(&asked.node);
            }
            Kind::Stale(owner) => {
                // The shards have changed, so the routing table needs a refresh.
                self.routing.outdate();
                let owner = owner.as_deref().and_then(|address| self.pool.at(address));
                if let Some(owner) = owner.filter(|node| node.health.admits(Instant::now()))
                    && attempts.may_hop()
                {
                    return Ok(Target::leader(owner));
                }
                refresh = true;
            }
            Kind::Refused
            | Kind::Throttled(_)
            | Kind::Misnumbered(_)
            | Kind::NoKeyspace
            | Kind::Final => {}
        }
        attempts.pause().await?;
        Ok(self.find(key, refresh, attempts.deadline).await)
    }

    /// The leader of a key's shard if it is known and not in backoff, or else the preferred node.
    /// Refreshes the table first on request, or if the leader is unknown or in backoff.
    async fn find(self: &Arc<Self>, key: &[u8], refresh: bool, deadline: Instant) -> Target {
        let now = Instant::now();
        let mut route = self.routing.route(key, now);
        let admitted = |leader: &Arc<Node>, now| leader.health.admits(now);
        let is_bypassed =
            |leader: &Arc<Node>| leader.health.is_foreign() || leader.health.is_out_of_reach();
        if let Some(leader) = &route.leader
            && leader.health.is_due_for_probe(now)
        {
            self.probe_in_background(leader.clone());
        }
        let rests = |leader: &Arc<Node>| leader.health.rests(now) && !is_bypassed(leader);
        let rests = route.leader.as_ref().is_some_and(rests);
        if refresh || rests || (route.is_known && route.leader.is_none()) {
            let _ = timeout_at(deadline.into(), self.routing.refresh(&self.pool)).await;
            route = self.routing.route(key, Instant::now());
        }
        let now = Instant::now();
        match route.leader {
            Some(leader) if admitted(&leader, now) => Target::leader(leader),
            leader => {
                // If the leader's address is foreign or out of reach, forwarding is the normal
                // route.
                let is_detour = route.is_known && !leader.as_ref().is_some_and(is_bypassed);
                let way = if is_detour { Way::Detour } else { Way::Forwarded };
                Target { node: self.pool.preferred(now), way }
            }
        }
    }

    /// Makes one attempt.
    async fn attempt(
        &self,
        target: &Target,
        request: &Request,
        attempts: &Attempts,
        now: Instant,
    ) -> Result<Reply, Failure> {
        let (node, by) = (&*target.node, target.until(request, attempts, now));
        // On the heap: a gRPC call's future would be copied with every short request.
        let alone = || Box::pin(self.attempt_alone(target, request, attempts, by));
        if attempts.makes_room || is_upload(request, attempts) {
            return alone().await;
        }
        let pipeline = if target.way == Way::Leader { &node.direct } else { &node.forwarding };
        let failure = match pipeline.ask(&self.heading, request, now, by..attempts.deadline).await {
            Ok(Reply::Error(error)) => Failure::from_operation(error),
            Ok(reply) => return Ok(reply),
            Err(Lost::NoStream) => return alone().await,
            Err(Lost::Late) => Failure::late(&node.endpoint, self.request_timeout),
            Err(Lost::Broken(reason)) => Failure::broken(&node.endpoint, &reason),
            Err(Lost::OtherCluster(said)) => Failure::other_cluster(&node.endpoint, &said),
            Err(Lost::Denied(said)) => Failure::from_call((*said).clone(), &node.endpoint),
            Err(Lost::Unreachable(status)) => {
                self.free_streams(node, &status);
                Failure::unreachable(&node.endpoint, status)
            }
        };
        if matches!(failure.kind, Kind::NoKeyspace) {
            self.keyspace.note_missing();
        }
        Err(failure)
    }

    /// Makes one attempt as a unary call.
    async fn attempt_alone(
        &self,
        target: &Target,
        request: &Request,
        attempts: &Attempts,
        by: Instant,
    ) -> Result<Reply, Failure> {
        check_size(size_of(request)).map_err(|error| Failure { error, kind: Kind::Final })?;
        let mut heading = Heading { makes_room: attempts.makes_room, ..self.heading_until(by) };
        if is_upload(request, attempts) {
            heading.upload = Some(target.node.begin_upload(&self.heading, by).boxed().await);
        }
        let channel = target.node.channel(heading.clone());
        let answer = call_alone(channel, request.clone(), target.way == Way::Leader);
        self.answer(&target.node, by, Probe::Prompt, answer)
            .await
            .inspect_err(|failure| end_upload(&heading, failure))
    }

    fn heading_until(&self, deadline: Instant) -> Heading {
        Heading { until: Some(deadline), ..self.heading.clone() }
    }

    /// Idle pipelines of other keyspaces count against a caller's limit of streams.
    fn free_streams(&self, node: &Node, refusal: &Status) {
        if is_stream_limit(refusal) {
            node.direct.close_others(&self.heading);
            node.forwarding.close_others(&self.heading);
        }
    }

    /// Calls `send` until it succeeds, fails with a non-retryable error, or the request times out.
    /// Nodes forward such calls. A write must carry a ticket's numbers, and a call that acts on
    /// the keyspace must follow [`Cluster::bind`].
    pub async fn call<Q, A, S, F>(self: &Arc<Self>, request: Q, send: S) -> Result<Called<A>>
    where
        Q: Clone,
        S: Fn(Connection, Q) -> F,
        F: Future<Output = Result<Response<A>, Status>>,
    {
        self.call_within(self.request_timeout, request, send).await
    }

    /// [`Cluster::call`] with the timeout `time`.
    pub async fn call_within<Q, A, S, F>(
        self: &Arc<Self>,
        time: Duration,
        request: Q,
        send: S,
    ) -> Result<Called<A>>
    where
        Q: Clone,
        S: Fn(Connection, Q) -> F,
        F: Future<Output = Result<Response<A>, Status>>,
    {
        self.call_probing(Probe::Prompt, time, request, send).await
    }

    /// [`Cluster::call_within`] that abandons a node when `probe` fails.
    pub fn call_probing<Q, A, S, F>(
        self: &Arc<Self>,
        probe: Probe,
        time: Duration,
        request: Q,
        send: S,
    ) -> impl Future<Output = Result<Called<A>>>
    where
        Q: Clone,
        S: Fn(Connection, Q) -> F,
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let send = move |node: &Node, heading| send(node.channel(heading), request.clone());
        self.call_nodes(probe, time, send)
    }

    /// [`Cluster::call_probing`] for a caller that chooses its connection to each node.
    pub async fn call_nodes<A, S, F>(
        self: &Arc<Self>,
        probe: Probe,
        time: Duration,
        send: S,
    ) -> Result<Called<A>>
    where
        S: Fn(&Node, Heading) -> F,
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let now = Instant::now();
        let mut attempts = Attempts::new(now, time, time, &self.budget);
        // The call may be large or slow, so a live node gets the full timeout.
        let by = attempts.deadline;
        if self.routing.is_old(now) {
            self.refresh_in_background();
        }
        let mut node = self.pool.preferred(now);
        loop {
            let mut heading = self.heading_until(by);
            if attempts.was_late() {
                // The request may be large, and have held up the probe.
                heading.upload = Some(node.begin_upload(&self.heading, by).boxed().await);
            }
            let answer = send(&node, heading.clone());
            let failure = match self.answer(&node, by, probe, answer).await {
                Ok(answer) => {
                    self.budget.earn();
                    let (answer, doubtful) = (answer.into_inner(), attempts.is_doubtful());
                    return Ok(Called { node, answer, doubtful });
                }
                Err(failure) => failure,
            };
            end_upload(&heading, &failure);
            let hint = match attempts.failed(failure)? {
                Kind::NotLeader(leader) => self.pool.at(&leader.address),
                // Only the caller can give the request another number.
                Kind::Misnumbered(Misnumbered::Shared) => return attempts.give_up(),
                Kind::OtherCluster if self.pool.is_lost() => return attempts.give_up(),
                Kind::Unreachable | Kind::Unknown => {
                    // The cluster may have nodes that this client does not know.
                    self.routing.outdate();
                    self.refresh_in_background();
                    None
                }
                _ => None,
            };
            node = match hint {
                Some(leader) if attempts.may_hop() => leader,
                _ => {
                    self.pool.avoid(&node);
                    attempts.pause().await?;
                    self.pool.preferred(Instant::now())
                }
            };
        }
    }

    /// Waits for the answer until `by` or a failed probe, and updates the node's health.
    async fn answer<T>(
        &self,
        node: &Node,
        by: Instant,
        probe: Probe,
        answer: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Failure> {
        let link = node.link.get();
        let answered = tokio::select! {
            biased;
            answered = timeout_at(by.into(), answer) => answered,
            // On the heap, so that the futures of all requests stay small.
            () = Box::pin(probe.fails(node, &link, &self.heading)) => {
                node.health.silent(Instant::now());
                return Err(Failure::late(&node.endpoint, self.request_timeout));
            }
        };
        let failure = match answered {
            Ok(Ok(answer)) => {
                node.health.heard();
                return Ok(answer);
            }
            Ok(Err(status)) => {
                self.free_streams(node, &status);
                Failure::from_call(status, &node.endpoint)
            }
            Err(_) => Failure::late(&node.endpoint, self.request_timeout),
        };
        match failure.kind {
            Kind::Unreachable => node.health.unreachable(Instant::now()),
            Kind::OtherCluster => node.health.refused_as_foreign(Instant::now()),
            Kind::NoKeyspace => self.keyspace.note_missing(),
            _ => {}
        }
        Err(failure)
    }

    /// Finds out whether a leader that is out of reach answers by now, or has another address.
    fn probe_in_background(self: &Arc<Self>, leader: Arc<Node>) {
        self.refresh_in_background();
        let heading = self.heading.clone();
        tokio::spawn(async move { routing::probe(leader, &heading).await });
    }

    fn refresh_in_background(self: &Arc<Self>) {
        if self.routing.begin_background() {
            let cluster = self.clone();
            tokio::spawn(async move {
                cluster.routing.refresh(&cluster.pool).await;
                cluster.routing.end_background();
            });
        }
    }
}

/// A call that was answered.
#[derive(Debug)]
pub(crate) struct Called<A> {
    /// The node that answered.
    pub node: Arc<Node>,
    pub answer: A,
    /// Whether an earlier attempt may have taken effect too.
    pub doubtful: bool,
}

/// The error for a response whose type does not match the request.
pub(crate) fn mismatched() -> Error {
    Error::BadResponse { message: "another request than the one asked".to_owned() }
}
