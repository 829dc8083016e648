//! Watches for the front's own use. They have the rights and the bounds of their caller's.

use std::{any::Any, time::Duration, vec};

use bytes::Bytes;
use futures::{FutureExt, future::RemoteHandle, stream};
use prost::Message;
use raft_kv_plugin_etcd::protocol::Event;
use tokio::{sync::mpsc, time::sleep};
use tonic::{Code, Status};

use crate::{
    Part, Sink,
    api::{self, WatchResponse, watch_request::RequestUnion},
    error,
    store::Store,
    watch,
};

const RETRY_PAUSE: Duration = Duration::from_millis(250);

pub(super) struct Following {
    events: vec::IntoIter<Event>,
    responses: mpsc::Receiver<WatchResponse>,
    /// Dropping it ends the watch.
    serving: RemoteHandle<Result<(), Status>>,
}

impl Following {
    /// Watches a range for the changes after a revision.
    pub fn new(store: &Store, key: Bytes, range_end: Bytes, revision: i64) -> Self {
        let start_revision = revision + 1;
        let create =
            api::WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
        let request =
            api::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let requests = stream::iter([Ok(Bytes::from(request.encode_to_vec()))]);
        let ((sender, responses), store) = (mpsc::channel(1), store.clone());
        let (task, serving) =
            async move { watch::serve(store, requests, &mut Relay(sender)).await }.remote_handle();
        tokio::spawn(task);
        Following { events: vec::IntoIter::default(), responses, serving }
    }

    /// None ends the watch, after a compaction or an outage: the caller has to read the keys again.
    pub async fn next(&mut self) -> Result<Option<Event>, Status> {
        loop {
            if let Some(event) = self.events.next() {
                return Ok(Some(event));
            }
            let Some(response) = self.responses.recv().await else {
                if let Err(status) = (&mut self.serving).await {
                    pause_after(status).await?;
                }
                return Ok(None);
            };
            match response.cancel_reason {
                _ if !response.canceled => self.events = response.events.into_iter(),
                _ if response.compact_revision > 0 => return Ok(None),
                // Only a refusal of the caller has this form.
                reason if reason.starts_with("rpc error") => return Err(error::permission_denied()),
                reason => return Err(Status::resource_exhausted(reason)),
            }
        }
    }
}

/// Hands responses over without encoding them, so that all observers share a value.
struct Relay(mpsc::Sender<WatchResponse>);

impl Sink for Relay {
    async fn send_part(
        &mut self,
        fields: impl Message + 'static,
        _: Part,
        guard: impl Send + 'static,
    ) -> Result<(), Status> {
        drop(guard);
        let response = (Box::new(fields) as Box<dyn Any + Send>).downcast();
        let response: Box<WatchResponse> = response.expect("a watch sends nothing else");
        self.0.send(*response).await.map_err(|_| error::stopping())
    }
}

/// Repeats an idempotent request through outages and beyond the rate quota, so that a contender keeps its place.
pub(super) async fn patiently<T, F>(read: impl Fn() -> F) -> Result<T, Status>
where
    F: Future<Output = Result<T, Status>>,
{
    loop {
        match Box::pin(read()).await {
            Err(status) => pause_after(status).await?,
            read => return read,
        }
    }
}

/// Fails unless the error is temporary.
async fn pause_after(status: Status) -> Result<(), Status> {
    if !matches!(status.code(), Code::Unavailable | Code::ResourceExhausted) {
        return Err(status);
    }
    sleep(RETRY_PAUSE).await;
    Ok(())
}
