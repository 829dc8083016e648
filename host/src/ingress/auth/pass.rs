//! Ends streams whose credential or role was revoked after they passed the gate.
//!
//! A request's body fails at its next piece, so nothing that arrives later is carried out. A response is
//! cut only behind its first piece: the single answer to a write that took effect is always delivered.

use std::{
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
use raft_kv_users::Role;
use tonic::Status;

use super::{
    counters,
    users::{Credential, Users, unauthenticated},
};
use crate::{
    ingress::{class::Need, is_grpc, keyspace::Selection, status::status_of, web::Visit},
    service::{Caller, ServiceError},
};

/// The gate's decision about a request, and what it was based on.
#[derive(Clone)]
pub(crate) enum Pass {
    User(UserPass),
    EndUser(Box<Visit>),
}

impl Pass {
    /// Decides again if the basis has changed.
    pub(crate) fn renew(&mut self) -> Result<(), ServiceError> {
        match self {
            Pass::User(pass) => pass.renew(),
            Pass::EndUser(visit) => visit.renew(),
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
        if self.users.authenticate(&self.credential)? != self.caller {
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
pub(super) struct GuardedResponse {
    body: Body,
    pass: Pass,
    is_grpc: bool,
    has_begun: bool,
}

impl GuardedResponse {
    pub(super) fn wrap(response: Response, pass: Pass) -> Response {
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
