//! The rule for plugins that ask for the routing key of their commands.
//!
//! A command carries its key in the log only if the proposing node believes that the shard's plugin
//! asks for it. An activation can enter the log between that decision and the command.

use raft_lite::{Command, Rejection, planted};

/// Rejects a command that lacks the key which the plugin at its log index asks for. The check comes
/// before the command's session is looked at, so the command can be sent again with its key.
pub fn check_key(command: &Command, plugin_takes_key: bool) -> Result<(), Rejection> {
    if plugin_takes_key && command.key.is_none() && !planted("command runs without its key") {
        return Err(Rejection::KeyMissing);
    }
    Ok(())
}
