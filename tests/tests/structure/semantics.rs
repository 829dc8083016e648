//! The constants that apply decides by are frozen with their version of the rules
//! (`host/sandbox/src/accounting.rs`). With other values, a node would replay a log to another state.

use raft_kv_tests::workspace;

use crate::support::code_of;

/// Each file, and indented below it the definitions of version 1. Files may be renamed; values never change.
const VERSION_1: &str = "\
host/sandbox/src/abi.rs
    const MAX_OPEN_SCANS: usize = 16;
    const MAX_KEY_BYTES: usize = 65_535 + 32;
    const MAX_VALUE_BYTES: usize = 9 << 20;
host/sandbox/src/fuel.rs
    const CALL: u64 = 50;
    const READ: u64 = 200;
    const SEEK: u64 = 2000;
    const COPY: u64 = 20;
    const WRITE: u64 = 400;
    const FREE_FRAME_BYTES: u64 = 4 << 10;
    const FRAME_BYTES_PER_UNIT: u64 = 1 << 10;
    const BYTES_PER_UNIT: u64 = 8;
host/sandbox/src/frame.rs
    const BARE_FRAME_BYTES: u64 = 128;
    const INTEGER_BYTES: u64 = 8;
    const VECTOR_BYTES: u64 = 16;
host/sandbox/src/read_cost.rs
    const MIN_VALUE_BYTES: usize = 4 << 10;
    const FREE_REPEATS: u64 = 8;
host/sandbox/src/limits.rs
    const MAX_RESPONSE_BYTES: usize = 16 << 20;
    const MAX_WRITTEN_BYTES: usize = 64 << 20;
    const MAX_WRITES: usize = 750_000;
    const WRITE_OVERHEAD_BYTES: usize = 96;
    const MAX_OUTPUT_BYTES: usize = 16 << 20;
    const MAX_ENTRY_COST: u64 = 200_000_000;
    const MAX_MESSAGE_BYTES: usize = 4 << 10;
    const MAX_TABLE_ELEMENTS: usize = 100_000;
    const MAX_RECURSION_BYTES: u32 = 2 << 20;
    Limits { fuel_per_command: 100_000_000, memory_bytes: 64 << 20, fresh_instances: false }
host/engine/src/machine/activation.rs
    const MAX_FUEL: u64 = 4_000_000_000;
    const MAX_ROWS: u64 = 500_000;
    const MAX_BYTES: u64 = 256 << 20;
host/engine/src/machine/admission.rs
    const SWEEP_INTERVAL_ENTRIES: u64 = 256;
host/engine/src/machine/sessions.rs
    const MAX_ENTRY_BYTES: usize = 16 << 20;
host/engine/src/machine/sessions/row.rs
    const MAX_OUTCOMES: usize = 1 << 17;
    const MAX_KEPT_BYTES: usize = 16 << 10;
    const REPEATED_BYTES: usize = MAX_KEPT_BYTES;
    const MAX_IN_ROW_BYTES: usize = 64;
    const OUTCOME_BYTES: usize = MAX_IN_ROW_BYTES + 32;
host/engine/src/machine/sessions/sweep.rs
    const ROWS_PER_CREATED: u64 = 4;
    const MIN_ROWS_DUE: u64 = 256;
    const MAX_ENTRY_WEIGHT: usize = 1 << 18;
    const PERIODIC_WEIGHT: usize = 1 << 12;
host/topology/src/record.rs
    const LONGEST_OPEN_MS: u64 = 366 * 24 * 3_600_000;
host/topology/src/shard_change.rs
    const ABSORBED_KEPT: usize = 256;
";

#[test]
fn the_constants_of_version_1_of_the_rules_are_unchanged() {
    let (mut file, mut code) = ("", String::new());
    for line in VERSION_1.lines() {
        match line.strip_prefix("    ") {
            None => (file, code) = (line, code_of(&workspace().join(line))),
            Some(definition) => assert!(
                code.contains(definition),
                "{file} lacks `{definition}`: keep it, and choose another value by a new `Accounting`"
            ),
        }
    }
}
