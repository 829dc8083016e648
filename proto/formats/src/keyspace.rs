//! The names of keyspaces, and the metadata that selects one.

/// The keyspace that a cluster is bootstrapped with.
pub const DEFAULT_KEYSPACE: &str = "default";
/// The gRPC metadata and HTTP header that names a request's keyspace.
pub const KEYSPACE_METADATA: &str = "raftkv-keyspace";
/// The id that the request's keyspace must have, in decimal. Names are reused, and ids are not.
pub const KEYSPACE_ID_METADATA: &str = "raftkv-keyspace-id";
/// With the value `1`, an admin's commands pass the byte quota and a nearly full disk.
pub const MAKES_ROOM_METADATA: &str = "raftkv-makes-room";
/// The longest configuration of a plugin. Every copy of meta holds one for each shard.
pub const MAX_CONFIG_BYTES: usize = 4096;

/// Leaves room for a number in the names of the keyspace's shards.
const MAX_NAME_BYTES: usize = 48;

/// Checks the form of a keyspace's name.
///
/// # Errors
/// A message with the name, escaped and cut short, and the rule.
pub fn check_keyspace_name(name: &str) -> Result<(), String> {
    let may_begin = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    if name.len() <= MAX_NAME_BYTES
        && name.starts_with(may_begin)
        && name.chars().all(|c| may_begin(c) || matches!(c, '-' | '_'))
    {
        return Ok(());
    }
    let shown: String = name.chars().take(MAX_NAME_BYTES + 1).collect();
    Err(format!(
        "{shown:?}: a keyspace's name has 1 to {MAX_NAME_BYTES} lower-case letters, digits, '-' \
         or '_', and begins with a letter or a digit"
    ))
}
