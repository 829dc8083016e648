//! The names of keyspaces, the metadata that selects one, their setting `events`, and a restore's mark.

use std::str::FromStr;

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
/// The most slots of one keyspace.
pub const MAX_KEYSPACE_SLOTS: u32 = 16_384;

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

/// A restore's mark on a keyspace. It is kept in the top 16 bits of the rate quota, which every
/// release stores with the keyspace's creation. One that does not know the mark sees no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RestoreMark {
    /// Only shards that a restore has filled serve. A change of the quota keeps this mark.
    Closed = 0x7c15,
    /// In a change of the quota: removes the mark.
    Lifted = 0x7c16,
}

impl RestoreMark {
    const RATE_BITS: u32 = 48;
    const MAX_RATE: u64 = (1 << Self::RATE_BITS) - 1;

    /// A rate quota with this mark.
    pub fn on(self, max_rate: u64) -> u64 {
        (self as u64) << Self::RATE_BITS | max_rate.min(Self::MAX_RATE)
    }

    /// The mark of a rate quota, and the quota without it.
    pub fn split(max_rate: u64) -> (Option<Self>, u64) {
        let is_set = |mark: &Self| *mark as u64 == max_rate >> Self::RATE_BITS;
        let mark = [Self::Closed, Self::Lifted].into_iter().find(is_set);
        (mark, mark.map_or(max_rate, |_| max_rate & Self::MAX_RATE))
    }

    /// Whether a rate quota has the mark [`Self::Closed`].
    pub fn closes(max_rate: u64) -> bool {
        Self::split(max_rate).0 == Some(Self::Closed)
    }
}

/// The part of a keyspace's events that nodes keep for watches. Meta stores the numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EventMode {
    /// Keys and values, or topics and data.
    #[default]
    Values = 0,
    /// Only keys or topics, and the kind of a key's change.
    Keys = 1,
    /// Nothing: the keyspace cannot be watched.
    Off = 2,
}

impl EventMode {
    const ALL: [Self; 3] = [Self::Values, Self::Keys, Self::Off];

    /// Its name, for people and programs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Values => "values",
            Self::Keys => "keys",
            Self::Off => "off",
        }
    }

    /// The mode with this number, if there is one.
    pub fn from_number(number: u32) -> Option<Self> {
        Self::ALL.into_iter().find(|mode| *mode as u32 == number)
    }
}

impl FromStr for EventMode {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        Self::ALL.into_iter().find(|mode| mode.name() == name).ok_or_else(|| {
            let shown: String = name.chars().take(MAX_NAME_BYTES).collect();
            format!("events is {shown:?}, and must be values, keys or off")
        })
    }
}
