//! Resource limits of a command.
//!
//! [`Limits`] are part of a shard's replicated configuration: replicas that disagree on a limit
//! disagree on which commands fail. The constants are the host's own safety; those that a plugin can
//! notice change only together with the ABI.

/// The largest response of one command, in bytes.
pub const MAX_RESPONSE_BYTES: usize = 16 << 20;
/// Bytes of keys and values that one command may write.
pub const MAX_WRITTEN_BYTES: usize = 64 << 20;
/// Puts and deletes of one command. Each holds about 130 bytes besides its key and value, and 32 in each
/// open scan. An atomic batch of 100,000 puts with a TTL makes about 600,000.
pub const MAX_WRITES: usize = 750_000;
/// The overlay's overhead per put or delete, which counts towards [`MAX_OUTPUT_BYTES`].
pub const WRITE_OVERHEAD_BYTES: usize = 96;
/// Bytes of one command's packed events. They stay together, and must fit a message between nodes.
pub const MAX_EMITTED_BYTES: usize = 12 << 20;
/// Bytes of responses, failures, writes and events after which a job takes no further command. Those of one
/// log entry that are left then are rejected, the same ones on every replica.
pub const MAX_OUTPUT_BYTES: usize = 16 << 20;
/// The cost after which the remaining commands of a log entry are rejected: the fuel of commands that
/// trapped or ran out of it, and the bytes of long values read by key. Two endless commands reach it with
/// the default limits. A job also ends between entries, or between queries, after this much fuel.
pub const MAX_ENTRY_COST: u64 = 200_000_000;
/// The longest failure message that is recorded; longer ones are cut at a character.
pub const MAX_MESSAGE_BYTES: usize = 4 << 10;
/// The longest log line; longer ones are cut at a character.
pub(super) const MAX_LOG_LINE_BYTES: usize = 1 << 10;
/// Log lines of all instances of a module that reach the node's log within one second, by default.
pub const MAX_LOG_LINES_PER_SECOND: u32 = 100;
/// Elements that one table may have.
pub(super) const MAX_TABLE_ELEMENTS: usize = 100_000;

/// Fuel for all initialisers of a module together.
pub(super) const INITIALISER_FUEL: u64 = 100_000_000;
/// Bytes by which they may grow its memory.
pub(super) const INITIALISER_GROWTH_BYTES: usize = 64 << 20;

/// The stack budget for recursive functions, in estimated frame bytes. A small function is
/// estimated at 280, an ordinary one at 1,000.
pub(super) const MAX_RECURSION_BYTES: u32 = 2 << 20;
/// The same with accounting 2. An interpreter's main loop is estimated at about 100,000.
pub(super) const MAX_DEEP_RECURSION_BYTES: u32 = 64 << 20;
/// The total stack budget for non-recursive functions.
pub(super) const MAX_STRAIGHT_STACK_BYTES: u64 = 512 << 10;
/// The largest frame. The frame that exceeds the recursion limit is already on the stack.
pub(super) const MAX_FRAME_BYTES: u64 = 512 << 10;

/// Values that may merge at the block boundaries of one function.
pub(super) const MAX_MERGES: u64 = 50_000;
/// The limit on the sum of each function's merges squared: about a minute of compile time.
pub(super) const MAX_MERGING_WORK: u64 = 5_000_000_000;

/// Limits for one command, all replicas of a shard alike.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Fuel for one command, in units of the ABI's table.
    pub fuel_per_command: u64,
    /// The most linear memory an instance may have, in bytes.
    pub memory_bytes: usize,
    /// Every command runs on an instance of its own.
    pub fresh_instances: bool,
}

impl Default for Limits {
    fn default() -> Self {
        Limits { fuel_per_command: 100_000_000, memory_bytes: 64 << 20, fresh_instances: false }
    }
}

impl Limits {
    /// The limits for a kept instance: half the fuel and memory, so that a success there implies
    /// one on a fresh instance with the full limits.
    pub(super) fn halved(&self) -> Limits {
        let (fuel_per_command, memory_bytes) = (self.fuel_per_command / 2, self.memory_bytes / 2);
        Limits { fuel_per_command, memory_bytes, ..*self }
    }
}
