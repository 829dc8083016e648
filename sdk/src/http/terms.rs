//! The key and the limits of a request. Limits travel as headers whose names begin with `$`, which no endpoint gets.

use super::Request;

pub(crate) const WITHIN: &str = "$within";
pub(crate) const DEADLINE: &str = "$deadline";
pub(crate) const ATTEMPTS: &str = "$attempts";
pub(crate) const TIMEOUT: &str = "$timeout";
const KEY: &str = "idempotency-key";

/// The parts of a request that say how it is made, and not what it asks for.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Terms {
    /// The plugin's own idempotency key.
    pub key: Option<String>,
    /// No attempt begins from this time on.
    pub deadline_ms: Option<u64>,
    pub attempts: Option<u64>,
    pub timeout_ms: Option<u64>,
}

pub(crate) fn is_term(name: &str) -> bool {
    name.starts_with('$') || name.eq_ignore_ascii_case(KEY)
}

impl Request {
    /// Removes the terms of a checked request that was sent at this time. Of two limits the lower one holds.
    #[doc(hidden)]
    pub fn take_terms(&mut self, sent_ms: u64) -> Terms {
        let mut terms = Terms::default();
        for (name, value) in self.headers.extract_if(.., |(name, _)| is_term(name)) {
            let (limit, since) = match &*name {
                WITHIN => (&mut terms.deadline_ms, sent_ms),
                DEADLINE => (&mut terms.deadline_ms, 0),
                ATTEMPTS => (&mut terms.attempts, 0),
                TIMEOUT => (&mut terms.timeout_ms, 0),
                _ => {
                    terms.key = Some(value);
                    continue;
                }
            };
            let given = value.parse().ok().map(|number| since.saturating_add(number));
            *limit = limit.iter().copied().chain(given).min();
        }
        terms
    }
}

/// Checks the headers for which [`is_term`] holds.
pub(super) fn check(headers: &[(String, String)]) -> Result<(), String> {
    let mut has_key = false;
    for (name, value) in headers.iter().filter(|(name, _)| is_term(name)) {
        let problem = match (&**name, value.parse::<u64>()) {
            (WITHIN | DEADLINE, Ok(_)) | (ATTEMPTS | TIMEOUT, Ok(1..)) => continue,
            (WITHIN | DEADLINE, _) => "the deadline must be a whole number of milliseconds",
            (ATTEMPTS, _) => "the attempts must be a whole number from 1",
            (TIMEOUT, _) => "the timeout must be a whole number of milliseconds from 1",
            _ if name.starts_with('$') => super::HEADER_NAME_RULE,
            _ if std::mem::replace(&mut has_key, true) => "a request has one Idempotency-Key",
            _ if value.trim().is_empty() => "the Idempotency-Key is empty",
            _ if value.bytes().any(|byte| byte.is_ascii_control()) => {
                "the Idempotency-Key has a line break or another control character"
            }
            _ => continue,
        };
        return Err(problem.into());
    }
    Ok(())
}
