//! The constants that decide a command's result. With other values a node would replay its log to another
//! state, so a change needs a new version of the sandbox's `Accounting`.

use super::{record, shard_change};

#[test]
fn the_constants_of_version_1_of_the_rules_are_unchanged() {
    assert_eq!(record::LONGEST_OPEN_MS, 366 * 24 * 3_600_000);
    assert_eq!(shard_change::ABSORBED_KEPT, 256);
}
