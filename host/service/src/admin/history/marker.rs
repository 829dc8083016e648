//! Takes the routine marks, and reports how this node's history stands.
//!
//! A keyspace is marked some seconds after its first change, and after each new point of this node, so that an idle
//! keyspace's last mark does not expire. A node that leads a changed shard is due first, and its mark ends the other
//! nodes' wait. An idle node sends nothing.
//!
//! A mark of several shards pauses writes. The keyspace's last pause sets the rest after it and the limit of the next
//! one. All its nodes have seen that pause, so they share the rest.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use futures::FutureExt;
use raft_kv_common::beat::next_beat;
use raft_kv_proto::v1::{CutOrder, cut_order::Purpose};
use raft_kv_storage::{HistoryLack, count};
use tokio::{sync::Semaphore, task::JoinSet};

use super::{ASKED_PAUSE_MS, HistoryFront};
use crate::{KeyspaceId, ShardRoute, metrics::HistoryFigures, view::keyspace_name};

const BEAT: Duration = Duration::from_secs(1);
/// The time from a change to its mark, at a node that leads the shard and at the others.
const LEADERS_WAIT: Duration = Duration::from_secs(4);
const FOLLOWERS_WAIT: Duration = Duration::from_secs(6);
/// A pause may take this long, or [`PAUSE_TIMES`] as long as the last one, up to that of a mark that is asked for.
const LEAST_PAUSE_LIMIT_MS: u32 = 100;
/// One pause that ran out allows the longest, so the second attempt succeeds before the keyspace has a gap.
const PAUSE_TIMES: u32 = ASKED_PAUSE_MS / LEAST_PAUSE_LIMIT_MS;
/// The next attempt waits this many times as long as writes were paused.
const REST_TIMES: u32 = 20;
const LONGEST_BACKOFF: Duration = Duration::from_secs(30);
/// One cut covers the keyspaces that grants join, unless they are more.
const MOST_JOINED: usize = 32;
/// The attempts under way on a node, and those of them that pause writes.
const MOST_ATTEMPTS: usize = 512;
const MOST_CUTS: usize = 16;
/// The blocking threads of the other attempts. They wait while a point is removed, and requests share their pool.
const MOST_THREADS: usize = 8;
/// A failure is reported as a fault once it has lasted this long.
const REPORTED_AFTER: Duration = Duration::from_secs(60);

/// This node's replicas of a keyspace.
#[derive(Default)]
struct Here {
    /// When the first change without a mark was applied.
    changed: Option<Instant>,
    leads_change: bool,
    leads_any: bool,
    /// The keyspace's only shard, if it has just one.
    whole: Option<Arc<ShardRoute>>,
}

/// A keyspace that needs a mark.
struct Plan {
    since: Instant,
    not_before: Instant,
    is_running: bool,
    /// The attempts that have failed since then, and the last one's cause.
    failures: u32,
    failure: String,
}

impl Plan {
    fn new(now: Instant) -> Self {
        let failure = String::new();
        Plan { since: now, not_before: now, is_running: false, failures: 0, failure }
    }

    fn end(&mut self, failure: Option<String>) {
        let (now, failures) = (Instant::now(), self.failures);
        let backoff = (BEAT * ((1 << failures.min(5)) - 1)).min(LONGEST_BACKOFF);
        *self = match failure {
            None => Plan::new(now),
            Some(failure) => Plan {
                since: self.since,
                not_before: now + backoff,
                is_running: false,
                failures: failures.saturating_add(1),
                failure,
            },
        };
    }

    /// The longest pause of the next attempt. A failure may have come before any pause, from slow transactions.
    fn pause_limit_ms(&self, last_pause: Duration) -> u32 {
        let limit = if self.failures > 0 { Duration::MAX } else { last_pause * PAUSE_TIMES };
        limit.as_millis().clamp(LEAST_PAUSE_LIMIT_MS.into(), ASKED_PAUSE_MS.into()) as u32
    }
}

