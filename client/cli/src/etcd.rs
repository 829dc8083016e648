//! Moves the contents of an etcd into a keyspace: `server` downloads a snapshot, `snapshot` checks it, and
//! `target` sends it to the plugin.

mod server;
mod snapshot;
mod target;

pub use server::Server;
pub use snapshot::{Snapshot, spool};
pub use target::Target;
