//! The one reader of the text that people give to RaftKV's programs, and the escapes of the text that they show.
//!
//! The reader knows encodings and line ends, and no format. Keys and values are bytes, and never pass through it.

#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod build;
mod config;
mod input;
mod number;
mod output;
mod time;

pub use config::{bounded_config, read_config};
pub use input::{MAX_FILE_BYTES, Reader, as_utf8, decode, fault_at, read, read_from, to_utf8};
pub use number::whole_number;
pub use output::{Escaping, escape, escape_bytes, escape_json, escape_lines, to_stderr};
pub use time::rfc3339_millis;
