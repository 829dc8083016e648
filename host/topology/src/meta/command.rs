//! The commands in meta's log, and their replies.

use bytes::Bytes;
use prost::Message;
use serde::{Deserialize, Serialize};

use super::{
    findings::Note,
    grant::SetGrant,
    join_token::{PutJoinToken, SpendJoinToken},
    keyspace::{NoteSizes, SetQuota},
    kinds::Request,
    level::RaiseLevel,
    operation::{Operation, OperationId, Origin},
    plugin::PluginDescription,
    receipt::{Attempt, Receipt},
    replacement::Replace,
    stored::{StoredOperation, StoredOrigin, StoredRequest},
    users::UserCommand,
};

/// Why a command has no effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MetaError {
    /// The named object does not exist.
    #[error("there is no {what} {name}")]
    NotFound {
        /// `shard`, `node` or `operation`.
        what: &'static str,
        /// The name that was looked up.
        name: String,
    },
    /// The command is well-formed, but conflicts with the current state.
    #[error("{0}")]
    Conflict(String),
    /// The command is malformed.
    #[error("{message}")]
    Invalid {
        /// The invalid field.
        field: &'static str,
        /// The reason.
        message: String,
    },
}

/// The refusal of a command that a release cannot decode.
pub(super) fn unknown_command() -> MetaError {
    MetaError::Conflict("this version does not know the command".to_owned())
}

/// A command. At most one field is set, and none if this release does not know the command.
#[derive(Clone, PartialEq, Message)]
pub struct MetaCommand {
    #[prost(
        oneof = "Change",
        tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 20, 21, 40, 41, 42, 60, 61, 90, 91, 96"
    )]
    pub change: Option<Change>,
    #[prost(oneof = "UserCommand", tags = "70, 71, 72, 73, 74, 75, 76, 77")]
    pub users: Option<UserCommand>,
}

/// The kinds of command.
#[allow(clippy::large_enum_variant, reason = "there is one at a time")]
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Change {
    /// Reports shard records, which may be stale.
    #[prost(message, tag = "1")]
    Observe(Observe),
    /// An operation begins.
    #[prost(message, tag = "2")]
    Begin(Begin),
    /// An operation takes a step.
    #[prost(message, tag = "3")]
    Step(Step),
    /// A node is added, or has another address or data folder.
    #[prost(message, tag = "4")]
    PutNode(PutNode),
    /// A node is forgotten, unless it still has replicas.
    #[prost(string, tag = "5")]
    DropNode(String),
    /// Turns the balancer on or off.
    #[prost(bool, tag = "6")]
    Balancer(bool),
    /// A shard ended: it is being deleted.
    #[prost(message, tag = "7")]
    EndShard(EndShard),
    /// Requests the rollback of an operation.
    #[prost(uint64, tag = "8")]
    Cancel(u64),
    /// A plugin is made known to the cluster.
    #[prost(message, tag = "9")]
    PutPlugin(PutPlugin),
    /// A node has a plugin, compiled, or can not compile it.
    #[prost(message, tag = "10")]
    HavePlugin(HavePlugin),
    /// A plugin is forgotten, unless a keyspace names it, or a shard runs it or ran it before.
    #[prost(bytes = "bytes", tag = "11")]
    DropPlugin(Bytes),
    /// The same for a plugin whose interface stays.
    #[prost(message, tag = "90")]
    RetirePlugin(RetirePlugin),
    /// The feature level rises, if the data folders of all nodes are prepared for it.
    #[prost(message, tag = "12")]
    RaiseLevel(RaiseLevel),
    /// A node id gets a join token.
    #[prost(message, tag = "20")]
    PutJoinToken(PutJoinToken),
    /// A [`Change::PutNode`] that spends a join token.
    #[prost(message, tag = "21")]
    SpendJoinToken(SpendJoinToken),
    /// An attempt of an admin request, which takes effect unless an earlier one did.
    #[prost(message, tag = "40")]
    Attempt(Attempt),
    /// A keyspace gets other quotas, or another event mode.
    #[prost(message, tag = "41")]
    SetQuota(SetQuota),
    /// Keyspaces have these sizes, which decide whether they are full.
    #[prost(message, tag = "42")]
    NoteSizes(NoteSizes),
    /// A keyspace gains or loses a grant.
    #[prost(message, tag = "60")]
    SetGrant(SetGrant),
    /// An operation or a shard gets findings.
    #[prost(message, tag = "61")]
    Note(Note),
    /// Asks all nodes for the purge of history that has this number, unless a later one was asked for.
    #[prost(uint64, tag = "91")]
    PurgeHistory(u64),
    /// A keyspace's restore in place enters a stage.
    #[prost(message, tag = "96")]
    Replace(Replace),
}