struct Marker {
    front: Arc<HistoryFront>,
    plans: BTreeMap<KeyspaceId, Plan>,
    /// Each ends with the cause of its failure, if any.
    attempts: JoinSet<(KeyspaceId, Option<String>)>,
    cuts: Arc<Semaphore>,
    threads: Arc<Semaphore>,
    /// The point, the journal's end and the version of the routing table at the last look.
    looked: (u64, u64, u64),
    /// Since when this node has lacked a point.
    lacking: Option<Instant>,
}

impl HistoryFront {
    /// Takes marks until it is dropped.
    pub async fn keep_marking(self: Arc<Self>) {
        let mut marker = Marker {
            front: self,
            plans: BTreeMap::new(),
            attempts: JoinSet::new(),
            cuts: Arc::new(Semaphore::new(MOST_CUTS)),
            threads: Arc::new(Semaphore::new(MOST_THREADS)),
            looked: (0, 0, 0),
            lacking: None,
        };
        loop {
            next_beat(BEAT).await;
            if marker.front.check_level().is_ok() {
                marker.step();
            }
        }
    }

    /// The keyspaces that serve and have working replicas here.
    fn keyspaces_here(&self) -> BTreeMap<KeyspaceId, Here> {
        let (table, mut all) = (self.routing.table(), BTreeMap::<KeyspaceId, Here>::new());
        for shard in self.machine.shards() {
            let (record, changed) = (shard.record(), shard.unmarked_since());
            let (Some(route), Ok(space)) =
                (table.group(record.group), table.keyspace(record.keyspace.id))
            else {
                continue;
            };
            if record.is_restoring() || route.is_restoring || self.raft.is_halted(record.group) {
                continue;
            }
            let (here, leads) =
                (all.entry(record.keyspace.id).or_default(), self.routing.leads(record.group));
            here.changed = here.changed.into_iter().chain(changed).min();
            here.leads_change |= leads && changed.is_some();
            here.leads_any |= leads;
            here.whole = (count(&record.slots) == space.keyspace.slots).then(|| Arc::clone(route));
        }
        all
    }

    fn joined_with(&self, keyspace: KeyspaceId) -> Option<BTreeSet<KeyspaceId>> {
        let mut joined = self.meta.copy().grants().joined_with(keyspace, MOST_JOINED)?;
        joined.retain(|other| *other == keyspace || !self.is_restoring(*other));
        Some(joined)
    }

    fn describe_failure(&self, keyspace: KeyspaceId, age: Duration, cause: &str) -> String {
        let name = keyspace_name(&self.meta.copy(), keyspace);
        format!("keyspace {name} for {} min: {cause}", age.as_secs() / 60)
    }

    /// Returns the cause of a failure.
    async fn mark_together(
        &self,
        keyspaces: BTreeSet<KeyspaceId>,
        max_pause_ms: u32,
        cuts: Arc<Semaphore>,
    ) -> Option<String> {
        let _turn = cuts.acquire().await;
        let purpose = Purpose::RoutineMark.into();
        let terms = CutOrder { purpose, max_pause_ms, ..CutOrder::default() };
        match self.backups.take_mark(&keyspaces, terms).await {
            Ok(taken) => (taken.moment_unix_ms == 0).then_some(taken.failure),
            Err(error) => Some(error.to_string()),
        }
    }
}

impl Marker {
    fn step(&mut self) {
        while let Some(ended) = self.attempts.try_join_next() {
            // The supervisor starts the loop again, without the plan that would run for ever.
            let (keyspace, failure) = ended.expect("an attempt at a mark has panicked");
            if let Some(plan) = self.plans.get_mut(&keyspace) {
                plan.end(failure);
            }
        }
        let front = Arc::clone(&self.front);
        let (history, mut figures) = (front.machine.storage().history(), HistoryFigures::default());
        match history.place() {
            Ok(place) => {
                self.lacking = None;
                let now = (place.point, place.offset, front.routing.table().version());
                let before = std::mem::replace(&mut self.looked, now);
                if before != now || !self.plans.is_empty() {
                    self.plan(place.point, before.0 != place.point, &mut figures);
                }
            }
            Err(HistoryLack::Off) => self.lacking = None,
            Err(lack) => {
                if self.lacking.get_or_insert_with(Instant::now).elapsed() >= REPORTED_AFTER {
                    figures.failure = lack.to_string();
                }
            }
        }
        figures.bytes = history.spare().bytes();
        figures.from_unix_ms = history.oldest_unix_ms().unwrap_or(0);
        if figures.from_unix_ms != 0 {
            figures.reach_seconds =
                front.routing.unix_ms().saturating_sub(figures.from_unix_ms) / 1000;
        }
        front.metrics.set_history(figures);
    }

