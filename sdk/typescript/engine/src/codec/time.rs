//! Times as `JSON.stringify` writes them. General parsers and formatters cost more fuel than the rest of a row.

use std::ops::RangeInclusive;

/// As in `../../src/checks.ts`.
pub const TIMES_MS: RangeInclusive<f64> = -62_167_219_200_000.0..=253_402_300_799_999.0;
const DAY_MS: u64 = 86_400_000;
const FORM: Quoted = *b"\"0000-00-00T00:00:00.000Z\"";
const DAYS_BEFORE_MONTH: [u16; 13] = [0, 31, 59, 90, 120, 151, 181, 212, 243, 273, 304, 334, 365];

type Quoted = [u8; 26];

/// The days from the year 0 to a month, which counts from 0 to 12.
#[inline(always)]
fn days_before(year: u16, month: usize) -> u32 {
    let years = u32::from(year) + u32::from(month >= 2);
    let leap_days = years.div_ceil(4) + years.div_ceil(400) - years.div_ceil(100);
    365 * u32::from(year) + leap_days + u32::from(DAYS_BEFORE_MONTH[month])
}

pub fn read(text: &Quoted) -> Option<f64> {
    macro_rules! number {
        ($($place:literal)*) => {{
            let mut number = 0;
            $(number = 10 * number + char::from(text[$place]).to_digit(10)?;)*
            number
        }};
    }
    macro_rules! has_form {
        ($($place:literal)*) => { $(text[$place] == FORM[$place])&&* };
    }
    let (year, month, day) = (number!(1 2 3 4) as u16, number!(6 7) as usize, number!(9 10));
    let (hour, minute, second) = (number!(12 13), number!(15 16), number!(18 19));
    if !has_form!(0 5 8 11 14 17 20 24 25)
        || !matches!((month, day, hour, minute, second), (1..=12, 1.., ..24, ..60, ..60))
    {
        return None;
    }
    let days = days_before(year, month - 1) + day - 1;
    let ms = ((hour * 60 + minute) * 60 + second) * 1000 + number!(21 22 23);
    (day <= 28 || days < days_before(year, month))
        .then(|| TIMES_MS.start() + f64::from(days) * DAY_MS as f64 + f64::from(ms))
}

/// The time is within `TIMES_MS`.
pub fn write(ms: f64) -> Quoted {
    let ms = (ms - TIMES_MS.start()) as u64;
    let (days, ms) = ((ms / DAY_MS) as u32, (ms % DAY_MS) as u32);
    // Both estimates are right or one too high.
    let mut year = (f64::from(days + 2) / 365.2425) as u16;
    year -= u16::from(days < days_before(year, 0));
    let mut month = (days - days_before(year, 0)) as usize / 29;
    month -= usize::from(days < days_before(year, month));
    let mut text = FORM;
    macro_rules! put {
        ($($number:expr => $($place:literal / $unit:literal)*;)*) => {$(
            let number = $number;
            $(text[$place] += (number / $unit % 10) as u8;)*
        )*};
    }
    put! {
        year => 1/1000 2/100 3/10 4/1;
        month + 1 => 6/10 7/1;
        days - days_before(year, month) + 1 => 9/10 10/1;
        ms / 3_600_000 => 12/10 13/1;
        ms / 60_000 % 60 => 15/10 16/1;
        ms % 60_000 => 18/10_000 19/1000 21/100 22/10 23/1;
    }
    text
}
