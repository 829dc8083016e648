//! A group's replicated time, as its leader counts it.
//!
//! Each entry carries the time of its proposal, and values expire by it. It must not depend on the
//! current leader's wall clock: one brief jump ahead would expire them all. So it advances with
//! boot time, and is only slewed towards the time of most nodes ([`ClusterTime`]). Each message of
//! the leader carries the time, so that the next leader can continue from it.
//!
//! Invariants:
//! - the time never goes back, unless an entry set it back: then it goes on from there;
//! - it moves by at most a tenth more than the boot time that has passed. Only after a
//!   start, when nobody knows for how long the group stood still, is the agreed time
//!   taken as it is, or else the time of all nodes that are up, if these agree;
//! - if it is ahead of the agreed time, it moves half as fast.

use std::time::Duration;

use super::{Handover, Replica};
use crate::{
    clock::BootTime,
    cluster_time::ClusterTime,
    planted::planted,
    shared::{AppliedTime, GroupShared},
};

/// A group that is further behind the agreed time takes more than ten minutes to catch up.
const FAR_BEHIND: Duration = Duration::from_secs(60);

/// A reference point of the group's time, from which it advances with boot time.
#[derive(Debug)]
pub(super) struct GroupTime {
    /// A Unix time and the matching boot time; `None` until one is known after a start.
    known: Option<(Duration, BootTime)>,
    /// How often entries had set the group's time back when `known` was noted.
    set_back: u64,
    /// As long as no time is known, entries wait until then for the nodes to agree on one.
    patience: BootTime,
    /// Whether it was far behind the agreed time when that was last known.
    is_far_behind: bool,
}

impl GroupTime {
    /// Starts with an unknown time.
    pub(super) fn new(patience: BootTime) -> Self {
        GroupTime { known: None, set_back: 0, patience, is_far_behind: false }
    }

    /// Renews the deadline on becoming leader. After a start the election takes at least an
    /// election timeout, during which the node may have heard no peer.
    pub(super) fn wait_until(&mut self, patience: BootTime) {
        self.patience = patience;
    }

    /// The time now, at the leader. `agreed` is the cluster's time, if the nodes agree on
    /// one.
    fn advance(
        &mut self,
        now: BootTime,
        agreed: Option<Duration>,
        AppliedTime { time: applied, set_back }: AppliedTime,
    ) -> Duration {
        if set_back != self.set_back {
            self.known = Some((applied, now));
        }
        let time = match (self.known, agreed) {
            (Some((time, at)), _) => drawn(time, now.saturating_sub(at), agreed),
            (None, Some(agreed)) => agreed,
            (None, None) => applied,
        };
        let time = time.max(applied);
        self.note(time, now, set_back);
        time
    }

    fn note(&mut self, time: Duration, now: BootTime, set_back: u64) {
        self.known = Some((time, now));
        self.set_back = set_back;
    }

    /// Whether entries have to wait, because the nodes may agree on the time soon and
    /// nothing else tells how long the group stood still.
    pub(super) fn is_awaited(
        &self,
        replica: &Replica,
        clocks: &ClusterTime,
        now: BootTime,
    ) -> bool {
        replica.is_leader()
            && self.known.is_none()
            && now < self.patience
            && clocks.agreed(now).is_none()
    }

    /// The time of an entry that this leader proposes now, milliseconds since 1970.
    pub(super) fn of_entry(
        &mut self,
        replica: &Replica,
        clocks: &ClusterTime,
        now: BootTime,
    ) -> u64 {
        let applied = replica.shared.time();
        // A new group has no time to go on from.
        let first = || applied.time.is_zero().then(|| clocks.estimate(now));
        // Without this a group that starts before most nodes do would lag by the whole outage.
        // A sole voter, as of a shard that is being created, leads however few nodes it hears.
        let may_follow = || self.known.is_none() && !replica.node.raft.prs().is_singleton();
        let restarted = || clocks.unanimous(now).filter(|_| may_follow());
        let agreed = clocks.agreed(now).or_else(restarted).or_else(first);
        let time = if planted("wall clock of leader") {
            clocks.own()
        } else {
            self.advance(now, agreed, applied)
        };
        replica.shared.time.set_counted(time, now);
        if let Some(agreed) = agreed {
            self.report_lag(replica, agreed.saturating_sub(time));
        }
        millis(time)
    }

    /// Warns once of a time that is far behind: it jumps when all replicas start again.
    fn report_lag(&mut self, replica: &Replica, lag: Duration) {
        let is_far_behind = lag > FAR_BEHIND;
        if is_far_behind && !self.is_far_behind {
            tracing::warn!(
                group = replica.group().0,
                "the group's time is {} s behind the nodes' clocks and catches up slowly; if it is \
                 set, or all replicas restart, it jumps and keys expire that much earlier",
                lag.as_secs()
            );
        }
        self.is_far_behind = is_far_behind;
    }

    /// The time that this leader tells its followers; 0 if it has none to go on from, or has
    /// yet to apply an entry that may have set the time back: followers may have done so.
    pub(super) fn tell(
        &mut self,
        replica: &Replica,
        handover: &Handover,
        clocks: &ClusterTime,
        now: BootTime,
    ) -> u64 {
        let may_be_set_back = !replica.shared.leads_settled()
            || handover.is_at_structural(&replica.shared)
            || handover.holds_back();
        let is_known = self.known.is_some() && !may_be_set_back;
        if is_known { self.of_entry(replica, clocks, now) } else { 0 }
    }