/// See [`Change::PutPlugin`].
#[derive(Clone, PartialEq, Message)]
pub struct PutPlugin {
    /// The plugin.
    #[prost(message, required, tag = "1")]
    pub description: PluginDescription,
    /// The node that has it.
    #[prost(string, tag = "2")]
    pub node: String,
    /// The number of its data folder.
    #[prost(uint64, tag = "3")]
    pub folder: u64,
}

/// The deletion of a plugin whose gRPC stubs have fields that the running versions lack.
#[derive(Clone, PartialEq, Message)]
pub struct RetirePlugin {
    #[prost(bytes = "bytes", tag = "1")]
    pub plugin: Bytes,
    /// The module's section with its interface.
    #[prost(bytes = "bytes", tag = "2")]
    pub interface: Bytes,
}

/// See [`Change::HavePlugin`].
#[derive(Clone, PartialEq, Message)]
pub struct HavePlugin {
    /// SHA-256 of the module.
    #[prost(bytes = "bytes", tag = "1")]
    pub plugin: Bytes,
    /// The node.
    #[prost(string, tag = "2")]
    pub node: String,
    /// The number of its data folder.
    #[prost(uint64, tag = "3")]
    pub folder: u64,
    /// Why it can not run the plugin; empty if it can.
    #[prost(string, tag = "4")]
    pub refusal: String,
}

/// See [`Change::EndShard`].
#[derive(Clone, PartialEq, Message)]
pub struct EndShard {
    /// Its group.
    #[prost(uint64, tag = "1")]
    pub group: u64,
    /// The highest index that its plugin can have seen. Later owners of its slots continue above
    /// it.
    #[prost(uint64, tag = "2")]
    pub last_index: u64,
    /// The deleting operation, which must still be in force; `None` if the shard's own log ended
    /// it.
    #[prost(uint64, optional, tag = "3")]
    pub deletion: Option<u64>,
}

/// See [`Change::Observe`].
#[derive(Clone, PartialEq, Message)]
pub struct Observe {
    /// The records, encoded.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub records: Vec<Bytes>,
}

/// See [`Change::Begin`].
#[derive(Clone, PartialEq, Message)]
pub struct Begin {
    #[prost(message, required, tag = "1")]
    pub request: StoredRequest,
    /// An idempotency key: a repeated request begins no second operation. 0 for none.
    #[prost(uint64, tag = "2")]
    pub request_id: u64,
    // Tag 3 is reserved.
    #[prost(message, required, tag = "4")]
    pub origin: StoredOrigin,
}

impl Begin {
    /// The command that begins an operation.
    pub fn new(request: Request, request_id: u64, origin: &Origin) -> Self {
        Begin { request: request.into(), request_id, origin: origin.into() }
    }
}

/// See [`Change::Step`]. A compare-and-set on the operation's step count.
#[derive(Clone, PartialEq, Message)]
pub struct Step {
    /// The operation after the step. Only the fields that a step may change are used.
    #[prost(message, required, tag = "1")]
    pub operation: StoredOperation,
    /// The expected number of earlier steps.
    #[prost(uint64, tag = "2")]
    pub after: u64,
}

impl Step {
    /// The step to this changed copy of an operation on record.
    pub fn to(operation: &Operation) -> Self {
        Step { operation: operation.into(), after: operation.steps }
    }
}

