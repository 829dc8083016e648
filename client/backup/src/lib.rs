//! Backups of RaftKV's keyspaces in folders or S3, and the export and import of keys.
//!
//! ```no_run
//! use raft_kv_backup::Options;
//! use raft_kv_client::RaftKVClient;
//!
//! # async fn example() -> Result<(), raft_kv_backup::Error> {
//! let options = Options::new().rate(50 << 20);
//! let old = RaftKVClient::new("http://10.0.0.1:5001").await?;
//! let manifest = raft_kv_backup::create(&old.keyspace("default"), "monday".as_ref(), None, &options).await?;
//! println!("{} rows", manifest.totals.rows);
//! let new = RaftKVClient::new("http://10.0.1.1:5001").await?;
//! raft_kv_backup::restore(&new, "monday".as_ref(), &options).await?;
//! // A copy beside the original, which keeps serving.
//! raft_kv_backup::restore(&old.keyspace("copy"), "monday".as_ref(), &options).await?;
//! // Back to Monday in place. The present state goes into the folder `friday` first.
//! raft_kv_backup::replace(&old, "monday".as_ref(), "friday".as_ref(), &options).await?;
//! old.admin().resume_keyspace("default").await?;
//! # Ok(())
//! # }
//! ```
//!
//! A backup holds one keyspace: the rows of any plugin as they are stored, all shards at
//! one moment, and the plugins' modules. [`create_all`] writes a *set*, with a backup of each keyspace
//! and the replicated users. [`create_before`] and [`Moment`] read an earlier state from the cluster's history,
//! and [`FromHistory`] restores one.
//! [`Export`] and [`Import`] are for the key-value store alone, and use their client's keyspace.
//!
//! Every function that takes [`Options`] also takes `s3://BUCKET/PREFIX` as a folder, with the keys and
//! the endpoint in the variables `AWS_*`. A [`Series`] keeps the newest backups, and [`list()`] finds them.
//! A [`Follower`] keeps a copy a few seconds behind its keyspace, and [`Followed`] reads any time of that.
//!
//! *Architecture invariant:* this crate reaches a cluster only through `raft-kv-client`, and no backup or restore knows
//! what a plugin's rows mean. It holds some blocks of rows at a time, whatever the cluster's size.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod create;
mod cut;
mod error;
mod export;
mod files;
mod folder;
mod follow;
mod import;
mod keys;
mod list;
mod manifest;
mod moment;
mod options;
mod outline;
mod patience;
mod reader;
mod restore;
mod scope;
mod series;
mod set;
mod store;
#[doc(hidden)]
pub mod stored;
mod verify;
mod visit;
mod walk;
mod writer;

pub use create::{create, create_before};
pub use cut::{Consistency, MAX_PAUSE};
pub use error::{Error, Result};
pub use export::{Export, ExportLines};
pub use follow::{Followed, Follower};
pub use import::{Ambiguity, Cause, Import, ImportFormat, Imported, Place, Span, Stopped, import};
pub use keys::{Identities, Recipients};
pub use list::{Listed, State, describe, list, verify_stored};
pub use manifest::{
    Checksum, FORMAT, FileSum, KEYSPACE_FORMAT, KeyspaceSettings, MESSAGES_FORMAT, Manifest,
    Module, Part, SlotSum, Totals, USERS_AND_OUTCOMES_FORMAT,
};
pub use moment::{Moment, Row, Rows};
pub use options::{Options, Progress, Stage};
pub use reader::Reader;
pub use restore::{FromHistory, Replaced, abort_restore, replace, restore};
pub use series::{Added, Series};
pub use set::{
    Restored, SetRestore, compare_all, confine_roles, create_all, is_set, read_users, restore_all,
    restore_auth, restore_users, verify_all,
};
#[doc(hidden)]
pub use verify::read_manifest;
pub use verify::{compare, verify};
pub use writer::{PartWriter, Writer};