    /// Begins the attempts that are due.
    fn plan(&mut self, point: u64, is_new_point: bool, figures: &mut HistoryFigures) {
        let (front, now) = (Arc::clone(&self.front), Instant::now());
        let mut wanted = front.keyspaces_here();
        front.cuts.retain_marked(|keyspace| wanted.contains_key(keyspace));
        wanted.retain(|id, here| here.changed.is_some() || !front.cuts.is_marked_since(*id, point));
        self.plans
            .retain(|id, plan| wanted.contains_key(id) || plan.is_running || plan.not_before > now);
        let mut begun = BTreeSet::new();
        for (keyspace, here) in wanted {
            let plan = self.plans.entry(keyspace).or_insert_with(|| Plan::new(now));
            let since = here.changed.unwrap_or(plan.since);
            // Another node's mark, or a new point, has ended the run of failures.
            if plan.failures > 0 && (since > plan.since || is_new_point) {
                (plan.failures, plan.not_before) = (0, now);
            }
            plan.since = since;
            let age = now.saturating_duration_since(since);
            if here.leads_change && age.as_secs() > figures.unmarked_seconds {
                figures.unmarked_seconds = age.as_secs();
                if age >= REPORTED_AFTER && plan.failures > 0 {
                    figures.mark_failure = front.describe_failure(keyspace, age, &plan.failure);
                }
            }
            let leads = here.leads_change || (here.changed.is_none() && here.leads_any);
            let is_first = leads || here.whole.is_some();
            let wait = if is_first { LEADERS_WAIT } else { FOLLOWERS_WAIT };
            if age >= wait
                && now >= plan.not_before
                && !plan.is_running
                && !begun.contains(&keyspace)
                && self.attempts.len() < MOST_ATTEMPTS
            {
                let last = front.cuts.last_routine_pause(keyspace);
                let paused = last.as_ref().map_or(Duration::ZERO, |last| last.end - last.start);
                // The leaders are first after a rest too.
                let rest = paused * REST_TIMES + (wait - LEADERS_WAIT);
                if last.is_some_and(|last| now < last.end + rest) {
                    continue;
                }
                plan.is_running = true;
                let max_pause_ms = plan.pause_limit_ms(paused);
                // One keyspace that cannot be marked must not keep those that are joined with it from marks.
                let joined = (plan.failures == 0).then(|| front.joined_with(keyspace)).flatten();
                let joined = joined.unwrap_or_else(|| BTreeSet::from([keyspace]));
                begun.extend(joined.iter().copied());
                self.begin(keyspace, joined, here.whole, max_pause_ms);
            }
        }
    }

    fn begin(
        &mut self,
        keyspace: KeyspaceId,
        joined: BTreeSet<KeyspaceId>,
        whole: Option<Arc<ShardRoute>>,
        max_pause_ms: u32,
    ) {
        let (front, cuts) = (Arc::clone(&self.front), Arc::clone(&self.cuts));
        let threads = Arc::clone(&self.threads);
        let attempt = async move {
            match whole.filter(|_| joined.len() == 1) {
                Some(route) => Arc::clone(&front.cuts).mark_alone(route, threads).await.err(),
                None => front.mark_together(joined, max_pause_ms, cuts).await,
            }
        };
        self.attempts.spawn(attempt.map(move |failure| (keyspace, failure)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_of_a_pause_grows_after_a_failure_and_shrinks_with_the_pauses() {
        let mut plan = Plan::new(Instant::now());
        let limits = |plan: &Plan| {
            [0, 20, 40, 100, 500].map(|ms| plan.pause_limit_ms(Duration::from_millis(ms)))
        };
        plan.end(Some("a shard did not stand still".to_owned()));
        assert_eq!(limits(&plan), [500; 5]);
        plan.end(None);
        assert_eq!(limits(&plan), [100, 100, 200, 500, 500]);
    }
}
