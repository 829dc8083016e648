//! HTTP/2 connections to the nodes of RaftKV or etcd.

use futures::future::join_all;
use raft_kv_client::Endpoint;
use raft_kv_tls::Connector;
use tonic::transport::{Channel, Endpoint as Transport};

use super::root;
use crate::args::Args;

/// Flow-control windows, large enough for many calls in flight.
const STREAM_WINDOW_BYTES: u32 = 8 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 64 << 20;

/// No endpoint answers.
#[derive(Debug, thiserror::Error)]
#[error("no node answers at {endpoints}: is it running? ({reason})")]
pub struct Unreachable {
    endpoints: String,
    reason: String,
}

impl Unreachable {
    pub(super) fn new(endpoints: &[Endpoint], reason: String) -> Self {
        let endpoints: Vec<String> = endpoints.iter().map(Endpoint::to_string).collect();
        Self { endpoints: endpoints.join(", "), reason }
    }
}

/// Connections to the nodes that answer.
pub(super) struct Channels {
    /// `--connections` per endpoint, in round-robin order; never more than there are callers.
    pub channels: Vec<Channel>,
    pub answering: Vec<Endpoint>,
    /// The endpoints that do not answer, and why.
    pub unreachable: Vec<(Endpoint, String)>,
}

impl Channels {
    /// Connects to all endpoints.
    ///
    /// # Errors
    /// If none answers within the timeout of a call.
    pub async fn connect(args: &Args) -> Result<Self, Unreachable> {
        let connector = Connector::new(args.credentials.tls(), args.timeout);
        let first = args.endpoints.iter().map(|endpoint| connect(endpoint, &connector));
        let mut channels = Vec::new();
        let mut answering = Vec::new();
        let mut unreachable = Vec::new();
        for (endpoint, result) in args.endpoints.iter().zip(join_all(first).await) {
            match result {
                Ok(channel) => {
                    channels.push(channel);
                    answering.push(endpoint.clone());
                }
                Err(reason) => unreachable.push((endpoint.clone(), reason)),
            }
        }
        if answering.is_empty() {
            let reason = unreachable.into_iter().next().map(|(_, reason)| reason);
            return Err(Unreachable::new(&args.endpoints, reason.unwrap_or_default()));
        }
        let wanted = args.concurrency.min(answering.len() * args.connections);
        channels.truncate(wanted);
        for place in channels.len()..wanted {
            let endpoint = &answering[place % answering.len()];
            let channel = connect(endpoint, &connector)
                .await
                .map_err(|reason| Unreachable::new(std::slice::from_ref(endpoint), reason))?;
            channels.push(channel);
        }
        Ok(Self { channels, answering, unreachable })
    }
}

/// Opens a channel that reconnects automatically.
pub(super) async fn connect(endpoint: &Endpoint, connector: &Connector) -> Result<Channel, String> {
    let transport = Transport::from_shared(format!("http://{endpoint}"));
    let transport = transport
        .map_err(|error| root(&error))?
        .tcp_nodelay(true)
        .http2_max_local_error_reset_streams(None)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
    connector.channel(transport).await.map_err(|error| root(&error))
}
