//! The layers that a request passes, in their order: the checks in [`Visitor::check`], and the wrappers of
//! an admitted request in [`Visitor::answer`].
//!
//! Invariants:
//! - a check sees only the head, and never waits;
//! - a layer that is not configured allocates nothing.

use std::{convert::Infallible, net::SocketAddr, sync::Arc};

use axum::{
    BoxError,
    body::{Body, HttpBody},
    response::Response,
};
use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture, task::AtomicWaker};
use http::Request;
use http_body::Frame;
use http_body_util::BodyExt;
use raft_kv_peer::{Introduction, Network};
use raft_kv_service::{Admission, RequestRouter, Routing};
use tokio::sync::Semaphore;
use tower::Service;

use super::{
    audit::Line,
    auth::{self, Auth, Gate, GuardedRequest, Pass},
    batch::Admitted,
    class::{Class, Kind},
    compression::{self, Compressed, Gzip},
    conform,
    connection::{Deputy, Guest},
    event_source::EventSource,
    keyspace::Selection,
    level,
    limits::{
        ServerLimits,
        intake::{Room, Ticket},
        pressure::{Call, Pressure, Share},
        throttle::{Charge, Throttle, Watched},
        turns::Paused,
    },
    probe,
    refusal::Refusal,
    same_cluster,
    same_site::Hosts,
    screen::Arrival,
    traced, web,
};

pub(super) type Answer = Result<Response, Infallible>;
pub(super) type Answering = BoxFuture<'static, Answer>;

/// Keeps `held` until the body of the answer has ended.
pub(super) fn holding(
    held: impl Send + 'static,
    answer: impl Future<Output = Answer> + Send + 'static,
) -> Answering {
    let keep = move |frame: Frame<Bytes>| {
        let _held = &held;
        frame
    };
    Box::pin(async move { Ok(answer.await?.map(|body| Body::new(body.map_frame(keep)))) })
}

/// The service behind the entrance. It has to be ready at all times.
pub(crate) trait Handlers:
    Service<Request<Body>, Response = Response, Error = Infallible, Future: Send + 'static>
    + Clone
    + Send
    + 'static
{
}

/// The state of the layers that all connections share.
pub(crate) struct Entrance {
    pub(super) stage: Stage,
    pub(super) limits: ServerLimits,
    pub(super) auth: Auth,
    hosts: Hosts,
    pub(super) room: Arc<Room>,
    pub(super) pressure: Arc<Pressure>,
}

pub(crate) enum Stage {
    /// The node is not in a cluster yet, and tells callers why.
    Waiting(Introduction),
    Member(Member),
}

/// The parts that a node has once it belongs to a cluster.
pub(crate) struct Member {
    pub(crate) network: Arc<Network>,
    pub(crate) routing: Arc<Routing>,
    pub(crate) router: Arc<RequestRouter>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) throttle: Throttle,
}

impl Stage {
    pub(super) fn member(&self) -> Option<&Member> {
        let Stage::Member(member) = self else { return None };
        Some(member)
    }
}

impl Entrance {
    pub(crate) fn new(stage: Stage, limits: ServerLimits, auth: Auth, hosts: Hosts) -> Self {
        assert!(auth.is_open(), "the file of users is open");
        let room = Room::new(limits, stage.member().map(|member| member.admission.pacer()));
        Entrance { stage, limits, auth, hosts, room, pressure: Pressure::new(limits.share()) }
    }

    /// The queue that the handler of pipelines shares with the intake.
    pub(crate) fn paused(&self) -> Arc<Paused> {
        Arc::clone(&self.room.paused)
    }
}

/// The state of the layers for one connection.
pub(super) struct Visitor {
    pub(super) entrance: Arc<Entrance>,
    pub(super) address: SocketAddr,
    pub(super) arrival: Arrival,
    pub(super) guest: Guest,
    pub(super) throttle: Watched,
    /// Each open watch holds a clone.
    pub(super) watches: Arc<()>,
    /// Each open watch and each wait holds a clone, which raises the limit of streams.
    pub(super) lasting: Arc<AtomicWaker>,
    pub(super) share: Arc<Share>,
    /// The places for the calls of its batches.
    pub(super) batched: Arc<Semaphore>,
}

impl Visitor {
    pub(super) fn has_watches(&self) -> bool {
        Arc::strong_count(&self.watches) > 1
    }

    pub(super) fn serve<B>(
        &self,
        mut request: Request<B>,
        handlers: &mut impl Handlers,
    ) -> Answering
    where
        B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Unpin + Send + 'static,
    {
        probe::rewrite(&mut request, self.arrival.etcd_port());
        let class = Class::of(&request);
        let source = EventSource::of(class, &request);
        let cors = self.entrance.auth.web().and_then(|web| web.cors(&request));
        let gzip = Gzip::of(class, &request, self.entrance.stage.member());
        let mut answer = self.answer(class, request, handlers);
        if let Some(gzip) = gzip {
            answer = gzip.around(answer);
        }
        if let Some(cors) = cors {
            answer = cors.around(answer);
        }
        match source {
            Some(source) => source.around(answer),
            None => answer,
        }
    }

