//! The one reader of the text that people give to RaftKV's programs.
//!
//! It knows encodings and line ends, and no format. Keys and values are bytes, and never pass through it.

#![forbid(unsafe_code)]

mod input;

pub use input::{MAX_FILE_BYTES, Reader, decode, read};
