//! One client's live queries. Each remembers only the tag of the outcome that it gave last.

use std::sync::Arc;

use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use raft_kv_proto::v1::LiveQuery;
use raft_lite::Permit;

use super::{
    LiveFront, LiveOutcome,
    allowance::Allowance,
    evaluation::{Evaluation, Subject, Subscriber, is_unavailable},
    reserve,
};
use crate::{CallOptions, EndUser, ServiceError, Visitor};

/// The memory of a subscribed query besides its texts, roughly.
const OVERHEAD_BYTES: usize = 512;

/// A new outcome of a query. Holding it holds memory of the keyspace.
#[non_exhaustive]
pub struct LiveUpdate {
    /// The query's id.
    pub id: Arc<str>,
    pub outcome: Arc<LiveOutcome>,
}

/// Live queries, which end when this is dropped.
pub struct Subscription {
    waiting: FuturesUnordered<BoxFuture<'static, Result<Query, ServiceError>>>,
    /// The query that gave the last update.
    current: Option<Query>,
    /// Follows the update that says which query this node cannot serve.
    end: Option<ServiceError>,
    _room: Permit,
}

struct Query {
    id: Arc<str>,
    seen: String,
    subscriber: Subscriber,
    /// The end user, as long as the evaluation is shared with others.
    withheld: Option<Arc<EndUser>>,
    allowance: Option<Arc<Allowance>>,
    _room: Option<Permit>,
}

impl Subscription {
    pub(super) fn new(
        front: &Arc<LiveFront>,
        queries: Vec<LiveQuery>,
        user: Option<Arc<EndUser>>,
        options: CallOptions,
    ) -> Result<Self, ServiceError> {
        let bytes = queries.iter().map(|query| query.id.len() + query.seen.len() + OVERHEAD_BYTES);
        let _room = reserve(&front.query_room, options, bytes.sum())?;
        let (waiting, CallOptions { keyspace, caller, .. }) = (FuturesUnordered::new(), options);
        let allowance = user.as_ref().map(|user| front.allowances.of(keyspace, user));
        for LiveQuery { id, key, method, arguments, seen, .. } in queries {
            let visitor = user.is_some().then_some(Visitor::Shared);
            let subject = Subject { keyspace, caller, visitor, key, method, arguments };
            let (allowance, bytes) = (allowance.clone(), subject.bytes() + seen.len());
            let _room = allowance.as_ref().map(|own| own.reserve(bytes)).transpose()?;
            let subscriber = Evaluation::join(front, subject, allowance.as_ref())?;
            let query =
                Query { id: id.into(), seen, subscriber, withheld: user.clone(), allowance, _room };
            waiting.push(query.changed().boxed());
        }
        Ok(Subscription { waiting, current: None, end: None, _room })
    }

    /// Waits for a query whose outcome has changed. Queries take turns. It is cancel-safe.
    ///
    /// # Errors
    /// If the keyspace is gone, or this node cannot serve a query. The subscription is then over.
    pub async fn next(&mut self) -> Result<LiveUpdate, ServiceError> {
        self.end.take().map_or(Ok(()), Err)?;
        loop {
            self.waiting.extend(self.current.take().map(|query| query.changed().boxed()));
            let query = self.waiting.next().await.unwrap_or_else(|| Err(broken()))?;
            self.current = Some(query);
            if let Some(update) = self.take()? {
                return Ok(update);
            }
        }
    }

    /// Replaces the last update, which the caller has dropped unsent. If there is none yet,
    /// [`next`](Self::next) gives it later.
    ///
    /// # Errors
    /// As [`next`](Self::next).
    pub fn again(&mut self) -> Result<Option<LiveUpdate>, ServiceError> {
        if let Some(query) = &mut self.current {
            query.seen.clear();
        }
        self.take()
    }

    fn take(&mut self) -> Result<Option<LiveUpdate>, ServiceError> {
        let update = self.current.as_mut().map_or(Ok(None), Query::take)?;
        let error = update.as_ref().and_then(|update| update.outcome.result.as_ref().err());
        self.end = error.filter(|error| is_unavailable(error)).cloned();
        Ok(update)
    }
}

impl Query {
    async fn changed(self) -> Result<Self, ServiceError> {
        let Evaluation { served, latest, .. } = &*self.subscriber.evaluation;
        let (mut served, mut latest) = (served.clone(), latest.clone());
        served.wait_for(|served| *served >= self.subscriber.number).await.map_err(|_| broken())?;
        let is_new = |outcome: &Arc<LiveOutcome>| outcome.tag != self.seen;
        latest
            .wait_for(|latest| latest.as_ref().is_some_and(is_new))
            .await
            .map_err(|_| broken())?;
        Ok(self)
    }

    /// The latest outcome, if it is new. One that asks for the end user moves the query to an evaluation of its own.
    fn take(&mut self) -> Result<Option<LiveUpdate>, ServiceError> {
        let latest = self.subscriber.evaluation.latest.borrow().clone();
        let Some(outcome) = latest.filter(|latest| latest.tag != self.seen) else {
            return Ok(None);
        };
        if let Err(error) = &outcome.result {
            if matches!(error, ServiceError::NoKeyspace { .. }) {
                return Err(error.clone());
            }
            if may_need_user(error)
                && let Some(user) = self.withheld.take()
            {
                let shared = Subject::clone(&self.subscriber.evaluation.subject);
                let own = Subject { visitor: Some(Visitor::User(user)), ..shared };
                self.subscriber = Evaluation::join(
                    &self.subscriber.evaluation.front,
                    own,
                    self.allowance.as_ref(),
                )?;
                return Ok(None);
            }
        }
        self.seen.clone_from(&outcome.tag);
        Ok(Some(LiveUpdate { id: Arc::clone(&self.id), outcome }))
    }
}

/// A method can also crash on the stand-in for a withheld user.
fn may_need_user(error: &ServiceError) -> bool {
    matches!(error, ServiceError::Plugin { .. })
        && error.object_error().is_none_or(|refusal| refusal.name == "personal")
}

fn broken() -> ServiceError {
    ServiceError::Internal("a live query has stopped".to_owned())
}
