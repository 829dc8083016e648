//! Admin calls whose attempts share an idempotency key, so that they take effect once.

use std::time::Duration;

use tonic::{Request, Response, Status};

use super::Admin;
use crate::{error::Result, rpc::Connection};

/// Attempts end well before the cluster forgets the first one, which it does after 30 minutes.
pub(super) const RETRIED_WITHIN: Duration = Duration::from_secs(25 * 60);

impl Admin {
    /// Makes a call that changes something, within the request timeout.
    pub(super) async fn once<Q, A, S, F>(&self, request: Q, send: S) -> Result<A>
    where
        Q: Clone,
        S: Fn(Connection, Request<Q>) -> F,
        F: Future<Output = Result<Response<A>, Status>>,
    {
        self.once_within(self.cluster.request_timeout, request, send).await
    }

    pub(super) async fn once_within<Q, A, S, F>(
        &self,
        time: Duration,
        request: Q,
        send: S,
    ) -> Result<A>
    where
        Q: Clone,
        S: Fn(Connection, Request<Q>) -> F,
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let key = crate::identity::unique();
        let keyed = move |channel, message| {
            let mut request = Request::new(message);
            request.metadata_mut().insert("idempotency-key", key.into());
            send(channel, request)
        };
        Ok(self.cluster.call_within(time.min(RETRIED_WITHIN), request, keyed).await?.answer)
    }
}
