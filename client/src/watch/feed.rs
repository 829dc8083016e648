//! The batches of a watch, over as many calls and nodes as it takes.

use std::sync::Arc;

use futures::{
    FutureExt, StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use tonic::{Response, Status};

use super::{WatchOptions, event::Batch};
use crate::{
    call::{Cluster, Probe},
    channel::{Node, Seat},
    error::{Error, Result},
    resume::Source,
    rpc::{Heading, kv, machine, open_ended},
};

/// Begins a watch. Gives its first token, and its batches, which end only after an error.
pub(super) async fn open(
    cluster: Arc<Cluster>,
    mut options: WatchOptions,
) -> Result<(String, BoxStream<'static, Result<Batch>>)> {
    let (node, call) = connect(cluster.clone(), options.clone()).await?;
    let token = call.first_token.clone();
    options.token = token.clone();
    let feed = Feed { source: Source::new(cluster, node, options.progress), options };
    let batches = stream::try_unfold((feed, call), |(mut feed, mut call)| async move {
        let batch = match feed.source.read(call.next()).await {
            Ok(batch) => batch,
            Err(error) => {
                // The old stream must not count against the caller's limits any longer.
                drop(call);
                // On the heap, so that an idle watch is small.
                let again = |cluster| connect(cluster, feed.options.clone()).boxed();
                call = feed.source.resume(error, again).await?;
                Batch { events: Vec::new(), token: call.first_token.clone(), is_resumed: true }
            }
        };
        feed.options.token.clone_from(&batch.token);
        Ok::<_, Error>(Some((batch, (feed, call))))
    });
    Ok((token, batches.boxed()))
}

struct Feed {
    source: Source,
    /// With the token of the latest batch.
    options: WatchOptions,
}

async fn connect(cluster: Arc<Cluster>, options: WatchOptions) -> Result<(Arc<Node>, Call)> {
    let time = cluster.bind(cluster.request_timeout).await?;
    let send = |node: &Node, heading: Heading| {
        let seat = node.long_calls.seat();
        let call = Call::open(seat.clone(), heading.clone(), options.clone()).boxed();
        async move { seat.unless_silent(&heading, call).await }.boxed()
    };
    let called = cluster.call_nodes(Probe::Prompt, time, send).await?;
    Ok((called.node, called.answer))
}

/// A stream from one node.
struct Call {
    batches: BoxStream<'static, Result<Batch, Status>>,
    first_token: String,
    _seat: Seat,
}

impl Call {
    /// Waits for the first response, which has no events and says that the watch has begun.
    async fn open(
        seat: Seat,
        heading: Heading,
        options: WatchOptions,
    ) -> Result<Response<Self>, Status> {
        let connection = heading.over(&seat.channel);
        let batches = if options.is_topic {
            let object_type = options.object_type.clone();
            let request = object_type.add_to(open_ended(options.into_topic_request()));
            let responses =
                object_type.confirm(machine(connection).watch(request).await?)?.into_inner();
            responses.map_ok(Batch::of_topics).boxed()
        } else {
            let request = open_ended(options.into_key_request());
            let responses = kv(connection).watch(request).await?.into_inner();
            responses.map(|response| response.and_then(Batch::of_keys)).boxed()
        };
        let mut call = Self { batches, first_token: String::new(), _seat: seat };
        call.first_token = call.next().await?.token;
        Ok(Response::new(call))
    }

    async fn next(&mut self) -> Result<Batch, Status> {
        self.batches.try_next().await?.ok_or_else(|| Status::unavailable("the stream has ended"))
    }
}
