//! A plugin that asks for routing keys gets one with every command, even with a command that was
//! proposed before the plugin was activated. `docs/plugin-abi.md` promises that.

/// A command took effect.
pub(crate) fn check_key_given(number: u64, lacked_key: bool) {
    assert!(!lacked_key, "command {number} ran without the routing key that its plugin asks for");
}
