//! A synchronous multi-Raft runtime on TiKV's `raft`.
//!
//! A node hosts many groups. A fixed number of worker threads run their
//! protocol in rounds, each with one fsync for all groups (see `worker`), and a
//! fixed number of applier threads apply what is committed. Storage, state
//! machine, network, time and randomness are given by the user, so that a
//! simulator can drive the very same code from one seed.
//!
//! The entry point is [`MultiRaft`], which takes proposals and reads for groups, and answers each
//! exactly once.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod applier;
mod aside;
mod budget;
mod clock;
mod cluster_time;
mod config;
mod entropy;
mod entry;
mod fatal;
mod footprint;
#[doc(hidden)]
pub mod fuzzing;
mod group;
mod group_map;
mod group_storage;
mod liveness;
mod log_store;
mod logger;
mod membership;
mod message;
mod planted;
mod proposal;
mod reclaimer;
mod registry;
mod round;
mod runtime;
mod shared;
#[cfg(feature = "simulation")]
pub mod simulation;
mod snapshot;
mod startup;
mod state_machine;
mod term_checks;
mod transport;
mod types;
mod upkeep;
mod work;
mod worker;

pub use budget::{Budget, Permit};
pub use clock::{BootTime, Clock, SystemClock};
pub use cluster_time::ClockStatus;
pub use config::{Config, GroupDescriptor};
pub use entropy::Entropy;
pub use entry::{Command, Entry, EntryKind, PayloadError};
pub use fatal::on_abort;
pub use footprint::Footprint;
pub use group::MemberProgress;
pub use log_store::{
    Durability, EngineLogStore, EngineOptions, LogChange, LogEntry, LogProgress, LogState,
    LogStore, LogStoreError, LogWrite, MemoryLogStore,
};
pub use membership::{Membership, MembershipChange, MembershipError, NewReplica};
pub use message::{InvalidMessage, RaftMessage};
#[doc(hidden)]
pub use planted::planted;
pub use proposal::{PendingReply, Proposal, ProposalReply, Proposer, ReadReply, RequestError};
pub use runtime::{
    Activity, Fill, GateExit, MultiRaft, Parts, ProposalHold, StartError, TENANT_THREADS,
    UnsentQuestion,
};
pub use shared::{Elections, GroupStatus, Role};
pub use snapshot::SnapshotMeta;
pub use startup::{ReplicaRecord, Startup, decide_startup};
pub use state_machine::{
    ApplyError, ChangeScope, CommandFailure, CommandOutcome, Effects, GroupEntries, Rejection,
    SnapshotReply, StateMachine, Stopped,
};
pub use transport::{FetchReply, NoTransport, Transport};
pub use types::{
    Epoch, GroupId, HardState, INITIAL_POSITION, Index, LogPosition, NodeId, ReplicaId, Tenant,
    Term,
};
pub use work::Work;
