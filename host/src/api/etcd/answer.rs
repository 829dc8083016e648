//! Sends the response of a call: at once, or as fast as its client reads.

use std::time::Duration;

use axum::{
    body::Body,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream};
use raft_kv_common::bounds::Bound;
use raft_kv_etcd::{Answer, LongAnswer, Pieces};
use tokio::time::timeout;
use tonic::Status;

use super::{EtcdApi, JSON_TYPE, Wire};
use crate::api::{grpc::framing, watch::Outlet};

/// The connection gets copies of this length, since it keeps the last one of a response that is cut.
const CHUNK_BYTES: usize = 64 << 10;

impl EtcdApi {
    pub(super) async fn respond(&self, wire: Wire, answer: Answer) -> Result<Response, Status> {
        let response = match answer {
            Answer::Whole(encoded) => wire.frame(encoded).await?,
            Answer::Long(long) => return Ok(self.respond_in_pieces(wire, *long)),
        };
        let response = self.parts.admission.answers().hold(response);
        Ok(match wire.is_json {
            true => (JSON_TYPE, response).into_response(),
            false => framing::unary_response(response),
        })
    }

    /// A task reads the pieces, because hyper does not poll the body of a client that does not read.
    /// A failure breaks the body off, so a part never passes for the whole.
    fn respond_in_pieces(&self, wire: Wire, long: LongAnswer) -> Response {
        let prefix = Bytes::from_iter([0].into_iter().chain(long.length().to_be_bytes()));
        let (pieces, (outlet, chunks)) =
            (long.into_pieces(wire.method, wire.is_json), Outlet::new());
        let (sending, end) = send(pieces, outlet, self.silence).remote_handle();
        tokio::spawn(sending);
        let end = end.into_stream().filter_map(async |end| end.err().map(Err));
        let chunks = chunks.map(Ok::<Bytes, Status>).chain(end);
        match wire.is_json {
            true => (JSON_TYPE, Body::from_stream(chunks)).into_response(),
            false => framing::response(stream::iter([Ok(prefix)]).chain(chunks)),
        }
    }
}

async fn send(mut pieces: Pieces, mut outlet: Outlet, silence: Duration) -> Result<(), Status> {
    let unread = |_| Status::unavailable(Bound::Silence.refusal("the response was not read"));
    while let Some(piece) = pieces.next_piece().await? {
        for chunk in piece.chunks(CHUNK_BYTES) {
            timeout(silence, outlet.send(Bytes::copy_from_slice(chunk))).await.map_err(unread)?;
        }
    }
    Ok(())
}
