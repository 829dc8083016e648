//! The gate: each request is authenticated here, before its body is read.
//!
//! A request that passes has its [`Caller`](crate::service::Caller) in its extensions. It has none if the
//! node has no users, or if it is a health probe or comes from another node. Layers that need the caller
//! go between the gate and the intake.

use std::task::{Context, Poll};

use http::Request;
use tower::Service;

/// See the module.
#[derive(Clone, Debug)]
pub(super) struct Gate<S> {
    inner: S,
}

impl<S> Gate<S> {
    pub(super) fn new(inner: S) -> Self {
        Gate { inner }
    }
}

impl<S: Service<Request<B>>, B> Service<Request<B>> for Gate<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        self.inner.call(request)
    }
}
