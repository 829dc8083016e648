//! A caller's trace on its way through commands and messages to an endpoint, also if this node records no spans.
//!
//! In a log and in a letter it is the trace id (16 bytes), the parent's span id (8), the flags and the `tracestate`.

use bytes::Bytes;

use super::{
    context::{SAMPLED, SpanContext, read},
    state,
};

/// "Sampled" and "random". Unknown flags must not be passed on.
const KNOWN_FLAGS: u8 = SAMPLED | 2;

tokio::task_local! {
    static CARRIED: CallerTrace;
}

/// The trace context that a caller gave.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallerTrace {
    parent: SpanContext,
    flags: u8,
    state: Bytes,
}

impl CallerTrace {
    /// Reads the values of both headers. None if the `traceparent` is invalid.
    pub fn parse(traceparent: &[u8], tracestate: &[u8]) -> Option<Self> {
        let (parent, flags) = read(traceparent)?;
        let state = Bytes::from(state::passed_on(tracestate));
        Some(CallerTrace { parent, flags: flags & KNOWN_FLAGS, state })
    }

    /// Makes it the trace of the commands that `work` proposes.
    pub fn around<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CARRIED.scope(self, work)
    }

    /// The stored form of this task's trace, if it has one. Its parent is the node's own span, if there is one.
    #[inline]
    pub fn encode_current() -> Option<Bytes> {
        let encode = |trace: &CallerTrace| {
            let SpanContext { trace_id, span_id } = super::current().unwrap_or(trace.parent);
            let (trace_id, span_id) = (trace_id.to_be_bytes(), span_id.to_be_bytes());
            Bytes::from([&trace_id[..], &span_id[..], &[trace.flags], &trace.state[..]].concat())
        };
        CARRIED.try_with(encode).ok()
    }

    /// Reads the stored form. None if it is empty.
    pub fn decode(stored: &Bytes) -> Option<Self> {
        let (trace_id, rest) = stored.split_first_chunk()?;
        let (span_id, rest) = rest.split_first_chunk()?;
        let (flags, state) = rest.split_first()?;
        let (trace_id, span_id) = (u128::from_be_bytes(*trace_id), u64::from_be_bytes(*span_id));
        let parent = SpanContext { trace_id, span_id };
        Some(CallerTrace { parent, flags: *flags, state: stored.slice_ref(state) })
    }

    /// Its parent, if the caller records the trace.
    pub fn sampled(&self) -> Option<SpanContext> {
        (self.flags & SAMPLED != 0).then_some(self.parent)
    }

    /// The header for a call that is made within `span`, or else directly below the parent.
    pub fn traceparent(&self, span: Option<SpanContext>) -> String {
        let SpanContext { trace_id, span_id } = span.unwrap_or(self.parent);
        format!("00-{trace_id:032x}-{span_id:016x}-{:02x}", self.flags)
    }

    /// The other header; empty for none.
    pub fn tracestate(&self) -> &[u8] {
        &self.state
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDS: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331";

    async fn passed_on(flags: &str, state: &str) -> (String, Vec<u8>) {
        let trace = CallerTrace::parse(format!("{IDS}-{flags}").as_bytes(), state.as_bytes());
        let stored = trace.unwrap().around(async { CallerTrace::encode_current() }).await;
        let trace = CallerTrace::decode(&stored.unwrap()).unwrap();
        (trace.traceparent(None), trace.tracestate().to_vec())
    }

    #[tokio::test]
    async fn known_flags_and_a_short_state_are_passed_on() {
        assert_eq!(passed_on("00", "a=1,b=2").await, (format!("{IDS}-00"), b"a=1,b=2".to_vec()));
        assert_eq!(passed_on("ff", &"a".repeat(513)).await, (format!("{IDS}-03"), Vec::new()));
        assert_eq!(passed_on("01", "a=ü").await, (format!("{IDS}-01"), Vec::new()));
        assert_eq!(CallerTrace::parse(b"nonsense", b"a=1"), None);
        assert_eq!(CallerTrace::encode_current(), None);
    }
}
