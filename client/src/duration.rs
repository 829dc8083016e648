//! Durations as people write them: in HTTP parameters, on command lines and in the node's file.

use std::time::Duration;

/// The units and their lengths in milliseconds, the longest first.
const UNITS: [(&str, u64); 5] =
    [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];

/// A text that is not a duration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{given:?} is not a duration: write a whole number with ms, s, m, h or d, such as 30s or 500ms"
)]
pub struct InvalidDuration {
    /// The first 40 characters of the text.
    pub given: String,
}

/// Reads a whole number followed by `ms`, `s`, `m`, `h` or `d`.
///
/// # Errors
/// If the text has another form, or is more than 2⁶⁴ − 1 milliseconds.
pub fn parse(text: &str) -> Result<Duration, InvalidDuration> {
    let invalid = || InvalidDuration { given: text.chars().take(40).collect() };
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, unit) = text.split_at(digits);
    let (_, unit_ms) = UNITS.iter().find(|(name, _)| *name == unit).ok_or_else(invalid)?;
    let ms = number.parse::<u64>().ok().and_then(|number| number.checked_mul(*unit_ms));
    ms.map(Duration::from_millis).ok_or_else(invalid)
}

/// Like [`parse`], but a number without a unit is seconds.
///
/// # Errors
/// As [`parse`].
pub fn parse_or_seconds(text: &str) -> Result<Duration, InvalidDuration> {
    parse(text)
        .or_else(|error| parse(&format!("{text}s")).ok().filter(|_| is_bare(text)).ok_or(error))
}

fn is_bare(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Writes a duration, cut to milliseconds, in the largest unit that divides it. [`parse`] reads it.
pub fn format(duration: Duration) -> String {
    let ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    match UNITS.iter().find(|(_, unit_ms)| ms >= *unit_ms && ms.is_multiple_of(*unit_ms)) {
        Some((unit, unit_ms)) => format!("{}{unit}", ms / unit_ms),
        None => "0s".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_a_whole_number_and_a_unit() {
        for (text, ms) in [("0s", 0), ("1500ms", 1_500), ("90s", 90_000), ("2d", 172_800_000)] {
            assert_eq!(parse(text), Ok(Duration::from_millis(ms)));
            assert_eq!(format(Duration::from_millis(ms)), text);
        }
        for text in ["", "s", "5", "1.5s", "-1s", "+1s", "1 s", "1h30m", "18446744073709551615s"] {
            assert_eq!(parse(text), Err(InvalidDuration { given: text.to_owned() }));
        }
    }

    #[test]
    fn a_bare_number_is_seconds_where_that_is_asked_for() {
        assert_eq!(parse_or_seconds("5"), Ok(Duration::from_secs(5)));
        assert_eq!(parse_or_seconds("5m"), Ok(Duration::from_secs(300)));
        assert_eq!(parse_or_seconds("5x").unwrap_err().given, "5x");
    }
}