    /// Records the time in a leader's message; 0 means unknown.
    pub(super) fn hear(&mut self, time_ms: u64, shared: &GroupShared, now: BootTime) {
        if time_ms != 0 {
            let time = Duration::from_millis(time_ms);
            self.note(time, now, shared.time().set_back);
            shared.time.set_counted(time, now);
        }
    }

    /// Continues from the applied time, which a new replica inherits from its running parent.
    pub(super) fn go_on(&mut self, shared: &GroupShared, now: BootTime) {
        let AppliedTime { time, set_back } = shared.time();
        if !time.is_zero() {
            self.note(time, now, set_back);
        }
    }
}

/// How far the time of an entry that is proposed now would be behind the agreed time; `None` if either
/// is not known.
pub(crate) fn time_behind(shared: &GroupShared, clocks: &ClusterTime) -> Option<Duration> {
    let ((time, at), now) = (shared.time.counted()?, clocks.boot_time());
    let agreed = clocks.agreed(now)?;
    let time = drawn(time, now.saturating_sub(at), Some(agreed)).max(shared.time().time);
    Some(agreed.saturating_sub(time))
}

/// `time` advanced by `passed`, and slewed towards the agreed time.
fn drawn(time: Duration, passed: Duration, agreed: Option<Duration>) -> Duration {
    let straight = time.saturating_add(passed);
    match agreed {
        Some(agreed) if agreed > straight => agreed.min(straight.saturating_add(passed / 10)),
        Some(agreed) => agreed.max(time.saturating_add(passed / 2)),
        None => straight,
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    /// How far off clocks are.
    const OFF: [Duration; 4] = [
        SECOND,
        Duration::from_secs(120),
        Duration::from_secs(2 * 3600),
        Duration::from_secs(365 * 24 * 3600),
    ];
    /// When the tests take place, since 1970, and since boot.
    const TODAY: Duration = Duration::from_secs(50 * 365 * 24 * 3600);
    const BOOT: BootTime = Duration::from_secs(3600);

    /// A group whose time was right when it was last looked at.
    fn right() -> GroupTime {
        GroupTime { known: Some((TODAY, BOOT)), ..GroupTime::new(BOOT) }
    }

    /// Nothing ever set the time back.
    fn applied(time: Duration) -> AppliedTime {
        AppliedTime { time, set_back: 0 }
    }

    /// How far a group's time comes in ten seconds of boot time, asked for each
    /// millisecond, if the agreed time is a function of what passed.
    fn in_ten_seconds(mut time: GroupTime, agreed: impl Fn(Duration) -> Option<Duration>) -> f64 {
        let (from, _) = time.known.unwrap();
        let mut last = from;
        for millis in 1..=10_000 {
            let passed = Duration::from_millis(millis);
            let now = time.advance(BOOT + passed, agreed(passed), applied(Duration::ZERO));
            assert!(now >= last, "it went back");
            last = now;
        }
        (last - from).as_secs_f64()
    }

    #[test]
    fn time_is_drawn_to_clocks_that_are_ahead_by_a_tenth_at_most() {
        for off in OFF {
            let came = in_ten_seconds(right(), |passed| Some(TODAY + off + passed));
            assert!((came - 11.0).abs() < 0.01, "{off:?}: {came}");
        }
    }

    #[test]
    fn time_goes_half_as_fast_while_it_is_ahead() {
        for off in OFF {
            let came = in_ten_seconds(right(), |passed| Some(TODAY - off + passed));
            let expected = if off == SECOND { 9.0 } else { 5.0 };
            assert!((came - expected).abs() < 0.01, "{off:?}: {came}");
        }
    }

    #[test]
    fn time_goes_on_with_boot_time_if_nobody_agrees_or_the_clocks_stand_still() {
        let came = in_ten_seconds(right(), |_| None);
        assert!((came - 10.0).abs() < 0.001, "{came}");
        let came = in_ten_seconds(right(), |_| Some(TODAY));
        assert!((came - 5.0).abs() < 0.01, "{came}");
    }

    #[test]
    fn the_agreed_time_is_taken_as_it_is_only_after_a_start() {
        for off in OFF {
            let mut started = GroupTime::new(BOOT);
            assert_eq!(started.advance(BOOT, Some(TODAY + off), applied(TODAY)), TODAY + off);
            let later = started.advance(BOOT, Some(TODAY + 2 * off), applied(TODAY));
            assert_eq!(later, TODAY + off, "once only");
            let mut ahead = GroupTime::new(BOOT);
            assert_eq!(
                ahead.advance(BOOT, Some(TODAY - off), applied(TODAY)),
                TODAY,
                "it never goes back"
            );
            let mut alone = GroupTime::new(BOOT);
            assert_eq!(alone.advance(BOOT, None, applied(TODAY)), TODAY, "nobody knows better");
        }
    }

    #[test]
    fn a_group_that_took_another_in_goes_on_from_the_later_time() {
        let mut time = right();
        assert_eq!(
            time.advance(BOOT + SECOND, None, applied(TODAY + 3 * SECOND)),
            TODAY + 3 * SECOND
        );
        assert_eq!(
            time.advance(BOOT + 2 * SECOND, None, applied(TODAY + 3 * SECOND)),
            TODAY + 4 * SECOND
        );
    }

    #[test]
    fn a_group_whose_time_was_set_back_goes_on_from_there() {
        for off in OFF {
            let mut time = right();
            // Its leader told this time before it set it back, and the entries came together.
            time.note(TODAY + off, BOOT, 0);
            let set_back = AppliedTime { time: TODAY, set_back: 1 };
            assert_eq!(time.advance(BOOT + SECOND, None, set_back), TODAY, "set back");
            assert_eq!(time.advance(BOOT + 2 * SECOND, None, set_back), TODAY + SECOND);
        }
    }
}
