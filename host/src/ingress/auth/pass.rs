//! Ends requests whose credential or role was revoked after they passed the gate, and those that came in
//! before the node began to check users.
//!
//! A request's body fails at its next piece, so nothing that arrives later is carried out. A response is
//! cut only behind its first piece: the single answer to a write that took effect is always delivered.

use std::{
    future::pending,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use axum::{
    BoxError,
    body::{Body, HttpBody},
    response::Response,
};
use bytes::Bytes;
use http::HeaderMap;
use http_body::{Frame, SizeHint};
use raft_kv_service::{Caller, ServiceError};
use raft_kv_users::Role;
use tonic::Status;

use super::{
    counters,
    credential::{Credential, unauthenticated},
    refusal_of,
    users::Users,
};
use crate::ingress::{
    class::{Class, Kind, Need},
    is_grpc,
    keyspace::Selection,
    refusal::Refusal,
    stack::Answering,
    status::{self, node_unavailable},
    web::Visit,
};

/// The gate's decision about a request, and what it was based on.
#[derive(Clone)]
pub(crate) enum Pass {
    User(UserPass),
    Stranger(StrangerPass),
    EndUser(Box<Visit>),
}

impl Pass {
    /// Decides again if the basis has changed.
    pub(crate) fn renew(&mut self) -> Result<(), ServiceError> {
        match self {
            Pass::User(pass) => pass.renew(),
            Pass::Stranger(pass) => pass.renew(),
            Pass::EndUser(visit) => visit.renew(),
        }
    }

    /// Resolves once a change of the node's users has ended the pass, for calls that may send nothing for long.
    pub(crate) async fn revoked(&mut self) -> ServiceError {
        let users = match self {
            Pass::User(UserPass { users, .. }) | Pass::Stranger(StrangerPass { users, .. }) => {
                Arc::clone(users)
            }
            Pass::EndUser(_) => return pending().await,
        };
        loop {
            let replaced = users.replaced.notified();
            if let Err(error) = self.renew() {
                return error;
            }
            replaced.await;
        }
    }
}

/// Cuts an answer off when its pass is revoked.
pub(in crate::ingress) fn guard(class: Class, pass: Option<Pass>, answer: Answering) -> Answering {
    let Some(mut pass) = pass else { return answer };
    match class.kind {
        // A pipeline ends with its requests, once those under way are answered. A watch has the pass in
        // its extensions, and ends between two messages.
        Kind::Pipeline | Kind::Watch => answer,
        Kind::Wait => Box::pin(async move {
            let outcome = tokio::select! {
                biased;
                response = answer => Ok(response?),
                error = pass.revoked() => Err(error),
            };
            let renewed = outcome.and_then(|response| pass.renew().map(|()| response));
            Ok(renewed.unwrap_or_else(|error| match class.etcd {
                Some(_) => Refusal::from(error).into_response(class),
                None => refusal_of(error).into_response(class),
            }))
        }),
        // A node without users spends no allocation on its most frequent calls.
        _ if class.answers_once && matches!(pass, Pass::Stranger(_)) => answer,
        _ => Box::pin(async move { Ok(GuardedResponse::wrap(answer.await?, pass)) }),
    }
}

/// The end of a stream. As at the gate, a node that cannot decide is unavailable itself.
fn status_of(error: ServiceError) -> Status {
    match error {
        ServiceError::ShardUnavailable { reason, .. } => node_unavailable(reason),
        error => status::status_of(error),
    }
}

/// The pass of a request to a node without users. It has no caller whose roles could be checked, so it ends
/// with that state, whatever credential it has.
#[derive(Clone)]
pub(crate) struct StrangerPass {
    pub(super) users: Arc<Users>,
    pub(super) has_credential: bool,
    /// The generation of `users` for which the decision holds.
    pub(super) generation: u64,
}

impl StrangerPass {
    fn renew(&mut self) -> Result<(), ServiceError> {
        let generation = self.users.generation();
        if generation != self.generation {
            self.check().inspect_err(counters::count_refusal)?;
            self.generation = generation;
        }
        Ok(())
    }

    fn check(&self) -> Result<(), ServiceError> {
        match self.users.rules() {
            rules if rules.is_open() => Ok(()),
            rules if self.has_credential && rules.checks_users => {
                Err(rules.unavailable("has begun to check users: call again"))
            }
            rules => Err(rules.refuse_stranger()),
        }
    }
}

#[derive(Clone)]
pub(crate) struct UserPass {
    pub(super) users: Arc<Users>,
    pub(super) credential: Credential,
    pub(super) caller: Caller,
    pub(super) need: Need,
    pub(super) keyspace: Selection,
    /// The generation of `users` for which the decision holds.
    pub(super) generation: u64,
}

impl UserPass {
    fn renew(&mut self) -> Result<(), ServiceError> {
        let generation = self.users.generation();
        if generation != self.generation {
            self.check().inspect_err(counters::count_refusal)?;
            self.generation = generation;
        }
        Ok(())
    }

    fn check(&self) -> Result<(), ServiceError> {
        if self.users.rules().authenticate(&self.credential)?.caller != self.caller {
            return Err(unauthenticated("the credential now belongs to another user: call again"));
        }
        self.check_roles()
    }

    pub(super) fn check_roles(&self) -> Result<(), ServiceError> {
        let (caller, keyspace) = (self.caller, self.keyspace.name());
        match self.need {
            Need::Role(role) => caller.check_role(role),
            Need::RoleInKeyspace(role) => caller.check_role_in(keyspace, role),
            Need::User if !self.keyspace.is_default() && !caller.is_user_of(keyspace) => caller
                .check_role(Role::Monitor)
                .or_else(|_| caller.check_role_in(keyspace, Role::Read)),
            Need::User | Need::Nothing => Ok(()),
        }
    }
}

/// The body of a request that has passed the gate.
pub(crate) struct GuardedRequest<B> {
    body: B,
    pass: Option<Pass>,
}

impl<B> GuardedRequest<B> {
    pub(crate) fn new(body: B, pass: Option<Pass>) -> Self {
        GuardedRequest { body, pass }
    }
}

impl<B> HttpBody for GuardedRequest<B>
where
    B: HttpBody<Data = Bytes> + Unpin,
    B::Error: Into<BoxError>,
{
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let GuardedRequest { body, pass } = self.get_mut();
        let frame = ready!(Pin::new(body).poll_frame(context));
        // The end counts too: a request can be held back by its last, empty piece.
        if let Some(Err(error)) = pass.as_mut().map(Pass::renew) {
            return Poll::Ready(Some(Err(status_of(error).into())));
        }
        Poll::Ready(frame.map(|frame| frame.map_err(Into::into)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The body of a response to such a request.
struct GuardedResponse {
    body: Body,
    pass: Pass,
    is_grpc: bool,
    has_begun: bool,
}

impl GuardedResponse {
    fn wrap(response: Response, pass: Pass) -> Response {
        let is_grpc = is_grpc(response.headers());
        response.map(|body| Body::new(GuardedResponse { body, pass, is_grpc, has_begun: false }))
    }

    /// Drops the rest of the body, and returns its last frame. HTTP can only break the response off.
    fn end_with(&mut self, status: Status) -> Result<Frame<Bytes>, axum::Error> {
        self.body = Body::empty();
        let mut trailers = HeaderMap::new();
        match self.is_grpc && status.add_header(&mut trailers).is_ok() {
            true => Ok(Frame::trailers(trailers)),
            false => Err(axum::Error::new(status)),
        }
    }
}

impl HttpBody for GuardedResponse {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        let frame = ready!(Pin::new(&mut this.body).poll_frame(context));
        if matches!(&frame, Some(Ok(frame)) if frame.is_data())
            && std::mem::replace(&mut this.has_begun, true)
            && let Err(error) = this.pass.renew()
        {
            return Poll::Ready(Some(this.end_with(status_of(error))));
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
