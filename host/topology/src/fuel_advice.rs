//! The remedy for a call that ran out of fuel. Its failure is replicated and must not change, so the remedy is
//! added where the text is shown.

use crate::meta::MAX_FUEL_PER_COMMAND;

/// The command that sets the fuel, where the keyspace and the plugin are not known.
pub const ANY_ACTIVATION: &str = "raft-kv-client --keyspace KEYSPACE plugin activate NAME VERSION";
const PROFILE: &str = " (`raft-kv-plugin bench --profile` shows where the fuel goes)";
const RAISE: &str = ", or raise the limit with ";

/// Whether [`add`] changes this text.
pub fn applies_to(text: &str) -> bool {
    limit_in(text).is_some()
}

/// The fuel that a call has exhausted, if `text` ends with the sandbox's words for that.
pub fn limit_in(text: &str) -> Option<u64> {
    text.strip_suffix(" units of fuel")?.rsplit_once(" than its ")?.1.parse().ok()
}

/// Adds the remedy if `text` ends with the sandbox's words for exhausted fuel. `activation` gives the command
/// that sets the fuel, without `--fuel`.
pub fn add(text: &mut String, method: Option<&str>, activation: impl FnOnce() -> String) {
    if let Some(limit) = limit_in(text) {
        add_for(text, limit, method, activation);
    }
}

/// Adds the remedy for a shard that gives each command `limit` units of fuel.
pub fn add_for(
    text: &mut String,
    limit: u64,
    method: Option<&str>,
    activation: impl FnOnce() -> String,
) {
    text.extend(method.into_iter().flat_map(|name| [", in the method ", name]));
    text.extend([": do less in one call", PROFILE]);
    if limit < MAX_FUEL_PER_COMMAND {
        let higher = (4 * limit).min(MAX_FUEL_PER_COMMAND);
        text.extend([RAISE, &format!("`{} --fuel {higher}`", activation())]);
    }
}

/// The text without the part that only an author or an operator can act on.
pub fn for_visitors(text: &str) -> &str {
    text.split_once(PROFILE).map_or(text, |(before, _)| before)
}
