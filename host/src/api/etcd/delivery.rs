//! Hands a stream's responses to its connection, within the bounds of other watches.

use bytes::{BufMut, Bytes};
use prost::Message;
use raft_kv_common::bounds::Bound;
use raft_kv_etcd::{Method, Part, Sink, error, json};
use raft_kv_service::KeyspaceId;
use tokio::{task::spawn_blocking, time::timeout};
use tonic::Status;

use super::{EtcdApi, JSON_GROWTH, Wire};
use crate::{
    api::watch::{Outlet, PIECE_BYTES},
    ingress::{PREFIX_BYTES, Pass},
};

/// A longer message is converted to JSON on a blocking thread.
const INLINE_BYTES: usize = 256 << 10;

pub(super) struct Delivery {
    pub(super) api: EtcdApi,
    wire: Wire,
    keyspace: KeyspaceId,
    outlet: Outlet,
    pass: Option<Pass>,
}

impl Delivery {
    pub(super) fn new(
        api: EtcdApi,
        wire: Wire,
        keyspace: KeyspaceId,
        outlet: Outlet,
        pass: Option<Pass>,
    ) -> Self {
        Delivery { api, wire, keyspace, outlet, pass }
    }
}

impl Sink for Delivery {
    async fn send_part(
        &mut self,
        fields: impl Message + 'static,
        part: Part,
        guard: impl Send + 'static,
    ) -> Result<(), Status> {
        let (outbox, Wire { method, is_json, .. }) = (&self.api.parts.outbox, self.wire);
        let length = fields.encoded_len();
        let bytes = length * if is_json { JSON_GROWTH } else { 1 };
        let room = match bytes > PIECE_BYTES {
            true => Some(Box::pin(outbox.reserve_for(self.keyspace, bytes)).await),
            false => None,
        };
        self.pass.as_mut().map_or(Ok(()), Pass::renew).map_err(error::status_of)?;
        let mut encoded = Vec::with_capacity(PREFIX_BYTES + length);
        if let Some(whole) = part.length.filter(|_| !is_json) {
            encoded.put_u8(0);
            encoded.put_u32(u32::try_from(whole).unwrap_or(u32::MAX));
        }
        fields.encode(&mut encoded).expect("a vector takes all bytes");
        drop(fields);
        let message = match is_json {
            false => encoded.into(),
            true if length <= INLINE_BYTES => as_json(method, encoded.into(), part),
            true => spawn_blocking(move || as_json(method, encoded.into(), part))
                .await
                .map_err(|error| Status::internal(error.to_string()))?,
        };
        drop(guard);
        if room.is_some() {
            return self.outlet.send_at_pace(&message, outbox).await.map_err(error::status_of);
        }
        // An unread watch holds only this message, and etcd lets it pause for any time.
        if method == Method::Watch {
            self.outlet.send(message).await;
            return Ok(());
        }
        let unread = |_| Status::unavailable(Bound::Silence.refusal("the stream was not read"));
        timeout(self.api.silence, self.outlet.send(message)).await.map_err(unread)
    }
}

/// A part's share of its response's line: the parts' lists are joined into one.
fn as_json(method: Method, encoded: Bytes, part: Part) -> Bytes {
    let mut text = json::response(method, encoded);
    if !part.is_last {
        text.truncate(text.iter().rposition(|byte| *byte == b']').expect("a part has items"));
    }
    if part.length.is_some() {
        return text;
    }
    let list = text.iter().position(|byte| *byte == b'[').expect("a part has items");
    [&b","[..], &text[list + 1..]].concat().into()
}
