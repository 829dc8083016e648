//! Reading ranges of keys, page by page.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use raft_kv_proto::{
    message,
    v1::{self, ScanRequest, ScanResponse},
};
use tokio::time::timeout;
use tonic::{Code, Streaming};

use crate::{
    call::Cluster,
    endpoint::Endpoint,
    error::{Error, Result},
    failure::is_keyspace_missing,
    operation::consistency,
    rpc::{kv, open_ended},
    value::{IntoBytes, KeyValue},
};

/// A builder for a scan of the pairs whose key starts with a prefix, in byte order of their keys.
/// [`Scan::collect`] or [`Scan::stream`] runs it.
#[derive(Clone, Debug)]
#[must_use = "a scan does nothing until it is collected or streamed"]
pub struct Scan {
    cluster: Arc<Cluster>,
    prefix: Bytes,
    limit: Option<u64>,
    after: Bytes,
    stale: bool,
}

impl Scan {
    pub(crate) fn new(cluster: Arc<Cluster>, prefix: Bytes) -> Self {
        Self { cluster, prefix, limit: None, after: Bytes::new(), stale: false }
    }

    /// Gives at most `pairs` pairs.
    pub fn limit(mut self, pairs: u64) -> Self {
        self.limit = Some(pairs);
        self
    }

    /// Begins after this key: the last key of an earlier scan, to continue it.
    pub fn after(mut self, key: impl IntoBytes) -> Self {
        self.after = key.into_bytes();
        self
    }

    /// Allows a stale read.
    pub fn stale(mut self) -> Self {
        self.stale = true;
        self
    }

    /// All pairs at once.
    pub async fn collect(self) -> Result<Vec<KeyValue>> {
        self.stream().try_collect().await
    }

    /// Streams the pairs. The request timeout applies to each page, not to the whole scan. An error
    /// ends the stream; resume with a new scan [`after`](Scan::after) the last key.
    ///
    /// A stream that loses its snapshots, because it is not read for 30 s or a node fails, ends with
    /// [`Error::Conflict`] if the rest may have a part of a later transaction.
    pub fn stream(self) -> ScanStream {
        let pairs = stream::try_unfold(self.pages(false), |mut pages| async move {
            let pairs = |page: Vec<v1::KeyValue>| page.into_iter().map(|pair| Ok(pair.into()));
            Ok::<_, Error>(pages.next().await?.map(|page| (stream::iter(pairs(page)), pages)))
        });
        ScanStream(pairs.try_flatten().boxed())
    }

    /// The pages of an export: all shards at one moment, and pairs with their deadlines.
    #[doc(hidden)]
    pub fn at_one_moment(self) -> ScanPages {
        self.pages(true)
    }

    fn pages(self, one_moment: bool) -> ScanPages {
        ScanPages {
            remaining: self.limit,
            request: message!(ScanRequest {
                prefix: self.prefix,
                limit: 0,
                cursor: self.after,
                consistency: consistency(self.stale).into(),
                one_moment,
            }),
            cluster: self.cluster,
            state: State::Closed,
            resume_token: None,
        }
    }
}

/// The pairs of a scan, as they arrive.
#[must_use = "a stream does nothing unless polled"]
pub struct ScanStream(stream::BoxStream<'static, Result<KeyValue>>);

impl ScanStream {
    /// The next pair; `None` after the last.
    pub async fn next(&mut self) -> Option<Result<KeyValue>> {
        self.0.next().await
    }
}

impl Stream for ScanStream {
    type Item = Result<KeyValue>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context)
    }
}

/// The pages of a scan, which the server may spread over several calls.
#[doc(hidden)]
pub struct ScanPages {
    cluster: Arc<Cluster>,
    /// The next call; its cursor is that of the last page.
    request: ScanRequest,
    /// Pairs that may still be given; `None` if there is no limit.
    remaining: Option<u64>,
    state: State,
    resume_token: Option<String>,
}

enum State {
    /// A call is to be made.
    Closed,
    /// Pages are coming in.
    Open(Box<Call>),
    Finished,
}

