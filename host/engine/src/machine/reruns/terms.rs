//! The requests and reports of reruns: leases, kept calls and a trial's counts.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use raft_kv_storage::{Allowance, PluginId, Slot};
use raft_lite::GroupId;

use crate::machine::PluginFileError;

/// A lease ends this long after its last renewal.
pub const SAMPLING_LEASE: Duration = Duration::from_secs(30);
/// Leases of one keyspace on a node.
pub const MAX_KEYSPACE_LEASES: usize = 4;
/// Leases of all keyspaces on a node.
pub const MAX_LEASES: usize = 32;

/// A request to sample a keyspace's calls on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SamplingLease {
    /// The keyspace's id.
    pub keyspace: u64,
    /// The client's number for the recording or the trial. A renewal repeats it.
    pub id: u64,
    /// A renewal must repeat it too.
    pub purpose: SamplingPurpose,
    /// The shards whose commands this node samples. Queries are sampled in all shards.
    pub groups: BTreeSet<GroupId>,
    /// Takes no further samples, so that those in the queue can finish.
    pub is_closing: bool,
}

/// The use of a lease's samples.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SamplingPurpose {
    /// Keeps the calls for a key. If the plugin takes no keys, it keeps all calls in the key's slot.
    Recording {
        key: Bytes,
        /// As the node numbers slots.
        slot: Slot,
    },
    /// Compares a candidate with the running version.
    Shadow(Candidate),
}

/// A version on trial, as an activation would set it up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// It must be stored on this node.
    pub plugin: PluginId,
    /// None keeps each shard's limits.
    pub allowance: Option<Allowance>,
    /// None keeps each shard's configuration.
    pub config: Option<Bytes>,
    /// The version to compare with. A call of any other version counts as [`NotCompared::OtherVersion`].
    pub running: PluginId,
}

/// Why a lease is refused.
#[derive(Debug, thiserror::Error)]
pub enum SamplingError {
    /// A bound on leases is reached.
    #[error(
        "a node runs at most {MAX_KEYSPACE_LEASES} recordings and shadow trials for a keyspace, and \
         {MAX_LEASES} in all: wait until one has ended"
    )]
    TooMany,
    /// A renewal differs from its lease.
    #[error("another recording or shadow trial has the same id: start again")]
    OtherPurpose,
    /// The candidate cannot be loaded.
    #[error(transparent)]
    Plugin(#[from] PluginFileError),
}

/// The results of a lease on this node, from its beginning.
#[derive(Clone, Debug, Default)]
pub struct SamplingReport {
    /// A random number that stays for the lease's life. After a lapse or a restart it differs, and counts begin again.
    pub series: u64,
    /// By [method](KeptCall::method). A method without calls has no entry.
    pub methods: BTreeMap<String, MethodCounts>,
    /// Samples that are not counted yet.
    pub pending: u64,
    /// The recorded calls, or a trial's examples, that are still kept. The oldest is first.
    pub calls: Vec<Arc<KeptCall>>,
}

/// A lease's counts for one method.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MethodCounts {
    /// Calls, whether or not they were sampled. A recording counts only those of its key.
    pub seen: u64,
    /// Calls that a recording has kept, or on which a trial has compared both versions.
    pub compared: u64,
    /// Compared calls that differ in anything. The next five count them by kind, and a call may be of several.
    pub differing: u64,
    pub answers: u64,
    pub writes: u64,
    pub events: u64,
    pub messages: u64,
    /// The candidate faults, and the running version does not, or in another way.
    pub faults: u64,
    /// Calls among `answers` on which only the running version faults.
    pub mended: u64,
    /// Compared calls whose writes were left out, because the candidate stores its rows in another layout.
    pub writes_not_compared: u64,
    /// Samples on which the running version did not repeat its own outcome.
    pub not_deterministic: u64,
    /// Other calls that could not be compared.
    pub not_compared: BTreeMap<NotCompared, u64>,
}

/// Why a call could not be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum NotCompared {
    #[error("the shard ran another version than the trial began with")]
    OtherVersion,
    #[error("the call, or the writes before it in its batch, are too large for a sample")]
    TooLarge,
    #[error("the candidate needs the call's key or caller, which the running version does not get")]
    LacksInput,
    #[error("the slot has too many rows to migrate for one call")]
    LongMigration,
    #[error("the workflow run is too long to replay in one call")]
    LongRun,
    #[error("the shard changed or left this node before the rerun")]
    ShardChanged,
    #[error("the node could not run the call again; its log has the reason")]
    NodeFailed,
}

/// Why a call is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeptFor {
    /// The running version failed.
    Fault,
    /// The recording or the trial with this id wants it.
    Lease(u64),
}

/// A call that a node keeps in memory. It holds the keyspace's data, and must appear in no log.
#[derive(Clone, Debug)]
pub struct KeptCall {
    /// Rises with each call that this node keeps, from 1, until it restarts.
    pub sequence: u64,
    pub kept_for: KeptFor,
    pub group: GroupId,
    /// A command's log index and position. With the group, they identify it on all replicas. None for a query.
    pub place: Option<(u64, u32)>,
    /// The shard's replicated time in milliseconds since 1970.
    pub time_ms: u64,
    /// The first 256 bytes of its key; empty if the call has none.
    pub key: Bytes,
    /// A method or a workflow of the module, or else a kind of call in parentheses, such as `(command)`.
    pub method: String,
    /// The name and version of the plugin that ran it.
    pub plugin: String,
    /// The fault, or an example's difference. Empty for a recorded call without a fault.
    pub summary: String,
    /// The author's functions at the fault, the innermost first.
    pub backtrace: Vec<String>,
    /// The text of the `.record` file, or the reason why the call has no record.
    pub record: Result<String, String>,
}
