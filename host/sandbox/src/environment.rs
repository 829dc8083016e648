//! The keyspace of a call, as far as a plugin can notice it.
//!
//! Invariant: no result depends on where the keyspace's slots lie in the node's storage.

use bytes::Bytes;

/// The slots and the configuration of a call's keyspace.
#[derive(Clone, Debug, Default)]
pub struct Environment {
    /// The keyspace's id, for the log alone.
    pub keyspace: u64,
    /// The storage's slot that the plugin sees as slot 0.
    pub first_slot: u32,
    /// The number of slots, which is passed to the engine's slot rule.
    pub slots: u32,
    /// The bytes that `config` gives. `None` reads as empty, and is cheaper to clone.
    pub config: Option<Bytes>,
}

impl Environment {
    /// The only keyspace of a storage, with this configuration.
    pub fn configured(config: Bytes) -> Self {
        Environment { config: Some(config), ..Environment::default() }
    }
}
