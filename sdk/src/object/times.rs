//! Reads a time as chrono's `Deserialize` does, but tries the strict parser first, which takes far less fuel.

use std::any::{Any, TypeId};
use std::fmt;

use chrono::{DateTime, Utc};
use serde::de::{Deserialize, Deserializer, Error, Visitor};

/// `T` is any type that is written `DateTime<Utc>`: a macro sees only names.
pub fn read_time<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + 'static,
{
    if TypeId::of::<T>() != TypeId::of::<DateTime<Utc>>() {
        return T::deserialize(deserializer);
    }
    let time: &mut dyn Any = &mut Some(deserializer.deserialize_str(TimeVisitor)?);
    Ok(time.downcast_mut().and_then(Option::take).expect("the types are the same"))
}

struct TimeVisitor;

impl Visitor<'_> for TimeVisitor {
    type Value = DateTime<Utc>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an RFC 3339 formatted date and time string")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        let time = DateTime::parse_from_rfc3339(text).or_else(|_| text.parse());
        time.map(|time| time.to_utc()).map_err(E::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_errors_are_those_of_chrono() {
        let days = ["2027-01-04", "2027-02-30", "+12027-1-4", "0000-01-01", "9999-12-31"];
        let times = ["T01:02:03", "t23:59:60.5", " 01:02:03.1234567891", "T24:00:00", "T1:2:3", ""];
        let zones = ["Z", "z", "+05:30", "-00:00", "\u{2212}01:00", "+23:59", "+24:00", " UTC", ""];
        let mut texts = vec!["7".to_owned(), "null".to_owned()];
        for (day, time) in days.iter().flat_map(|day| times.map(|time| (day, time))) {
            texts.extend(zones.map(|zone| format!(r#""{day}{time}{zone}""#)));
        }
        for json in texts {
            let read = read_time(&mut serde_json::Deserializer::from_str(&json));
            let both = [read, serde_json::from_str::<DateTime<Utc>>(&json)];
            let [read, expected] = both.map(|one| one.map_err(|error| error.to_string()));
            assert_eq!(read, expected, "{json}");
        }
        let other: u8 = read_time(&mut serde_json::Deserializer::from_str("7")).unwrap();
        assert_eq!(other, 7);
    }
}
