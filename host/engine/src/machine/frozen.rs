//! The constants that decide a command's result. With other values a node would replay its log to another
//! state, so a change needs a new version of the sandbox's `Accounting`.

use super::{activation, admission, sessions};

#[test]
fn the_constants_of_version_1_of_the_rules_are_unchanged() {
    assert_eq!(activation::MAX_FUEL, 4_000_000_000);
    assert_eq!(activation::MAX_ROWS, 500_000);
    assert_eq!(activation::MAX_BYTES, 256 << 20);
    assert_eq!(admission::SWEEP_INTERVAL_ENTRIES, 256);
    assert_eq!(sessions::MAX_ENTRY_BYTES, 16 << 20);
    assert_eq!(sessions::row::MAX_OUTCOMES, 1 << 17);
    assert_eq!(sessions::row::MAX_KEPT_BYTES, 16 << 10);
    assert_eq!(sessions::row::REPEATED_BYTES, 16 << 10);
    assert_eq!(sessions::row::MAX_IN_ROW_BYTES, 64);
    assert_eq!(sessions::row::OUTCOME_BYTES, 96);
    assert_eq!(sessions::sweep::ROWS_PER_CREATED, 4);
    assert_eq!(sessions::sweep::MIN_ROWS_DUE, 256);
    assert_eq!(sessions::sweep::MAX_ENTRY_WEIGHT, 1 << 18);
    assert_eq!(sessions::sweep::PERIODIC_WEIGHT, 1 << 12);
}
