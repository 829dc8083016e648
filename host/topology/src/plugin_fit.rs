//! The rules for a command that was proposed for one plugin and meets another.
//!
//! The proposing node shapes a command for the plugin that it believes the shard to run. An activation can
//! enter the log between that decision and the command. These checks come before the command's session is
//! looked at, so a rejected command can be sent again. Only commands of feature level 2 can fail them.

use raft_lite::{Command, Rejection};

/// The name in the key-value store's manifest.
pub const KV_PLUGIN: &str = "kv";
/// The `protocol` of a [`Command`] that a node encoded for the key-value store.
pub const KV_PROTOCOL: u32 = 1;

/// Rejects a command that lacks the caller which the plugin at its log index asks for.
pub fn check_caller(command: &Command, plugin_takes_caller: bool) -> Result<(), Rejection> {
    match plugin_takes_caller && command.caller.is_none() {
        true => Err(Rejection::CallerMissing),
        false => Ok(()),
    }
}

/// Rejects a command that a node encoded for another plugin than the one at its log index.
pub fn check_protocol(command: &Command, plugin_is_kv: bool) -> Result<(), Rejection> {
    match command.protocol {
        0 => Ok(()),
        KV_PROTOCOL if plugin_is_kv => Ok(()),
        _ => Err(Rejection::OtherProtocol),
    }
}
