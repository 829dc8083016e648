//! The two sizes of a costly test: small for `make test`, and full with `RAFTKV_TEST_FULL=1`.

use std::env;

/// The value for this run's size.
pub fn sized<T>(small: T, full: T) -> T {
    match env::var("RAFTKV_TEST_FULL").as_deref() {
        Err(_) | Ok("" | "0") => small,
        Ok("1") => full,
        Ok(other) => panic!("RAFTKV_TEST_FULL is {other:?}; it has to be 0 or 1"),
    }
}
