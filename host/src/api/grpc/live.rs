//! `raftkv.v1.Live`. Like watches, it bypasses tonic.

use std::sync::Arc;

use axum::{
    Router,
    extract::{Request, State},
    response::Response,
    routing::post,
};
use bytes::Bytes;
use raft_kv_proto::v1::{SubscribeRequest, SubscribeResponse};
use tonic::{Status, metadata::MetadataMap};

use super::{
    framing, options,
    status::{operation_error, status_of},
    watch::{message, refusal, streaming},
};
use crate::api::{
    Parts,
    live::{self, Message, REQUEST_BYTES, STOPPING},
};

pub(super) fn add_to(router: Router, parts: &Arc<Parts>) -> Router {
    router.route("/raftkv.v1.Live/Subscribe", post(serve).with_state(Arc::clone(parts)))
}

async fn serve(State(parts): State<Arc<Parts>>, request: Request) -> Response {
    open(parts, request).await.unwrap_or_else(refusal)
}

async fn open(parts: Arc<Parts>, request: Request) -> Result<Response, Status> {
    let (head, body) = request.into_parts();
    let deadline = options(&MetadataMap::from_headers(head.headers)).deadline;
    let SubscribeRequest { queries, .. } = message(body, REQUEST_BYTES).await?;
    let pieces = live::open(parts, queries, head.extensions, encode).map_err(status_of)?;
    Ok(streaming(pieces, deadline, STOPPING))
}

fn encode(message: Message<'_>) -> Bytes {
    let mut response = SubscribeResponse::default();
    match message {
        Message::Heartbeat => {}
        Message::Result { id, tag, json } => {
            [response.id, response.tag, response.result] = [id, tag, json].map(str::to_owned);
        }
        Message::Error { id, error } => {
            (response.id, response.error) = (id.to_owned(), Some(operation_error(error)));
        }
    }
    framing::frame([&response]).0
}
