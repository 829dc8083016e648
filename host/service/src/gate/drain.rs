//! Keeps transactions from taking new locks for a while. Their coordinators release what they hold, and retry.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use raft_lite::GroupId;

use super::Gate;
use crate::retry::backoff;

/// How long a drain waits for the present locks. That suffices for the recovery of most.
const LONGEST_DRAIN: Duration = Duration::from_secs(2);

/// `Prepare`s that are refused.
pub(super) struct Ban {
    groups: BTreeSet<GroupId>,
    drain: u64,
    until: Instant,
}

impl Gate {
    fn ban(&self, groups: BTreeSet<GroupId>, drain: u64, time: Duration) {
        let (mut bans, now) = (self.bans.lock(), Instant::now());
        bans.retain(|ban| now < ban.until && (ban.drain != drain || ban.groups != groups));
        bans.push(Ban { groups, drain, until: now + time });
    }

    pub(super) fn is_banned(&self, group: GroupId, now: Instant) -> bool {
        let mut bans = self.bans.lock();
        bans.retain(|ban| now < ban.until);
        bans.iter().any(|ban| ban.groups.contains(&group))
    }

    /// Whether the group is led here, and has or expects a lock.
    fn is_busy(&self, group: GroupId) -> bool {
        let queues = self.stripe(group).queues.lock();
        let expects = queues.get(&group).is_some_and(|queue| !queue.is_idle());
        (expects || self.has_locks(group)) && self.exit.leads(group)
    }

    /// Refuses new locks in these groups, and waits for the end of those in the ones that this node leads. They then
    /// stay without locks for `time`, or until [`end_drain`](Self::end_drain). The error is a group that has one.
    pub(crate) async fn drain_locks(
        &self,
        id: u64,
        groups: BTreeSet<GroupId>,
        time: Duration,
    ) -> Result<(), GroupId> {
        self.drain_locks_within(id, groups, (LONGEST_DRAIN, time)).await
    }

    /// The same with another limit on the wait.
    pub(crate) async fn drain_locks_within(
        &self,
        id: u64,
        groups: BTreeSet<GroupId>,
        (wait, time): (Duration, Duration),
    ) -> Result<(), GroupId> {
        let (began, mut pauses) = (Instant::now(), backoff());
        // Repeated drains for a lock that stays would stop the transactions of all other slots.
        for &group in groups.iter().filter(|group| self.is_busy(**group)) {
            let marks = self.machine.shard(group).map(|shard| shard.locks().all());
            if marks.iter().flatten().any(|mark| mark.since.elapsed() > LONGEST_DRAIN) {
                return Err(group);
            }
        }
        self.ban(groups.clone(), id, wait + time);
        for group in groups {
            while self.is_busy(group) {
                if began.elapsed() > wait {
                    self.end_drain(id);
                    return Err(group);
                }
                pauses.wait().await;
            }
        }
        Ok(())
    }

    pub(crate) fn end_drain(&self, id: u64) {
        self.bans.lock().retain(|ban| ban.drain != id);
    }
}
