//! Sizes as people write them: on command lines, in variables and in the node's file.

/// The units and their sizes. Kubernetes writes the binary ones without the `B`.
const UNITS: [(&str, u64); 14] = [
    ("", 1),
    ("B", 1),
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("TiB", 1 << 40),
    ("Ki", 1 << 10),
    ("Mi", 1 << 20),
    ("Gi", 1 << 30),
    ("Ti", 1 << 40),
    ("kB", 1_000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
    ("TB", 1_000_000_000_000),
];

/// A text that is not a size.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{given:?} is not a size: write a whole number of bytes, alone or with KiB, MiB, GiB, TiB, kB, \
     MB, GB or TB, such as 256MiB; the limit is 2^64 - 1 bytes"
)]
#[non_exhaustive]
pub struct InvalidSize {
    /// The first 40 characters of the text.
    pub given: String,
}

/// Reads a whole number of bytes, alone or with a unit: `KiB`, `MiB`, `GiB` and `TiB` are powers of
/// 1,024, and `kB`, `MB`, `GB` and `TB` of 1,000.
///
/// # Errors
/// If the text has another form, or is more than 2⁶⁴ − 1 bytes. `5M` and `5Mb` are refused as ambiguous.
pub fn parse(text: &str) -> Result<u64, InvalidSize> {
    let invalid = || InvalidSize { given: text.chars().take(40).collect() };
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let may_be_bits = unit.starts_with(char::is_uppercase) && unit.ends_with('b');
    let found = UNITS.iter().find(|(name, _)| name.eq_ignore_ascii_case(unit) && !may_be_bits);
    let (_, unit_bytes) = found.ok_or_else(invalid)?;
    let number = number.trim_end().parse::<u64>().ok();
    number.and_then(|number| number.checked_mul(*unit_bytes)).ok_or_else(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_is_a_whole_number_with_an_unambiguous_unit_or_none() {
        for (text, bytes) in [
            ("0", 0),
            ("+7", 7),
            ("7B", 7),
            ("2KiB", 2048),
            ("256 MiB", 268_435_456),
            ("512Mi", 536_870_912),
            ("4gib", 4_294_967_296),
            ("1TiB", 1_099_511_627_776),
            ("2KB", 2000),
            ("5mb", 5_000_000),
            ("18446744073709551615", u64::MAX),
        ] {
            assert_eq!(parse(text), Ok(bytes), "{text}");
        }
        for text in ["", "MiB", "1.5MiB", "5M", "5Mb", "-1", "1,000", "1e6", "16777216TiB"] {
            assert_eq!(parse(text).unwrap_err().given, text);
        }
    }
}
