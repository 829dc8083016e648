//! Live queries. All pending work lives in a stream that the [`Subscription`] owns, so a cancelled call
//! loses nothing.

use std::{fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{
    FutureExt, StreamExt,
    stream::{self, BoxStream},
};
use raft_kv_proto::v1::{LiveQuery, SubscribeRequest, SubscribeResponse, live_client::LiveClient};
use tonic::{Response, Status, Streaming};

use super::Objects;
use crate::{
    Error, Result,
    call::{Cluster, Probe},
    channel::{Node, Seat},
    resume::Source,
    rpc::{Heading, open_ended},
};

/// A node sends an empty response after this much silence.
const HEARTBEAT: Duration = Duration::from_secs(5);

impl Objects {
    /// Subscribes to a method that only reads, with a JSON object of arguments.
    ///
    /// # Errors
    /// If no node accepts the subscription within the request timeout. The errors of the method, its name
    /// and its arguments come from [`Subscription::next`].
    pub async fn subscribe(
        &self,
        key: &str,
        method: &str,
        arguments: &str,
    ) -> Result<Subscription> {
        self.open([key, method, arguments], false).await
    }

    /// The same, but it outlasts its keyspace: it gives one [`Error::NotFound`], and goes on with the next
    /// keyspace of that name, such as a restored one.
    ///
    /// # Errors
    /// Those of [`Self::subscribe`].
    pub async fn subscribe_following_restores(
        &self,
        key: &str,
        method: &str,
        arguments: &str,
    ) -> Result<Subscription> {
        self.open([key, method, arguments], true).await
    }

    async fn open(
        &self,
        [key, method, arguments]: [&str; 3],
        follows_restores: bool,
    ) -> Result<Subscription> {
        self.object_type.check()?;
        let mut query = LiveQuery::default();
        (query.key, query.arguments) = (key.to_owned(), arguments.to_owned());
        query.method = match &self.object_type.0 {
            Some(name) => format!("{name}.{method}"),
            None => method.to_owned(),
        };
        let (node, call) = connect(self.client.cluster.clone(), query.clone()).await?;
        let source = Source::new(self.client.cluster.clone(), node, HEARTBEAT);
        let responses = stream::try_unfold(
            Feed { source, query, follows_restores, call: Some(call) },
            Feed::advance,
        );
        Ok(Subscription { responses: responses.boxed(), end: None })
    }
}

/// The results of a live query. Dropping it ends the query.
///
/// If its node fails or falls silent, it resumes on another one. It keeps trying while the cluster is down.
#[must_use = "a subscription ends when it is dropped"]
pub struct Subscription {
    /// The outer error is final.
    responses: BoxStream<'static, Result<Result<Bytes>>>,
    end: Option<Error>,
}

impl Subscription {
    /// The present result as JSON, and from then on the next one that differs. Results never go back, and
    /// some may be skipped. It is cancel-safe.
    ///
    /// # Errors
    /// After an error of the query, the next call waits for another outcome. An error that
    /// [ends](Self::is_ended) the subscription is repeated.
    pub async fn next(&mut self) -> Result<Bytes> {
        if let Some(error) = &self.end {
            return Err(error.clone());
        }
        let response = self.responses.next().await.expect("a feed ends only after an error");
        response.inspect_err(|error| self.end = Some(error.clone()))?
    }

    /// Whether an error was final, as when access was revoked or the keyspace was deleted.
    pub fn is_ended(&self) -> bool {
        self.end.is_some()
    }
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").field("end", &self.end).finish_non_exhaustive()
    }
}

struct Feed {
    source: Source,
    /// With the tag of the latest result.
    query: LiveQuery,
    follows_restores: bool,
    /// None after the deletion of the keyspace.
    call: Option<Call>,
}

impl Feed {
    async fn advance(self) -> Result<Option<(Result<Bytes>, Self)>> {
        let Feed { mut source, mut query, follows_restores, call } = self;
        let mut call = match call {
            Some(call) => call,
            None => {
                source.await_keyspace(|cluster| connect(cluster, query.clone()).boxed()).await?
            }
        };
        loop {
            match source.read(call.next()).await {
                Ok(response) if response.tag.is_empty() && response.error.is_none() => {}
                Ok(response) => {
                    query.seen.clone_from(&response.tag);
                    let outcome = response
                        .error
                        .map_or(Ok(response.result.into()), |error| Err(error.into()));
                    return Ok(Some((
                        outcome,
                        Feed { source, query, follows_restores, call: Some(call) },
                    )));
                }
                Err(error) => {
                    // The old stream must not count against the caller's limits any longer.
                    drop(call);
                    let again = |cluster| connect(cluster, query.clone()).boxed();
                    call = match source.resume(error, again).await {
                        Err(deleted @ Error::NotFound { .. }) if follows_restores => {
                            query.seen.clear();
                            return Ok(Some((
                                Err(deleted),
                                Feed { source, query, follows_restores, call: None },
                            )));
                        }
                        resumed => resumed?,
                    };
                }
            }
        }
    }
}

async fn connect(cluster: Arc<Cluster>, query: LiveQuery) -> Result<(Arc<Node>, Call)> {
    let time = cluster.bind(cluster.request_timeout).await?;
    let send = |node: &Node, heading: Heading| {
        let seat = node.long_calls.seat();
        let call = Call::open(seat.clone(), heading.clone(), query.clone()).boxed();
        async move { seat.unless_silent(&heading, call).await }.boxed()
    };
    let called = cluster.call_nodes(Probe::Prompt, time, send).await?;
    Ok((called.node, called.answer))
}

/// A stream from one node.
struct Call {
    responses: Streaming<SubscribeResponse>,
    _seat: Seat,
}

impl Call {
    /// Waits for the first response, which is empty.
    async fn open(
        seat: Seat,
        heading: Heading,
        query: LiveQuery,
    ) -> Result<Response<Self>, Status> {
        let mut request = SubscribeRequest::default();
        request.queries.push(query);
        let mut live = LiveClient::new(heading.over(&seat.channel));
        let responses = live.subscribe(open_ended(request)).await?.into_inner();
        let mut call = Self { responses, _seat: seat };
        call.next().await?;
        Ok(Response::new(call))
    }

    async fn next(&mut self) -> Result<SubscribeResponse, Status> {
        self.responses.message().await?.ok_or_else(|| Status::unavailable("the stream has ended"))
    }
}