    fn answer<B>(
        &self,
        class: Class,
        request: Request<B>,
        handlers: &mut impl Handlers,
    ) -> Answering
    where
        B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Unpin + Send + 'static,
    {
        let (head, body) = request.into_parts();
        let mut head = Request::from_parts(head, ());
        let (audit, gate) = (self.entrance.auth.audit(), self.entrance.auth.gate());
        let mut line = Line::begin(audit, !gate.is_open(), class, &head, self.address);
        let mut keyspace = Selection::default();
        let checked = self.check(&gate, class, &mut head, &mut keyspace);
        drop(gate);
        if let Some(line) = &mut line {
            line.identify(head.extensions(), &keyspace);
        }
        let (pass, charge, ticket, call) = match checked {
            Ok(admitted) => admitted,
            Err(refusal) => {
                let mut body = Body::new(body);
                if let Some(line) = &mut line {
                    body = line.watch(body);
                }
                let (response, draining) = refusal.answer(class, head.map(|()| body));
                let line = line.and_then(|line| line.refused(&response));
                let answer = move |()| {
                    drop(line);
                    Ok(response)
                };
                return draining.map(answer).boxed();
            }
        };
        let batch = (class.kind == Kind::Batch)
            .then(|| (Admitted::new(self, &head, &keyspace), handlers.clone()));
        if class.acts_for_caller {
            let deputy = Deputy::new(self, &head, handlers.clone());
            head.extensions_mut().insert(deputy);
        }
        let is_compressed = head.extensions().get::<Compressed>().is_some();
        let request = head.map(|()| Body::new(GuardedRequest::new(body, pass.clone())));
        let member = self.entrance.stage.member();
        let select = |request| keyspace.serve(class, member, request, handlers);
        let handle = |request| traced::serve(class, request, select);
        let receive = |request| self.entrance.room.serve(class, ticket, request, handle);
        let answer = auth::guard(class, pass, charge.serve(request, receive));
        let answer = if is_compressed { compression::advertise(answer) } else { answer };
        let answer = match line {
            Some(line) => line.around(answer),
            None => answer,
        };
        if let Some((batch, handlers)) = batch {
            return batch.around(answer, handlers);
        }
        if let Some(call) = call {
            return answer.inspect(move |_| drop(call)).boxed();
        }
        match class.kind {
            Kind::Watch => holding((Arc::clone(&self.watches), self.count_lasting()), answer),
            Kind::Wait => {
                let lasting = self.count_lasting();
                answer.inspect(move |_| drop(lasting)).boxed()
            }
            _ => answer,
        }
    }

    /// Wakes the connection to raise its limit of streams: a call that waits writes nothing.
    fn count_lasting(&self) -> Arc<AtomicWaker> {
        let counted = Arc::clone(&self.lasting);
        counted.wake();
        counted
    }

    fn check(
        &self,
        gate: &Gate<'_>,
        class: Class,
        head: &mut Request<()>,
        keyspace: &mut Selection,
    ) -> Result<(Option<Pass>, Charge, Ticket, Option<Call>), Refusal> {
        let Entrance { stage, auth, hosts, room, .. } = &*self.entrance;
        self.arrival.check(gate, class, head)?;
        self.guest.check(class, head)?;
        let end_user = web::check(auth, gate, hosts, class, head)?;
        if let Some(Member { routing, .. }) = stage.member() {
            same_cluster::check(routing, head)?;
            level::check(routing, class)?;
        }
        *keyspace = Selection::of(class, head)?;
        self.arrival.etcd_port().map_or(Ok(()), |port| keyspace.bind(class, &port.keyspace))?;
        let (pass, charge) = match end_user {
            // Its connection stays a stranger's, so end users cannot keep the operator's clients out.
            Some((visit, charge)) => (Some(Pass::EndUser(Box::new(visit))), charge),
            None => {
                let pass = gate.check(class, head, keyspace)?;
                self.guest.note_admitted(class);
                (pass, self.throttle.check(class, head)?)
            }
        };
        if let (Kind::Watch, Some(pass)) = (class.kind, &pass) {
            head.extensions_mut().insert(pass.clone());
        }
        conform::check(class, head)?;
        compression::check(class, head, stage.member())?;
        let ticket = room.check(class, self.address.ip(), || keyspace.tenant(stage.member()))?;
        let call = if class.may_be_shed() { self.share.admit(room)? } else { None };
        Ok((pass, charge, ticket, call))
    }
}