/// See [`Change::PutNode`].
#[derive(Clone, PartialEq, Message)]
pub struct PutNode {
    /// Its id.
    #[prost(string, tag = "1")]
    pub node: String,
    /// `host:port` that it is reached at.
    #[prost(string, tag = "2")]
    pub address: String,
    /// The number of its data folder; 0 if it is not known yet.
    #[prost(uint64, tag = "3")]
    pub folder: u64,
    /// Add the node if it is not a member.
    #[prost(bool, tag = "4")]
    pub joins: bool,
    /// The folder was registered before, so it does not replace a newer one.
    #[prost(bool, tag = "5")]
    pub was_known: bool,
    /// The node runs at the address, so it gets it even if another node is recorded there: else
    /// two nodes that swap addresses would each wait for the other.
    #[prost(bool, tag = "6")]
    pub moved: bool,
    /// The highest feature level that the node's program supports; 0 for level 1.
    #[prost(uint32, tag = "7")]
    pub newest_level: u32,
    /// The node's only proof is its certificate, which does not admit an id that was removed. This has no
    /// effect below level 2, where removals are not recorded.
    #[prost(bool, tag = "20")]
    pub by_certificate: bool,
}

/// The reply to the [`PutNode`] that registers a node's data folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FolderNoted {
    /// Groups below this may have had replicas in an earlier folder of the node.
    pub fresh_from: u64,
    /// The version of the cluster's state from which on the folder is known.
    pub since: u64,
}

impl FolderNoted {
    /// A folder that took part in the cluster's bootstrap.
    pub const AT_BIRTH: Self = FolderNoted { fresh_from: 0, since: 0 };
}

/// Meta's reply to a command.
#[derive(Clone, PartialEq, Message)]
pub struct MetaReply {
    /// The operation that was begun.
    #[prost(uint64, tag = "1")]
    pub operation: u64,
    /// The state's version after the command.
    #[prost(uint64, tag = "2")]
    pub version: u64,
    /// Groups below this may have had replicas in an earlier data folder of the node that
    /// was put.
    #[prost(uint64, tag = "3")]
    pub fresh_from: u64,
    /// Why the command had no effect: 0 if it had, 1 not found, 2 conflict, 3 invalid.
    #[prost(uint32, tag = "4")]
    pub(super) error: u32,
    /// `shard`, `node`, `operation`, or the field that is wrong.
    #[prost(string, tag = "5")]
    pub(super) subject: String,
    /// The reason, or the name that was not found.
    #[prost(string, tag = "6")]
    pub(super) message: String,
    /// The feature level after the command; 0 for level 1.
    #[prost(uint32, tag = "20")]
    pub level: u32,
    /// The receipt on record after an [`Attempt`].
    #[prost(message, optional, tag = "40")]
    pub receipt: Option<Receipt>,
}

impl Change {
    /// Encodes the command for the log.
    pub fn to_bytes(self) -> Bytes {
        MetaCommand { change: Some(self), users: None }.encode_to_vec().into()
    }
}

impl MetaReply {
    /// The operation that a [`Begin`] began, or had begun before.
    pub fn begun(&self) -> OperationId {
        OperationId(self.operation)
    }

    /// The folder's registration, from the reply to a [`PutNode`].
    pub fn folder_noted(&self) -> FolderNoted {
        FolderNoted { fresh_from: self.fresh_from, since: self.version }
    }

    pub(super) fn refused(self, error: &MetaError) -> Self {
        let (error, subject, message) = match error {
            MetaError::NotFound { what, name } => (1, (*what).to_owned(), name.clone()),
            MetaError::Conflict(message) => (2, String::new(), message.clone()),
            MetaError::Invalid { field, message } => (3, (*field).to_owned(), message.clone()),
        };
        MetaReply { error, subject, message, ..self }
    }

    /// Converts a refusal to an error.
    pub fn checked(self) -> Result<Self, MetaError> {
        const SUBJECTS: [&str; 20] = [
            "shard",
            "node",
            "operation",
            "plugin",
            "version",
            "shards",
            "canary",
            "nodes",
            "from",
            "to",
            "new_shards",
            "sources",
            "shard_id",
            "fuel",
            "memory_bytes",
            "keyspace",
            "slots",
            "config",
            "user",
            "token",
        ];
        let subject =
            SUBJECTS.into_iter().find(|known| *known == self.subject).unwrap_or("request");
        match self.error {
            0 => Ok(self),
            1 => Err(MetaError::NotFound { what: subject, name: self.message }),
            2 => Err(MetaError::Conflict(self.message)),
            _ => Err(MetaError::Invalid { field: subject, message: self.message }),
        }
    }
}
