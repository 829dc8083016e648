//! The rules for a command that was proposed for one plugin and meets another.
//!
//! The proposing node shapes a command for the plugin that it believes the shard to run. An activation can
//! enter the log between that decision and the command. These checks come before the command's session is
//! looked at, so a rejected command can be sent again. Commands of feature level 1 never fail them.

use bytes::Bytes;
use raft_lite::{Command, Rejection};

use crate::{slots::Slot, traced::has_caller};

/// The name in the key-value store's manifest.
pub const KV_PLUGIN: &str = "kv";
/// The name in the manifest of the plugin that serves etcd's API. It keeps all its data in one slot.
pub const ETCD_PLUGIN: &str = "etcd";
/// The `protocol` of a [`Command`] that a node encoded for the key-value store.
pub const KV_PROTOCOL: u32 = 1;
/// The same from feature level 4. It also fits a plugin of another name that declares the store's protocol.
pub const DECLARED_KV_PROTOCOL: u32 = 5;
/// The `protocol` of a wake. No request has this field, so a client cannot make one.
pub const WAKE_PROTOCOL: u32 = 2;
/// From feature level 6, the `protocol` of a client's own command that may take the first turn of a workflow run.
pub const FIRST_TURN_PROTOCOL: u32 = 6;
/// From feature level 6, the `protocol` of the order that puts an object back to an earlier state.
pub const OBJECT_PROTOCOL: u32 = 7;

/// The first words of each break by which a switch loses stored values.
pub const LOSS: &str = "values are lost";

/// The command that wakes the plugin in a slot. It has no session, because it may run twice.
/// `is_retry`: the slot's last wake failed, which left the plugin no other sign.
pub fn wake_command(slot: Slot, is_retry: bool) -> Command {
    let payload = Bytes::from_static(if is_retry { &[1] } else { &[] });
    let (key, caller) = (Some(Bytes::new()), Some(Bytes::new()));
    Command { slot: slot.0, payload, key, caller, protocol: WAKE_PROTOCOL, ..Command::default() }
}

/// The commands that a plugin takes besides its clients' own.
#[derive(Clone, Copy, Debug, Default)]
pub struct Protocols {
    /// Those of the key-value store.
    pub is_kv: bool,
    /// The same by its name, which is what the entries from below feature level 4 ask for.
    pub is_named_kv: bool,
    /// Wakes.
    pub takes_wakes: bool,
}

/// Rejects a command that lacks the caller which the plugin at its log index asks for.
pub fn check_caller(command: &Command, plugin_takes_caller: bool) -> Result<(), Rejection> {
    match plugin_takes_caller && !has_caller(command) {
        true => Err(Rejection::CallerMissing),
        false => Ok(()),
    }
}

/// Rejects a command that a node encoded for another plugin than the one at its log index.
pub fn check_protocol(command: &Command, plugin: Protocols) -> Result<(), Rejection> {
    match command.protocol {
        0 | FIRST_TURN_PROTOCOL => Ok(()),
        KV_PROTOCOL if plugin.is_named_kv => Ok(()),
        DECLARED_KV_PROTOCOL if plugin.is_kv => Ok(()),
        WAKE_PROTOCOL if plugin.takes_wakes => Ok(()),
        _ => Err(Rejection::OtherProtocol),
    }
}
