//! The remedy for a call that ran out of fuel. Its failure is replicated and must not change, so the remedy is
//! added where the text is shown.

use crate::meta::MAX_FUEL_PER_COMMAND;

/// The command that sets the fuel, where the keyspace and the plugin are not known.
pub const ANY_ACTIVATION: &str = "raft-kv-client --keyspace KEYSPACE plugin activate NAME VERSION";
const RAISE: &str = ", or raise the limit with ";

/// Adds the remedy if `text` ends with the sandbox's words for exhausted fuel. `activation` gives the command
/// that sets the fuel, without `--fuel`.
pub fn add(text: &mut String, method: Option<&str>, activation: impl FnOnce() -> String) {
    let limit = text.strip_suffix(" units of fuel").and_then(|rest| rest.rsplit_once(" than its "));
    let Some(limit) = limit.and_then(|(_, number)| number.parse::<u64>().ok()) else { return };
    text.extend(method.into_iter().flat_map(|name| [", in the method ", name]));
    text.push_str(": do less in one call (page through rows, or use an index)");
    if limit < MAX_FUEL_PER_COMMAND {
        let higher = (4 * limit).min(MAX_FUEL_PER_COMMAND);
        text.extend([RAISE, &format!("`{} --fuel {higher}`", activation())]);
    }
}

/// The text without the part that only an operator can act on.
pub fn for_visitors(text: &str) -> &str {
    text.split_once(RAISE).map_or(text, |(before, _)| before)
}
