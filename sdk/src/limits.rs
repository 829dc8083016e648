//! The sizes the ABI sets. A call beyond them ends the command as a `bad call`.

/// Longest key, in bytes: the 65,535 of a user's key and room for a plugin's own prefix.
pub const MAX_KEY_LEN: usize = 65_535 + 32;

/// Longest value, in bytes: 9 MiB.
pub const MAX_VALUE_LEN: usize = 9 * 1024 * 1024;

/// How many scans a command may have open at once.
pub const MAX_OPEN_SCANS: usize = 16;

/// The longest name of a caller, in bytes.
pub const MAX_CALLER_LEN: usize = 64;

/// The longest configuration, in bytes.
pub const MAX_CONFIG_LEN: usize = 4096;

/// The longest topic of an event, in bytes.
pub const MAX_TOPIC_LEN: usize = 65_536;

/// The most bytes of one command's events: 12 MiB. Each counts 24 more than its topic and data.
pub const MAX_EMITTED_LEN: usize = 12 * 1024 * 1024;
