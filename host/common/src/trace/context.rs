//! The header `traceparent` of W3C Trace Context, <https://www.w3.org/TR/trace-context/>, section 3.2.

/// The name of the HTTP header, and of the gRPC metadata.
pub const TRACEPARENT: &str = "traceparent";
/// The flag that says that the sender records the trace.
pub(super) const SAMPLED: u8 = 1;

/// A span of a sampled trace. Neither id is 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpanContext {
    /// The trace.
    pub trace_id: u128,
    /// The span.
    pub span_id: u64,
}

impl SpanContext {
    /// The header that names this span as the parent.
    pub fn traceparent(self) -> String {
        format!("00-{:032x}-{:016x}-01", self.trace_id, self.span_id)
    }
}

/// The trace that a request comes with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parent {
    /// It has no valid header.
    None,
    /// Its sender does not record the trace.
    NotSampled,
    /// Its sender records this span.
    Sampled(SpanContext),
}

impl Parent {
    /// Reads a header. An invalid one counts as absent.
    pub fn parse(header: &[u8]) -> Parent {
        match read(header) {
            Some((context, flags)) if flags & SAMPLED != 0 => Parent::Sampled(context),
            Some(_) => Parent::NotSampled,
            None => Parent::None,
        }
    }

    /// The sender's span, if the sender records it.
    pub fn sampled(self) -> Option<SpanContext> {
        match self {
            Parent::Sampled(context) => Some(context),
            Parent::None | Parent::NotSampled => None,
        }
    }
}

/// The ids and the flags of a valid header.
pub(super) fn read(header: &[u8]) -> Option<(SpanContext, u8)> {
    let mut fields = header.split(|byte| *byte == b'-');
    let mut next = |digits| hex(fields.next()?, digits);
    let (version, trace_id, span_id, flags) = (next(2)?, next(32)?, next(16)?, next(2)?);
    // Later versions may append fields.
    let has_excess = version == 0 && fields.next().is_some();
    if version == 0xff || has_excess || trace_id == 0 || span_id == 0 {
        return None;
    }
    let context = SpanContext { trace_id, span_id: u64::try_from(span_id).ok()? };
    Some((context, u8::try_from(flags).ok()?))
}

/// A number of exactly this many lower-case hex digits, at most 32.
fn hex(field: &[u8], digits: usize) -> Option<u128> {
    let append = |number: u128, byte: &u8| {
        let digit = char::from(*byte).to_digit(16).filter(|_| !byte.is_ascii_uppercase())?;
        Some((number << 4) | u128::from(digit))
    };
    if field.len() == digits { field.iter().try_fold(0, append) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    fn parse(header: &str) -> Parent {
        Parent::parse(header.as_bytes())
    }

    #[test]
    fn a_header_is_read_and_written() {
        let context = parse(HEADER).sampled().unwrap();
        assert_eq!(context.span_id, 0xb7ad_6b71_6920_3331);
        assert_eq!(context.traceparent(), HEADER);
        assert_eq!(parse(&HEADER.replace("-01", "-02")), Parent::NotSampled);
        assert_eq!(parse(&format!("01{}-more", &HEADER[2..])), Parent::Sampled(context));
    }

    #[test]
    fn an_invalid_header_counts_as_absent() {
        for header in [
            String::new(),
            HEADER.to_uppercase(),
            HEADER[..54].to_owned(),
            format!("{HEADER}-more"),
            format!("ff{}", &HEADER[2..]),
            HEADER.replace("-0a", "-+a"),
            HEADER.replace("b7ad6b7169203331", &"0".repeat(16)),
            HEADER.replace("0af7651916cd43dd8448eb211c80319c", &"0".repeat(32)),
        ] {
            assert_eq!(parse(&header), Parent::None, "{header}");
        }
    }
}
