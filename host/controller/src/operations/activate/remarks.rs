//! Breaks and partial undos in an activation's message. Its record has no other place for them that every
//! release keeps.

use raft_kv_topology::meta::Switch;

const BREAKS: &str = "it breaks: ";
const SEPARATOR: &str = " | ";
/// Each step stores the message.
const MAX_BREAKS_BYTES: usize = 4 << 10;

const SHARD: &str = "; shard ";
pub(super) const STAYS: &str = " stays with it: ";
pub(super) const DIFFERS: &str = " is not as it was: ";

/// It begins the warning of a switch from the start of its retreat until it takes effect.
const RETREATS: &str = "rows are converted back in the background; ";

pub(super) fn retreats(switch: &Switch) -> bool {
    switch.warning.as_ref().is_some_and(|warning| warning.starts_with(RETREATS))
}

pub(super) fn set_retreats(switch: &mut Switch, retreats: bool) {
    let rest = switch.warning.as_deref().unwrap_or_default().trim_start_matches(RETREATS);
    let warning = [if retreats { RETREATS } else { "" }, rest].concat();
    switch.warning = Some(warning).filter(|warning| !warning.is_empty());
}

/// The warning that ends a message, if there are breaks.
pub(super) fn warning(breaks: &[String]) -> Option<String> {
    let mut bytes = 0;
    let fitting = breaks.iter().take_while(|line| {
        bytes += line.len();
        bytes <= MAX_BREAKS_BYTES
    });
    let mut lines = Vec::from_iter(fitting.map(|line| line.replace(SEPARATOR, " \\| ")));
    if lines.len() < breaks.len() {
        lines.push(format!("and {} more, which a dry run lists", breaks.len() - lines.len()));
    }
    (!lines.is_empty()).then(|| format!("{BREAKS}{}", lines.join(SEPARATOR)))
}

/// The breaks that an activation's message warns of.
pub fn breaks_in(message: &str) -> Vec<String> {
    let list = message.split_once(BREAKS).map(|(_, list)| list.split(SEPARATOR).map(str::to_owned));
    list.into_iter().flatten().collect()
}

/// The remark on a shard that an undo did not restore.
pub(super) fn not_restored(shard: &str, how: &str, reason: &str) -> String {
    format!("{SHARD}{shard}{how}{reason}")
}

/// The shards that an activation's undo did not restore, according to its message.
pub fn partly_undone_in(message: &str) -> Vec<String> {
    let shard = |remark: &str| {
        let (name, rest) = remark.split_at(remark.find(' ')?);
        (rest.starts_with(STAYS) || rest.starts_with(DIFFERS)).then(|| name.to_owned())
    };
    let mut shards = Vec::from_iter(message.split(SHARD).skip(1).filter_map(shard));
    shards.dedup();
    shards
}
