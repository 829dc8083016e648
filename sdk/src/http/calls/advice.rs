//! Reads how long a service asks a caller to wait.

use std::time::Duration;

use crate::http::Response;

const LONGEST: Duration = Duration::from_secs(30 * 24 * 3600);
/// A larger `X-RateLimit-Reset` is a Unix time, and a thousand times larger one has milliseconds.
const UNIX_SECONDS: f64 = 1e9;

/// Zero without usable advice. Times count from the response's `Date`, since the service's clock may differ.
pub(super) fn wait_of(response: &Response, now_ms: u64) -> Duration {
    let date = |name| unix_seconds(response.header(name)?);
    let number =
        |name| response.header(name)?.trim().parse().ok().filter(|it: &f64| it.is_finite());
    let now = date("date").unwrap_or(now_ms as f64 / 1000.0);
    let is_used_up = response.header("x-ratelimit-remaining") == Some("0");
    let reset = number("x-ratelimit-reset").filter(|_| is_used_up).map(|reset| match reset {
        ..UNIX_SECONDS => reset,
        _ if reset < 1000.0 * UNIX_SECONDS => reset - now,
        _ => reset / 1000.0 - now,
    });
    let seconds = number("retry-after").or(date("retry-after").map(|then| then - now));
    Duration::from_secs_f64(seconds.or(reset).unwrap_or(0.0).clamp(0.0, LONGEST.as_secs_f64()))
}

/// Reads a date in any of HTTP's three forms (RFC 9110, 5.6.7). Each has the day before the year.
fn unix_seconds(date: &str) -> Option<f64> {
    const MONTHS: [&str; 12] =
        ["Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec", "Jan", "Feb"];
    let numbers = |text: &str, separators: &[char]| -> Vec<i64> {
        text.split(separators).filter_map(|word| word.parse::<u16>().ok()).map(i64::from).collect()
    };
    let [day, year] = numbers(date, &[' ', '-'])[..] else { return None };
    let clock = date.split(' ').find(|word| word.contains(':'))?;
    let [hour, minute, second] = numbers(clock, &[':'])[..] else { return None };
    let month = MONTHS.iter().position(|month| date.contains(month))? as i64;
    let year = match year {
        ..70 => year + 2000,
        70..100 => year + 1900,
        _ => year,
    };
    // Years begin in March here, so that a leap day is a year's last.
    let year = year - i64::from(month >= 10);
    let days = 365 * year + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day;
    Some(((((days - 719_469) * 24 + hour) * 60 + minute) * 60 + second) as f64)
}

/// Says why a call makes no attempts. It is coarse, since equal errors are reported once.
pub(super) fn words(wait: Duration) -> &'static str {
    match wait.as_secs() {
        0..60 => "",
        60..3600 => ", and asked for a pause of minutes",
        3600..86_400 => ", and asked for a pause of hours",
        _ => ", and asked for a pause of a day or more",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_is_read_and_nonsense_is_no_advice() {
        let now = 1_700_000_000_000;
        let slow_clock = ("date", "Tue, 14 Nov 2023 22:12:20 GMT");
        let (after, reset, used_up) =
            ("retry-after", "x-ratelimit-reset", ("x-ratelimit-remaining", "0"));
        let rows: [(&[(&str, &str)], u128); 17] = [
            (&[(after, " 60")], 60_000),
            (&[(after, "0.503")], 503),
            (&[(after, "99999999999999999999")], LONGEST.as_millis()),
            (&[(after, "-5")], 0),
            (&[(after, "NaN")], 0),
            (&[(after, "soon")], 0),
            (&[(after, "Tue, 14 Nov 2023 22:13:30 GMT")], 10_000),
            (&[(after, "Tue, 14 Nov 2023 22:13:30 GMT"), slow_clock], 70_000),
            (&[(after, "Tuesday, 14-Nov-23 22:13:30 GMT")], 10_000),
            (&[(after, "Tue Nov 14 22:13:30 2023")], 10_000),
            (
                &[(after, "Fri Mar  1 00:00:00 2024"), ("date", "Wed Feb 28 00:00:00 2024")],
                172_800_000,
            ),
            (&[(after, "Tue, 14 Nov 2023 22:13:00 GMT")], 0),
            (&[used_up, (reset, "1700000020")], 20_000),
            (&[used_up, (reset, "1700000020000"), slow_clock], 80_000),
            (&[used_up, (reset, "7")], 7_000),
            (&[used_up, (reset, "7"), (after, "1")], 1_000),
            (&[(reset, "1700000020")], 0),
        ];
        for (headers, expected) in rows {
            let add = |response: Response, (name, value): &(&str, &str)| {
                response.with_header(*name, *value)
            };
            let wait = wait_of(&headers.iter().fold(Response::new(429), add), now);
            assert_eq!(wait.as_millis(), expected, "{headers:?}");
        }
    }
}
