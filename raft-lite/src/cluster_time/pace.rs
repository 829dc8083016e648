//! Detects that this node's boot time advances more slowly than its peers'.
//!
//! Boot time pauses while a running virtual machine is migrated, saved or restored, and a lease
//! then seems to last longer than it does. The machine cannot see that, but each node heartbeat
//! bounds how far its sender's boot time is ahead of this node's:
//! - on arrival, the sender's time is *at least* the heartbeat's timestamp;
//! - when the echoed heartbeat was sent, the sender's time was *at most* its time on receiving it.
//!
//! If the current lower bound exceeds an earlier upper bound, this node's clock has lost the
//! difference. No message delay can have that effect.
//!
//! A stop is noticed only afterwards, with the first signs that arrive: until then, and at
//! most for the rest of the lease, a leader may answer stale reads. Nor is it noticed that
//! the clock of a single other voter runs fast. So leases still rest on the assumption that
//! machines do not stand still; that is why they are off by default.

use std::time::Duration;

use super::micros;
use crate::{clock::BootTime, message::ClockSign};

/// A clock may lose this part of an election timeout, or of the time that passed if that is
/// longer. It is half of what a lease keeps back for clocks.
const TOLERATED_PART: u32 = 20;
/// A machine that paused may soon pause again, so it counts as slow for this long.
const CAUTION: Duration = Duration::from_secs(10);

/// The rate of this node's boot time relative to one peer's.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pace {
    /// The upper bound of the peer's lead, in microseconds, and when it was recorded.
    most: Option<(i64, BootTime)>,
    /// When it last showed that this node's clock had lost too much.
    lost_at: Option<BootTime>,
}

impl Pace {
    /// Records a heartbeat, with its round trip if known. Returns whether it shows that this node's
    /// clock has lost too much.
    pub(super) fn heard(
        &mut self,
        sign: &ClockSign,
        trip_us: Option<i64>,
        now: BootTime,
        election_timeout: Duration,
    ) -> bool {
        if sign.echoed_us == 0 {
            // The peer has restarted, perhaps on another machine.
            self.most = None;
        }
        let shown = i64::try_from(sign.boot_us).unwrap_or(i64::MAX);
        let least = shown.saturating_sub(micros(now));
        let has_lost = self.most.is_some_and(|(most, since)| {
            let passed = now.saturating_sub(since).max(election_timeout);
            least.saturating_sub(most) > micros(passed / TOLERATED_PART)
        });
        if has_lost {
            self.lost_at = Some(now);
        }
        if let Some(trip_us) = trip_us {
            let most = least.saturating_add(trip_us);
            let is_better = |(before, since)| most < before || now >= since + election_timeout;
            if self.most.is_none_or(is_better) {
                self.most = Some((most, now));
            }
        }
        has_lost
    }

    /// Whether this node's clock has lost too much lately.
    pub(super) fn is_slow(&self, now: BootTime) -> bool {
        self.lost_at.is_some_and(|at| now.saturating_sub(at) < CAUTION)
    }
}
