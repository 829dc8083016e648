//! Times and dates as keys of tables. chrono's and jiff's have the same bytes, so a version can change its crate.

use chrono::{DateTime, Datelike, NaiveDate, Utc};

use crate::storage::{Key, KeyBytes};

/// Makes a type a key with the bytes of a tuple.
macro_rules! key {
    ($kind:ty, |$own:ident| $parts:expr, |$($part:ident),*| $made:expr) => {
        impl KeyBytes for $kind {
            fn encode_key(&self, bytes: &mut Vec<u8>) {
                let $own = self;
                $parts.encode_key(bytes);
            }
        }

        impl Key for $kind {
            type First = Self;

            fn decode_key(bytes: &mut &[u8]) -> Option<Self> {
                let ($($part),*) = Key::decode_key(bytes)?;
                $made
            }
        }
    };
}

key!(DateTime<Utc>, |time| (time.timestamp(), time.timestamp_subsec_nanos()), |seconds, nanos| {
    Self::from_timestamp(seconds, nanos)
});

key!(NaiveDate, |date| (date.year(), date.month() as i8, date.day() as i8), |year, month, day| {
    Self::from_ymd_opt(year, i8::cast_unsigned(month).into(), i8::cast_unsigned(day).into())
});

#[cfg(feature = "jiff")]
mod of_jiff {
    use jiff::Timestamp;
    use jiff::civil::{Date, DateTime, Time};

    use super::{Key, KeyBytes};

    /// jiff gives a time before 1970 a negative fraction, and chrono a positive one.
    fn parts(time: &Timestamp) -> (i64, u32) {
        let nanos = time.subsec_nanosecond();
        (time.as_second() - i64::from(nanos < 0), nanos.rem_euclid(1_000_000_000).cast_unsigned())
    }

    key!(Timestamp, |time| parts(time), |seconds, nanos| {
        Self::new(seconds, u32::cast_signed(nanos)).ok()
    });

    key!(Date, |date| (i32::from(date.year()), date.month(), date.day()), |year, month, day| {
        Self::new(<i16 as TryFrom<i32>>::try_from(year).ok()?, month, day).ok()
    });

    key!(
        Time,
        |time| (time.hour(), time.minute(), time.second(), time.subsec_nanosecond()),
        |hour, minute, second, nanos| Self::new(hour, minute, second, nanos).ok()
    );

    key!(DateTime, |time| (time.date(), time.time()), |date, time| {
        Some(Self::from_parts(date, time))
    });
}
