//! The text form of a TTL, on the command line and in HTTP.

use std::time::Duration;

use crate::duration;

/// A text that is not a valid TTL.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{text:?} is not a time to live: write a whole number above 0 and its unit, ms, s, m, h or d, \
     such as 30s"
)]
pub struct InvalidTtl {
    text: String,
}

/// Reads a whole number and its unit, `ms`, `s`, `m`, `h` or `d`, such as `30s`.
///
/// # Errors
/// If it is something else, zero, or too long to be counted in milliseconds.
pub fn parse_ttl(text: &str) -> Result<Duration, InvalidTtl> {
    let ttl = duration::parse(text).ok().filter(|ttl| !ttl.is_zero());
    ttl.ok_or_else(|| InvalidTtl { text: text.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_has_a_unit() {
        let read = |text| parse_ttl(text).map(|ttl| ttl.as_millis());
        assert_eq!(read("1ms"), Ok(1));
        assert_eq!(read("30s"), Ok(30_000));
        assert_eq!(read("5m"), Ok(300_000));
        assert_eq!(read("2h"), Ok(7_200_000));
        assert_eq!(read("1d"), Ok(86_400_000));
    }

    #[test]
    fn what_is_no_time_to_live_is_refused_with_an_example() {
        let texts = ["", "30", "s", "0s", "-1s", "1.5s", " 1s", "1 s", "1S", "1w", "1sm"];
        for text in texts.into_iter().chain(["99999999999999999999s", "18446744073709551615d"]) {
            let error = parse_ttl(text).unwrap_err().to_string();
            assert!(error.contains("30s") && error.contains(text), "{text}: {error}");
        }
    }
}
