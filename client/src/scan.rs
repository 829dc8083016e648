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
    pub fn stream(self) -> ScanStream {
        let pages = Pages {
            remaining: self.limit,
            request: message!(ScanRequest {
                prefix: self.prefix,
                limit: 0,
                cursor: self.after,
                consistency: consistency(self.stale).into(),
            }),
            cluster: self.cluster,
            state: State::Closed,
        };
        let pairs = stream::try_unfold(pages, |mut pages| async move {
            let page = pages.next().await?;
            Ok::<_, Error>(page.map(|page| (stream::iter(page.into_iter().map(Ok)), pages)))
        });
        ScanStream(pairs.try_flatten().boxed())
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
struct Pages {
    cluster: Arc<Cluster>,
    /// The next call; its cursor is where the last one ended.
    request: ScanRequest,
    /// Pairs that may still be given; `None` if there is no limit.
    remaining: Option<u64>,
    state: State,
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
    /// The cursor of the page read last; empty before the first.
    cursor: Bytes,
}

impl Pages {
    /// The next page; `None` after the last.
    async fn next(&mut self) -> Result<Option<Vec<KeyValue>>> {
        loop {
            if self.remaining == Some(0) {
                self.state = State::Finished;
            }
            match &mut self.state {
                State::Finished => return Ok(None),
                State::Closed => self.state = State::Open(Box::new(self.open().await?)),
                State::Open(call) => match call.next(&self.cluster).await? {
                    Some(pairs) => return Ok(Some(self.within_limit(pairs))),
                    None => self.state = next_call(&mut self.request, &call.cursor)?,
                },
            }
        }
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
        Ok(Call { endpoint: node.endpoint.clone(), pages, cursor: Bytes::new() })
    }

    /// Truncates a page to the remaining limit.
    fn within_limit(&mut self, mut pairs: Vec<v1::KeyValue>) -> Vec<KeyValue> {
        if let Some(remaining) = &mut self.remaining {
            pairs.truncate(usize::try_from(*remaining).unwrap_or(usize::MAX));
            *remaining -= pairs.len() as u64;
        }
        pairs.into_iter().map(KeyValue::from).collect()
    }
}

impl Call {
    /// The pairs of the next page; `None` at the end of the call.
    async fn next(&mut self, cluster: &Cluster) -> Result<Option<Vec<v1::KeyValue>>> {
        let wait = cluster.request_timeout;
        let page = match timeout(wait, self.pages.message()).await {
            // The node ends a scan that is read slowly; the next call continues it.
            Ok(Err(status)) if status.code() == Code::Aborted && !self.cursor.is_empty() => None,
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
        Ok(page.map(|page| {
            self.cursor = page.cursor;
            page.pairs
        }))
    }
}

/// The state after a call that ended at `cursor`. An empty cursor ends the scan.
fn next_call(request: &mut ScanRequest, cursor: &Bytes) -> Result<State> {
    if cursor.is_empty() {
        return Ok(State::Finished);
    }
    if *cursor == request.cursor {
        let message = "a scan that does not go on".to_owned();
        return Err(Error::BadResponse { message });
    }
    request.cursor = cursor.clone();
    Ok(State::Closed)
}
