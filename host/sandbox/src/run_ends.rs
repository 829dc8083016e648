//! Notices that a callback ends a workflow run. Only the log and the canary depend on that, never a result.
//!
//! The SDK writes a run's summary when it changes. Stored rows keep their form, so this holds for built modules.

use super::host_calls::clip;
use super::subject::split_at;

/// The first byte of a summary's key.
const SUMMARIES: u8 = 11;
/// A summary begins with its status, after the tag of a gradual step.
const STATUS_BYTES: usize = 48;
const ERROR_BYTES: usize = 1024;

/// How a workflow run has ended, unless it was cancelled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunEnd {
    /// It has a result.
    Done,
    /// It has this error: a name and a message.
    Failed(String),
}

impl RunEnd {
    /// The end that a row reports.
    pub(super) fn of(key: &[u8], value: &[u8]) -> Option<Self> {
        key.first().filter(|first| **first == SUMMARIES)?;
        let status = split_at(&value[..value.len().min(STATUS_BYTES)], br#"{"status":""#)?.1;
        if !status.starts_with(b"failed") {
            return status.starts_with(b"done").then_some(Self::Done);
        }
        // A module pays nothing for this search.
        let summary = &value[..value.len().min(8 * ERROR_BYTES)];
        let (name, rest) = split_at(split_at(summary, br#""error":{"name":""#)?.1, MESSAGE)?;
        let message = rest.strip_suffix(br#""}}"#).unwrap_or(rest);
        let error = clip(&[name, b": ", message].concat(), ERROR_BYTES);
        Some(Self::Failed(error.replace("\\\"", "\"")))
    }
}

const MESSAGE: &[u8] = br#"","message":""#;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_summary_of_a_run_that_is_done_or_has_failed_is_an_end() {
        let failed = br#"{"status":"failed","error":{"name":"taken","message":"no \"tea\""}}"#;
        let expected = Some(RunEnd::Failed(r#"taken: no "tea""#.to_owned()));
        assert_eq!(RunEnd::of(b"\x0bk", failed), expected);
        assert_eq!(RunEnd::of(b"\x0bk", &[&[7; 16], &failed[..]].concat()), expected);
        assert_eq!(RunEnd::of(b"\x06k", failed), None);
        assert_eq!(RunEnd::of(b"\x0bk", br#"{"status":"done"}"#), Some(RunEnd::Done));
        assert_eq!(RunEnd::of(b"\x0bk", br#"{"status":"cancelled"}"#), None);
    }
}
