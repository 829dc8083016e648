//! Whole numbers as programs and spreadsheets write them.

/// A float holds each whole number below this exactly.
const EXACT_BELOW: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;

/// Reads `3600000`, `3600000.0` or `3.6e6`.
///
/// `None` for a fraction, a float that may be rounded, and `1.000`, whose point may separate thousands.
pub fn whole_number(text: &str) -> Option<i128> {
    let text = text.trim();
    if let Ok(number) = text.parse() {
        return Some(number);
    }
    let number: f64 = text.parse().ok().filter(|_| !text.ends_with(".000"))?;
    (number.fract() == 0.0 && number.abs() < EXACT_BELOW).then_some(number as i128)
}
