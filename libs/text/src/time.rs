//! Times that people can paste into a command.

use std::time::{Duration, UNIX_EPOCH};

/// The end of the year 9999, the last time that RFC 3339 can show.
const LAST_UNIX_MS: u64 = 253_402_300_799_999;

/// Milliseconds since 1970 in UTC, such as `2026-05-04T09:30:00.125Z`.
pub fn rfc3339_millis(unix_ms: u64) -> String {
    let time = UNIX_EPOCH + Duration::from_millis(unix_ms.min(LAST_UNIX_MS));
    humantime::format_rfc3339_millis(time).to_string()
}
