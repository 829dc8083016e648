//! Backups of RaftKV's keyspaces in folders, and the export and import of keys.
//!
//! ```no_run
//! use raft_kv_backup::Options;
//! use raft_kv_client::RaftKVClient;
//!
//! # async fn example() -> Result<(), raft_kv_backup::Error> {
//! let options = Options::new().rate(50 << 20);
//! let old = RaftKVClient::new("http://10.0.0.1:5001").await?;
//! let manifest = raft_kv_backup::create(&old, "monday".as_ref(), None, &options).await?;
//! println!("{} rows", manifest.totals.rows);
//! let new = RaftKVClient::new("http://10.0.1.1:5001").await?;
//! raft_kv_backup::restore(&new, "monday".as_ref(), &options).await?;
//! // A copy beside the original, which keeps serving.
//! raft_kv_backup::restore(&old.keyspace("copy"), "monday".as_ref(), &options).await?;
//! # Ok(())
//! # }
//! ```
//!
//! A backup holds one keyspace: the rows of any plugin as they are stored, each shard at one linearizable
//! position, and the plugins' modules. [`create_all`] writes a *set*, with a backup of each keyspace.
//! [`Export`] and [`Import`] are for the key-value store alone, and use their client's keyspace.
//!
//! *Architecture invariant:* this crate reaches a cluster only through `raft-kv-client`, and never knows
//! what a plugin's rows mean. It holds some blocks of rows at a time, whatever the cluster's size.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod create;
mod error;
mod export;
mod files;
mod import;
mod manifest;
mod options;
mod patience;
mod restore;
mod scope;
mod set;
mod verify;
mod walk;
mod writer;

pub use create::create;
pub use error::{Error, Result};
pub use export::Export;
pub use import::{Ambiguity, Cause, Import, ImportFormat, Imported, Place, Span, Stopped, import};
pub use manifest::{
    Checksum, FORMAT, FileSum, KEYSPACE_FORMAT, KeyspaceSettings, Manifest, Module, Part, SlotSum,
    Totals,
};
pub use options::{Options, Progress, Stage};
pub use restore::{abort_restore, restore};
pub use scope::keyspace_names;
pub use set::{Restored, compare_all, create_all, is_set, restore_all, verify_all};
pub use verify::{compare, verify};
pub use writer::{PartWriter, Writer};
