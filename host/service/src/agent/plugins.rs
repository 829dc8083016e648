//! The checks before a shard switches its plugin, and before a plugin is deleted.

mod deletion;
mod trial;
