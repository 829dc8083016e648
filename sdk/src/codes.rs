//! The failure codes that the SDK itself uses: 1,000,001 and up, to 1,000,999. All other codes are the
//! plugin's own.

/// The command or query could not be parsed. The message is the parser's.
pub const MALFORMED: u32 = 1_000_001;

/// A stored key or value is not in the layout of the helper that reads it: another plugin, or another
/// version of this one, wrote it.
pub const UNREADABLE: u32 = 1_000_002;

/// A counter would leave the range of a `u64`.
pub const OVERFLOW: u32 = 1_000_003;

/// A key is longer than [`MAX_KEY_LEN`](crate::MAX_KEY_LEN), or a value longer than
/// [`MAX_VALUE_LEN`](crate::MAX_VALUE_LEN), prefix included.
pub const TOO_LONG: u32 = 1_000_004;

/// A reply or value cannot be encoded in its format, such as a JSON map with non-string keys.
pub const UNWRITABLE: u32 = 1_000_005;

/// The [`Layout`](crate::Layout) has no step or takeover for the stored data.
pub const NO_MIGRATION: u32 = 1_000_006;

/// A [gradual step](crate::Step::gradual) is unfinished, and this version or switch cannot continue it.
pub const CONVERTING: u32 = 1_000_007;

/// An error of an object's method has this code plus its HTTP status, from 400 to 599.
pub const OBJECT: u32 = 1_000_000;
