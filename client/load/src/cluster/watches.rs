//! Watches on RaftKV or etcd: one gRPC stream each, never resumed, on connections without puts.

use bytes::Bytes;
use futures::{StreamExt, future::try_join_all, stream::BoxStream};
use raft_kv_client::{Endpoint, duration};
use raft_kv_tls::Connector;
use tokio::time::timeout;

use super::{
    channels,
    etcd::Etcd,
    unary::{Heading, Unary},
};
use crate::{
    args::{Args, Target},
    watchers::Stamp,
};

/// Fewer than the streams that any node allows on a connection.
const WATCHES_PER_CONNECTION: usize = 100;

/// The stamps in each response of a watch, or why it ended.
pub type Watch = BoxStream<'static, Result<Vec<Stamp>, String>>;

/// A watch did not begin.
#[derive(Debug, thiserror::Error)]
#[error("--watchers: cannot watch at {endpoint}: {reason}")]
pub struct CannotWatch {
    endpoint: String,
    reason: String,
}

/// Begins the watches of `--watchers`, spread over the endpoints.
///
/// # Errors
/// If one is refused, or is not confirmed within the timeout of a call.
pub async fn open_watches(args: &Args, endpoints: &[Endpoint]) -> Result<Vec<Watch>, CannotWatch> {
    let count = args.watching.watchers;
    let prefixes: Vec<_> =
        (0..count).map(|number| args.watching.prefix(number, args.keys)).collect();
    let share = count.div_ceil(endpoints.len()).clamp(1, WATCHES_PER_CONNECTION);
    let late = |_| Err(format!("no answer within {}", duration::format(args.timeout)));
    let mut watches = Vec::new();
    for (prefixes, endpoint) in prefixes.chunks(share).zip(endpoints.iter().cycle()) {
        let opened = timeout(args.timeout, open_at(endpoint, prefixes, args)).await;
        let failed = |reason| CannotWatch { endpoint: endpoint.to_string(), reason };
        watches.extend(opened.unwrap_or_else(late).map_err(failed)?);
    }
    Ok(watches)
}

async fn open_at(
    endpoint: &Endpoint,
    prefixes: &[Bytes],
    args: &Args,
) -> Result<Vec<Watch>, String> {
    let prefixes = prefixes.iter().cloned();
    let mut watches = if args.target == Target::Etcd {
        let etcd = Etcd::connect(endpoint, args).await.map_err(|error| error.to_string())?;
        try_join_all(prefixes.map(|prefix| etcd.watch(prefix))).await?
    } else {
        let connector = Connector::new(args.credentials.tls(), args.timeout);
        let channel = channels::connect(endpoint, &connector).await?;
        let node = Unary::new(channel, args.timeout, Heading::new(args));
        try_join_all(prefixes.map(|prefix| node.watch(prefix))).await?
    };
    // Both systems confirm a watch with a response without events.
    for watch in &mut watches {
        next_response(watch).await?;
    }
    Ok(watches)
}

/// The stamps in the next response.
///
/// # Errors
/// If the watch has ended.
pub async fn next_response(watch: &mut Watch) -> Result<Vec<Stamp>, String> {
    watch.next().await.unwrap_or_else(|| Err("the server closed the stream".to_owned()))
}
