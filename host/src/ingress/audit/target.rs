//! The shard, node, plugin, user or operation of a gRPC admin call that no handler sees.
//!
//! HTTP has it in the path; gRPC has it in the message. The first bytes of that are copied while a
//! refused call is drained, and only if its user is known.

use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use http_body::Frame;
use http_body_util::BodyExt;
use parking_lot::Mutex;
use prost::Message;
use raft_kv_proto::v1;

use crate::ingress::{
    PREFIX_BYTES,
    compression::{Bill, Encoding, Inflation},
};

/// A longer message is not read.
const KEPT_BYTES: usize = 1 << 10;

/// Any request whose first field has names.
#[derive(Clone, PartialEq, Message)]
struct Named {
    #[prost(string, repeated, tag = "1")]
    names: Vec<String>,
}

#[derive(Clone, Copy)]
enum Kind {
    Named(&'static str),
    Operation,
}

/// The target of one call, as far as its message has arrived.
#[derive(Clone)]
pub(super) struct Target {
    kind: Kind,
    kept: Arc<Mutex<Vec<u8>>>,
}

impl Target {
    /// None if the call names none.
    pub(super) fn of(call: &str) -> Option<Self> {
        if let Some(method) = call.strip_prefix("raftkv.v1.Users/") {
            let names_user = ["Add", "Grant", "Revoke", "RotateToken", "RevokeToken", "Remove"];
            let target = || Target { kind: Kind::Named("user"), kept: Arc::default() };
            return names_user.contains(&method).then(target);
        }
        let kind = match call.strip_prefix("raftkv.v1.Admin/")? {
            "CreateShard" | "DeleteShard" | "MigrateShard" | "SplitShard" | "RebuildShard"
            | "MergeShards" | "AddReplica" | "RemoveReplica" | "TransferLeader"
            | "SetShardTime" | "Checksum" => Kind::Named("shard"),
            "CreateKeyspace" | "DeleteKeyspace" | "SetKeyspaceQuota" | "GetLeaderZone"
            | "SetLeaderZone" | "ResumeKeyspace" | "Grant" | "Revoke" | "ListGrants" => {
                Kind::Named("keyspace")
            }
            "AddNode" | "RemoveNode" | "PreviewRemoval" | "CreateJoinToken" => Kind::Named("node"),
            "ActivatePlugin" | "RollBackPlugin" | "TryRollBackPlugin" | "PreviewActivation"
            | "PreviewRollback" | "DeletePlugin" | "DownloadPlugin" => Kind::Named("plugin"),
            "Operation" | "CancelOperation" => Kind::Operation,
            _ => return None,
        };
        Some(Target { kind, kept: Arc::default() })
    }

    /// Wraps a body so that its first bytes are copied as it is read.
    pub(super) fn watch(&self, body: Body) -> Body {
        let kept = Arc::clone(&self.kept);
        Body::new(body.map_frame(move |frame: Frame<Bytes>| {
            if let Some(data) = frame.data_ref() {
                let mut kept = kept.lock();
                let room = KEPT_BYTES - kept.len();
                kept.extend_from_slice(&data[..data.len().min(room)]);
            }
            frame
        }))
    }

    /// None unless a whole message has arrived.
    pub(super) fn describe(&self) -> Option<String> {
        let kept = self.kept.lock();
        let sent = kept.get(PREFIX_BYTES..).filter(|sent| !sent.is_empty())?;
        let sent = Bytes::copy_from_slice(sent);
        let message = if kept[0] == 0 { sent } else { inflated(&sent)? };
        Some(match self.kind {
            Kind::Named(noun) => {
                format!("{noun} {}", Named::decode(message).ok()?.names.join(", "))
            }
            Kind::Operation => {
                format!("operation {}", v1::OperationRequest::decode(message).ok()?.id)
            }
        })
    }
}

/// The encodings begin differently, so at most one of them fits.
fn inflated(sent: &Bytes) -> Option<Bytes> {
    [Encoding::Gzip, Encoding::Deflate].into_iter().find_map(|encoding| {
        let inflation = Inflation::new(encoding, sent.clone(), Bill::default());
        let (rest, message) = inflation.short_piece().ok()?;
        (rest.is_done() && (1..=KEPT_BYTES).contains(&message.len())).then_some(message)
    })
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::{
        Compression,
        write::{GzEncoder, ZlibEncoder},
    };

    use super::*;

    #[test]
    fn a_compressed_message_names_its_target_unless_it_is_long() {
        for (name, expected) in [("b".to_owned(), Some("shard b")), ("x".repeat(2_000), None)] {
            let message = Named { names: vec![name] }.encode_to_vec();
            let (mut gzip, mut deflate) = (vec![1_u8, 0, 0, 0, 0], vec![1_u8, 0, 0, 0, 0]);
            // Dropping an encoder ends its output.
            GzEncoder::new(&mut gzip, Compression::fast()).write_all(&message).unwrap();
            ZlibEncoder::new(&mut deflate, Compression::fast()).write_all(&message).unwrap();
            for sent in [gzip, deflate] {
                let target = Target::of("raftkv.v1.Admin/DeleteShard").unwrap();
                *target.kept.lock() = sent;
                assert_eq!(target.describe().as_deref(), expected);
            }
        }
    }
}
