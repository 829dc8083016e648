//! The rules for the attempts, responses and limits of a call to an endpoint, as `docs/operate/endpoints.md` has
//! them. A node and both test kits run this code, so it has no clock and no I/O. Not a public API.

mod advice;
mod answer;
mod attempts;
mod exchange;

use std::time::Duration;

pub use self::answer::{Answer, MAX_RESPONSE_LEN};
pub use self::attempts::{Again, Attempts, End, KEY_LASTS_MS, LONGEST_PAUSE, pause_after};
pub use self::exchange::{Exchange, Step, failure_of};

/// The settings of an endpoint that decide how its calls end.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EndpointSettings {
    /// The time for one attempt; 10 seconds by default.
    pub timeout: Duration,
    /// Further statuses to retry.
    pub retry_statuses: Vec<u16>,
    /// Whether a 503 proves that the service has not acted. A gateway also sends one when its service has.
    pub trust_503: bool,
}

impl Default for EndpointSettings {
    fn default() -> Self {
        Self { timeout: Duration::from_secs(10), retry_statuses: Vec::new(), trust_503: false }
    }
}

impl EndpointSettings {
    /// The time for one attempt of a request that may have a lower limit.
    #[doc(hidden)]
    #[must_use]
    pub fn timeout_with(&self, own_ms: Option<u64>) -> Duration {
        own_ms.map_or(self.timeout, |ms| self.timeout.min(Duration::from_millis(ms)))
    }
}