/// A call under way.
struct Call {
    endpoint: Endpoint,
    pages: Streaming<ScanResponse>,
    /// The cursor that it began with.
    start: Bytes,
    has_answered: bool,
}

impl ScanPages {
    /// The next page; `None` after the last. After an error, another call continues the scan.
    pub async fn next(&mut self) -> Result<Option<Vec<v1::KeyValue>>> {
        loop {
            if self.remaining == Some(0) {
                self.state = State::Finished;
            }
            let call = match &mut self.state {
                State::Finished => return Ok(None),
                State::Open(call) => call,
                State::Closed => {
                    self.state = State::Open(Box::new(self.open().await?));
                    continue;
                }
            };
            let is_over = call.has_answered && self.request.cursor.is_empty();
            match call.next(&self.cluster).await {
                Ok(Some(page)) => return self.take(page).map(Some),
                // The last page has no cursor to continue from.
                Ok(None) | Err(_) if is_over => self.state = State::Finished,
                Ok(None) if !call.has_answered => self.state = State::Finished,
                Ok(None) if call.start == self.request.cursor => {
                    let message = "a scan that does not go on".to_owned();
                    return Err(Error::BadResponse { message });
                }
                Ok(None) => self.state = State::Closed,
                Err(error) => {
                    self.state = State::Closed;
                    return Err(error);
                }
            }
        }
    }

    /// The token for the events after a scan of one moment, from its first page on.
    pub fn resume_token(&self) -> Option<&str> {
        self.resume_token.as_deref()
    }

    /// Opens a call for the rest of the scan.
    async fn open(&mut self) -> Result<Call> {
        self.request.limit = self.remaining.unwrap_or(0);
        let scan = |channel, request: ScanRequest| async move {
            kv(channel).scan(open_ended(request)).await
        };
        let request = self.request.clone();
        let time = self.cluster.bind(self.cluster.request_timeout).await?;
        let called = self.cluster.call_within(time, request, scan).await?;
        let (node, pages) = (called.node, called.answer);
        let start = self.request.cursor.clone();
        Ok(Call { endpoint: node.endpoint.clone(), pages, start, has_answered: false })
    }

    /// Notes where a page ends, and truncates it to the remaining limit.
    fn take(&mut self, page: ScanResponse) -> Result<Vec<v1::KeyValue>> {
        let ScanResponse { mut pairs, cursor, state, resume_token, .. } = page;
        if !resume_token.is_empty() {
            self.resume_token = Some(resume_token);
        }
        if !state.is_empty() {
            self.request.state = state;
        } else if self.request.one_moment && self.request.state.is_empty() {
            let message = "the node runs 0.3.0, which cannot scan at one moment: upgrade all nodes, \
                           or use the client of 0.3.0";
            return Err(Error::Conflict { message: message.to_owned() });
        }
        self.request.cursor = cursor;
        if let Some(remaining) = &mut self.remaining {
            pairs.truncate(usize::try_from(*remaining).unwrap_or(usize::MAX));
            *remaining -= pairs.len() as u64;
        }
        Ok(pairs)
    }
}

impl Call {
    /// The next page; `None` at the end of the call.
    async fn next(&mut self, cluster: &Cluster) -> Result<Option<ScanResponse>> {
        let wait = cluster.request_timeout;
        let page = match timeout(wait, self.pages.message()).await {
            // The node ends a scan that is read slowly; the next call continues it.
            Ok(Err(status)) if status.code() == Code::Aborted && self.has_answered => None,
            Ok(Ok(page)) => page,
            Ok(Err(status)) => {
                if is_keyspace_missing(&status) {
                    cluster.keyspace.note_missing();
                }
                return Err(Error::from_call(status, &self.endpoint));
            }
            Err(_) => {
                return Err(Error::Timeout { endpoint: self.endpoint.to_string(), after: wait });
            }
        };
        self.has_answered |= page.is_some();
        Ok(page)
    }
}
