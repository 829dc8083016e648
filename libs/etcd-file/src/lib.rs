//! etcd's snapshot file: a bbolt database, followed by its SHA-256.
//!
//! A [`Reader`] checks a whole file before it gives out any of it. A [`Writer`] makes one as a stream. Both keep
//! the leases, users and roles in memory, but only a few of the keys.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod bolt;
mod error;
mod reader;
mod schema;
#[cfg(test)]
mod tests;
mod writer;

pub use bolt::is_database;
pub use error::Error;
pub use reader::Reader;
pub use schema::{CHECKSUM_BYTES, Contents, HISTORY, change_row};
pub use writer::{Ends, Writer, to_vec};
