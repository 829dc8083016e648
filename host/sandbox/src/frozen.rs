//! The constants that decide a command's result. With other values a node would replay its log to another
//! state, so a change needs a new version of the sandbox's `Accounting`.

use super::{abi, events, frame, fuel, limits, read_cost};

#[test]
fn the_constants_of_the_rules_are_unchanged() {
    assert_eq!(abi::MAX_OPEN_SCANS, 16);
    assert_eq!(abi::MAX_KEY_BYTES, 65_535 + 32);
    assert_eq!(abi::MAX_VALUE_BYTES, 9 << 20);
    assert_eq!(abi::MAX_TOPIC_BYTES, 65_536);
    assert_eq!(abi::MAX_EVENT_DATA_BYTES, 9 << 20);
    assert_eq!(events::HEADER_LEN, 24);
    assert_eq!(limits::MAX_EMITTED_BYTES, 12 << 20);
    assert_eq!(fuel::CALL, 50);
    assert_eq!(fuel::READ, 200);
    assert_eq!(fuel::SEEK, 2000);
    assert_eq!(fuel::COPY, 20);
    assert_eq!(fuel::WRITE, 400);
    assert_eq!(fuel::FREE_FRAME_BYTES, 4 << 10);
    assert_eq!(fuel::FRAME_BYTES_PER_UNIT, 1 << 10);
    assert_eq!(fuel::BYTES_PER_UNIT, 8);
    assert_eq!(frame::BARE_FRAME_BYTES, 128);
    assert_eq!(frame::INTEGER_BYTES, 8);
    assert_eq!(frame::VECTOR_BYTES, 16);
    assert_eq!(read_cost::MIN_VALUE_BYTES, 4 << 10);
    assert_eq!(read_cost::FREE_REPEATS, 8);
    assert_eq!(limits::MAX_RESPONSE_BYTES, 16 << 20);
    assert_eq!(limits::MAX_WRITTEN_BYTES, 64 << 20);
    assert_eq!(limits::MAX_WRITES, 750_000);
    assert_eq!(limits::WRITE_OVERHEAD_BYTES, 96);
    assert_eq!(limits::MAX_OUTPUT_BYTES, 16 << 20);
    assert_eq!(limits::MAX_ENTRY_COST, 200_000_000);
    assert_eq!(limits::MAX_MESSAGE_BYTES, 4 << 10);
    assert_eq!(limits::MAX_TABLE_ELEMENTS, 100_000);
    assert_eq!(limits::MAX_RECURSION_BYTES, 2 << 20);
    assert_eq!(limits::MAX_DEEP_RECURSION_BYTES, 64 << 20);
    assert_eq!(fuel::RANDOM_BLOCK, 200);
    let limits::Limits { fuel_per_command, memory_bytes, fresh_instances } = Default::default();
    assert_eq!((fuel_per_command, memory_bytes, fresh_instances), (100_000_000, 64 << 20, false));
}
