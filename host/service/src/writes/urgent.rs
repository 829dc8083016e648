//! The commands that overload must not hold up: without them, work that was accepted earlier is lost.

use raft_kv_topology::{WAKE_PROTOCOL, mail::MAIL_PROTOCOL};
use raft_lite::Command;

use crate::request::method_name;

/// Whether a command for the plugin of this name is the node's own, or keeps or ends a lease.
pub(super) fn is_urgent(plugin: &str, command: &Command) -> bool {
    let method = || method_name(&command.payload);
    // Only the node can send an empty key.
    matches!(command.protocol, MAIL_PROTOCOL | WAKE_PROTOCOL)
        || command.key.as_ref().is_some_and(|key| key.is_empty())
        || (plugin == "lock" && matches!(method(), b"renew" | b"release"))
        || (plugin == "queue" && matches!(method(), b"extend" | b"ack"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewals_and_messages_are_urgent_and_new_work_is_not() {
        let op = |op: &str| {
            let payload = format!(r#"{{"lock":"a","op":"{op}"}}"#).into();
            Command { payload, ..Command::default() }
        };
        assert!(is_urgent("lock", &op("renew")) && is_urgent("queue", &op("extend")));
        assert!(!is_urgent("lock", &op("acquire")) && !is_urgent("shop", &op("renew")));
        assert!(is_urgent("shop", &Command { protocol: MAIL_PROTOCOL, ..op("") }));
    }
}
