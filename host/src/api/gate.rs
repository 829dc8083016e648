//! The gate: each request is authenticated here, before its body is read, and checked against the role
//! that its path needs ([`needs`]). The service then checks its keys.
//!
//! A request that passes has its [`Caller`] in its extensions. It has none if the node has no users, or
//! if it is a health probe or comes from another node. Layers that need the caller go between the gate
//! and the intake.
//!
//! A request can outlast its credentials, so its bodies check them again after each reload ([`pass`]).

mod counters;
mod needs;
mod pass;
mod reload;
mod users;

use std::{
    path::PathBuf,
    sync::Arc,
    task::{Context, Poll},
};

use axum::{
    BoxError,
    body::{Body, HttpBody},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use futures::future::{BoxFuture, Either};
use http::Request;
use tower::Service;

use super::{
    audit::{self, AuditLog},
    grpc::{PIPELINE, status_of},
    http::{ApiError, is_grpc},
    limits::refuse_with,
    places::Claim,
};
use crate::service::{Caller, ServiceError};
use needs::Need;
use pass::{GuardedRequest, GuardedResponse, Pass};
use users::{Credential, Users};

/// A node's users and its audit log. The default has no users, and lets every request in.
#[derive(Clone, Debug, Default)]
pub struct Auth {
    /// The file of users.
    pub file: Option<PathBuf>,
    /// A file that gets the audit log, besides the node's log.
    pub audit_file: Option<PathBuf>,
    users: Option<Arc<Users>>,
    audit: Arc<AuditLog>,
}

impl Auth {
    /// Names the files. The node opens them when it starts.
    pub fn new(file: Option<PathBuf>, audit_file: Option<PathBuf>) -> Self {
        Auth { file, audit_file, ..Auth::default() }
    }

    /// Opens the files, and follows the changes of the users until the last clone is dropped.
    pub(crate) fn open(&mut self) -> Result<(), String> {
        counters::register();
        let users = self.file.as_deref().map(reload::follow).transpose();
        self.users = users.map_err(|error| format!("--auth-file: {error}"))?;
        let audit = AuditLog::open(self.audit_file.as_deref(), self.users.is_some());
        self.audit = Arc::new(audit.map_err(|error| format!("--audit-file: {error}"))?);
        Ok(())
    }

    pub(super) fn audit(&self) -> Arc<AuditLog> {
        Arc::clone(&self.audit)
    }
}

/// See the module.
#[derive(Clone, Debug)]
pub(super) struct Gate<S> {
    inner: S,
    users: Option<Arc<Users>>,
}

impl<S> Gate<S> {
    pub(super) fn new(inner: S, auth: &Auth) -> Self {
        assert_eq!(auth.file.is_some(), auth.users.is_some(), "the file of users is open");
        Gate { inner, users: auth.users.clone() }
    }
}

impl<S, B> Service<Request<B>> for Gate<S>
where
    S: Service<Request<GuardedRequest<B>>, Response = Response>,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    type Response = Response;
    type Error = S::Error;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response, S::Error>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        let checked = self.users.as_ref().map_or(Ok(None), |users| admit(users, &mut request));
        let pass = match checked {
            Ok(pass) => pass,
            Err(error) => {
                counters::count_refusal(&error);
                audit::note_refusal(request.extensions());
                let refusal = match is_grpc(request.headers()) {
                    true => status_of(error).into_http(),
                    false => ApiError::from(error).into_response(),
                };
                return Either::Right(Box::pin(refuse_with(request.map(Body::new), refusal)));
            }
        };
        if let Some(claim) = request.extensions().get::<Claim>()
            && !matches!(
                needs::of(request.method(), request.uri().path()),
                Need::Nothing | Need::Node
            )
        {
            claim.confirm_client();
        }
        // A pipeline ends with its requests, once those under way are answered.
        let for_response = pass.as_ref().filter(|_| request.uri().path() != PIPELINE).cloned();
        let answer = self.inner.call(request.map(|body| GuardedRequest::new(body, pass)));
        let Some(pass) = for_response else { return Either::Left(answer) };
        Either::Right(Box::pin(async move { Ok(GuardedResponse::wrap(answer.await?, pass)) }))
    }
}

/// Checks a request and attaches its caller. There is no pass for a path that needs no user.
fn admit<B>(users: &Arc<Users>, request: &mut Request<B>) -> Result<Option<Pass>, ServiceError> {
    let role = match needs::of(request.method(), request.uri().path()) {
        Need::Nothing | Need::Node => return Ok(None),
        Need::User => None,
        Need::Role(role) => Some(role),
    };
    let credential = Credential::of(request.headers(), request.extensions())?;
    // Read first, so that a reload during the checks is noticed later.
    let generation = users.generation();
    let caller: Caller = users.authenticate(&credential)?;
    audit::identify(request.extensions(), caller);
    role.map_or(Ok(()), |role| caller.check_role(role))?;
    request.extensions_mut().insert(caller);
    Ok(Some(Pass { users: Arc::clone(users), credential, caller, role, generation }))
}
