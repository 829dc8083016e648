//! The steps of a merge: colocate both shards' replicas, prepare the target, freeze all replicas of
//! the source, and absorb it; or roll all of it back.
//!
//! The target's log alone decides. A rollback cancels the merge there first, and only then
//! does the source go on. Shards that are frozen for too long, or prepared for a merge which is over, are
//! released by their own leaders (`host/service/src/agent/replicas/merges.rs`), regardless of the cause.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use raft_kv_formats::peer::OrderResponse;
use raft_kv_topology::{
    MergeId, Phase, Refusal, ShardChange, ShardDescriptor,
    meta::{Merge, MergeStep, Operation, OperationKind, why_no_merge},
};
use raft_lite::{GroupId, Index, NodeId};

use crate::{
    attempt::{Asks, Attempt, Next, ask, changed, done, flush, undone, wait},
    call::{Call, ChangeOutcome, Look},
    exchange::{Ask, Reply},
    operations::migrate::{done_on, finish_spread, move_once, next_spread, settle, undo_move},
};

/// The longest time for which a shard may be frozen for a merge.
pub const MERGE_WITHIN: Duration = Duration::from_secs(2);
/// Attempts before a merge is given up.
const ATTEMPTS: u64 = 8;
/// A merge is given up if the aligned replicas are not all up within this time.
const READY_WITHIN: Duration = Duration::from_secs(60);
/// A merged shard has the later of both times: keys of the other expire early by at most this.
const LONGEST_TIME_GAP: Duration = Duration::from_millis(500);
/// The interval of polling whether all replicas are frozen.
const LOOK_EVERY: Duration = Duration::from_millis(2);
/// The message once the target has absorbed the source.
const BEING_TOLD: &str = "the cluster is being told of the merge";

pub(crate) enum Stage {
    Prepare(Preparing),
    Freeze(Freezing),
    RollBack(RollingBack),
}

/// Each stage is named after the reply that it waits for.
pub(crate) enum Preparing {
    Source,
    Target { source: Box<Look> },
    SourceTime(Box<Timing>),
    TargetTime { timing: Box<Timing>, source_ms: u64 },
    Prepared,
}

/// A measurement of the gap between the times of two shards that are ready otherwise.
pub(crate) struct Timing {
    source_name: String,
    target: ShardDescriptor,
    began: Instant,
}

pub(crate) enum Freezing {
    Target,
    /// The time limit of the freeze begins after the failpoint.
    Failpoint {
        target: Box<ShardDescriptor>,
    },
    Source(Box<Freeze>),
    Frozen(Box<Freeze>),
    Replicas {
        freeze: Box<Freeze>,
        frozen_at: Index,
    },
    Absorbed,
}

pub(crate) struct Freeze {
    target: ShardDescriptor,
    deadline: Instant,
    /// The source's nodes that have not reported the freeze yet.
    left: Vec<NodeId>,
}

pub(crate) enum RollingBack {
    Target,
    Cancelled,
    Source,
    Unfrozen,
}

/// An attempt of a step with the merge's next source.
struct Merging<'a> {
    at: &'a Attempt<'a>,
    merge: &'a Merge,
    id: MergeId,
    source: GroupId,
}

pub(crate) fn begin(at: &Attempt<'_>, merge: &Merge) -> Next {
    let Some(merging) = Merging::of(at, merge) else {
        let Some(target) = at.copy.shards.get(&merge.target) else { return done() };
        return done_on(at, &target.name, &target.node_ids(&target.membership.voters));
    };
    // At any step, a source that has ended has been absorbed.
    if at.copy.has_ended(merging.source) {
        let (sources, step) = (merge.sources[1..].to_vec(), MergeStep::Align);
        return at.step(OperationKind::Merge(Merge { sources, attempt: 0, step, ..merge.clone() }));
    }
    let (source, target) = (Call::look(merging.source), Call::look(merge.target));
    match merge.step {
        MergeStep::Align => merging.align(),
        MergeStep::Prepare if at.operation.cancelled => merging.go_to(MergeStep::RollBack),
        MergeStep::Prepare => ask(source).resume(Stage::Prepare(Preparing::Source)),
        MergeStep::Freeze => ask(target).resume(Stage::Freeze(Freezing::Target)),
        MergeStep::RollBack => {
            let asks = ask(Call::Failpoint("merge-cancel")).then(target);
            asks.resume(Stage::RollBack(RollingBack::Target))
        }
    }
}

pub(crate) fn resume(at: &Attempt<'_>, merge: &Merge, stage: Stage, reply: Reply) -> Next {
    let Some(merging) = Merging::of(at, merge) else { return done() };
    match stage {
        Stage::Prepare(stage) => merging.prepare(stage, reply),
        Stage::Freeze(stage) => merging.freeze_and_absorb(stage, reply),
        Stage::RollBack(stage) => merging.roll_back(stage, reply),
    }
}

/// Whether a merge is over at a shard after its cancellation or unfreeze. A busy shard takes part in
/// something else by now.
pub(crate) fn is_over_after(outcome: &ChangeOutcome) -> bool {
    matches!(outcome, ChangeOutcome::Applied(_) | ChangeOutcome::Refused(Refusal::Busy, _))
}

fn nodes_of(shard: &ShardDescriptor) -> BTreeSet<String> {
    shard.nodes.values().cloned().collect()
}

impl<'a> Merging<'a> {
    fn of(at: &'a Attempt<'a>, merge: &'a Merge) -> Option<Self> {
        Some(Merging { at, merge, id: at.operation.merge(), source: *merge.sources.first()? })
    }

    fn go_to(&self, step: MergeStep) -> Next {
        self.at.step(OperationKind::Merge(Merge { step, ..self.merge.clone() }))
    }

    /// Moves the source's replicas to the target's nodes.
    fn align(&self) -> Next {
        let (shards, operation) = (&self.at.copy.shards, self.at.operation);
        let (Some(from), Some(into)) = (shards.get(&self.source), shards.get(&self.merge.target))
        else {
            return undone("one of the shards is gone");
        };
        if !operation.is_undone() && !into.membership.learners.is_empty() {
            // The source must not follow a leftover learner to its node.
            return settle(self.at, into.group);
        }
        let nodes: Vec<String> = into.nodes.values().cloned().collect();
        let why = operation.why_undone();
        match next_spread(from, &nodes, &self.at.cx.observed.zones) {
            // The merge is rolled back even if the move has to be completed.
            Some(wanted) if operation.is_undone() => {
                undo_move(from, wanted, why.to_owned(), undone(why))
            }
            Some(wanted) => move_once(from, &wanted, wait("the shards are being aligned")),
            None if operation.is_undone() => finish_spread(self.at, from, undone(why)),
            None if from.settled_nodes().is_some() && into.settled_nodes().is_some() => {
                let prepare = self.go_to(MergeStep::Prepare);
                finish_spread(self.at, from, ask(Call::Failpoint("merge-prepare")).before(prepare))
            }
            None => wait("the shards' replicas are changing"),
        }
    }

    /// Bars changes of the target.
    fn prepare(&self, stage: Preparing, reply: Reply) -> Next {
        let target = Call::look(self.merge.target);
        match stage {
            Preparing::Source => {
                let source = Box::new(reply.look()?);
                ask(target).resume(Stage::Prepare(Preparing::Target { source }))
            }
            Preparing::Target { source } => self.check_ready(*source, reply.look()?),
            Preparing::SourceTime(timing) => {
                let source_ms = reply.look()?.time_ms;
                ask(target).resume(Stage::Prepare(Preparing::TargetTime { timing, source_ms }))
            }
            Preparing::TargetTime { timing, source_ms } => {
                let gap = Duration::from_millis(source_ms.abs_diff(reply.look()?.time_ms));
                self.check_gap(&timing, gap.saturating_sub(self.at.cx.since(timing.began)))
            }
            Preparing::Prepared => match reply.outcome()? {
                ChangeOutcome::Applied(_) => {
                    ask(Call::Failpoint("merge-prepared")).before(self.go_to(MergeStep::Freeze))
                }
                ChangeOutcome::StaleEpoch => wait("the target changed meanwhile"),
                // This attempt was ended elsewhere. The next one has another number.
                ChangeOutcome::Refused(Refusal::Cancelled, _) => self.go_to(MergeStep::RollBack),
                ChangeOutcome::Refused(refusal, _) => wait(refusal.to_string()),
            },
        }
    }

    fn check_ready(&self, from: Look, into: Look) -> Next {
        match into.record.phase {
            Phase::Prepared { merge } if merge == self.id => return self.go_to(MergeStep::Freeze),
            Phase::Prepared { merge: earlier } if earlier < self.id => {
                let cancel = ShardChange::Cancel { merge: earlier, source: self.source };
                return ask(Call::change(&into.record, cancel))
                    .before(wait("an earlier attempt is being undone"));
            }
            _ => {}
        }
        if let Some(reason) = why_no_merge(&from.record, &into.record) {
            // The merge passed this check when it began, and the other shard may switch next.
            return undone(format!(
                "an activation or a rollback switched a shard while the merge waited, so begin \
                 the merge again after that operation; at the time of the check, {reason}"
            ));
        }
        self.at.check_child_known(&from.record)?;
        self.at.check_child_known(&into.record)?;
        if nodes_of(&from.record) != nodes_of(&into.record)
            || from.record.settled_nodes().is_none()
            || into.record.settled_nodes().is_none()
        {
            return self.go_to(MergeStep::Align);
        }
        if !from.all_caught_up || !into.all_caught_up {
            // The freeze would time out.
            let reason = self.why_not_ready(&into.record);
            let is_late = self.at.cx.since(self.at.since) >= READY_WITHIN;
            return if is_late { undone(reason) } else { wait(reason) };
        }
        let timing =
            Timing { source_name: from.record.name, target: into.record, began: self.at.cx.now };
        // An idle shard shows the time of its last entry.
        ask(Call::MoveTimeOn(self.source))
            .then(Call::MoveTimeOn(self.merge.target))
            .then(Call::look(self.source))
            .resume(Stage::Prepare(Preparing::SourceTime(Box::new(timing))))
    }

    /// Names the nodes that are down, or whose replica of either shard is halted.
    fn why_not_ready(&self, target: &ShardDescriptor) -> String {
        let cx = self.at.cx;
        let mut reason = "not all replicas of both shards are up".to_owned();
        for node in nodes_of(target) {
            let is_halted = |group| {
                cx.observed.replica(&node, group, cx.now).is_some_and(|it| !it.halted.is_empty())
            };
            if !cx.observed.is_connected(&node) {
                reason = format!("{reason}; node {node} is down");
            } else if is_halted(self.source) || is_halted(target.group) {
                reason = format!("{reason}; one on node {node} is quarantined");
            }
        }
        reason
    }

    /// The replicated times of both shards are at least `gap` apart.
    fn check_gap(&self, timing: &Timing, gap: Duration) -> Next {
        let target = &timing.target;
        if gap > LONGEST_TIME_GAP {
            let reason = format!(
                "the times of shards {} and {} are {} ms apart, and keys would expire that much \
                 earlier: set both to the cluster's time first (raft-kv-client shard set-time SHARD)",
                timing.source_name,
                target.name,
                gap.as_millis()
            );
            // A shard catches up by a tenth of the time that passes.
            let closes_soon = self.at.cx.since(self.at.since) + 10 * gap < READY_WITHIN;
            return if closes_soon { wait(reason) } else { undone(reason) };
        }
        let prepare = ShardChange::Prepare { merge: self.id, nodes: nodes_of(target) };
        let asks = ask(flush(self.at, target)).then(Call::change(target, prepare));
        asks.resume(Stage::Prepare(Preparing::Prepared))
    }

    /// Freezes the source, waits until all its replicas are frozen, and has the target absorb it.
    fn freeze_and_absorb(&self, stage: Freezing, reply: Reply) -> Next {
        match stage {
            Freezing::Target => {
                let target = Box::new(reply.look()?.record);
                if target.absorbed.contains(&self.source) {
                    return wait(BEING_TOLD);
                }
                if target.phase != (Phase::Prepared { merge: self.id })
                    || self.at.operation.cancelled
                {
                    return self.go_to(MergeStep::RollBack);
                }
                ask(Call::Failpoint("merge-freeze"))
                    .resume(Stage::Freeze(Freezing::Failpoint { target }))
            }
            Freezing::Failpoint { target } => {
                reply.one()?;
                let deadline = self.at.cx.now + MERGE_WITHIN;
                let freeze = Box::new(Freeze { target: *target, deadline, left: Vec::new() });
                ask(Call::look(self.source)).resume(Stage::Freeze(Freezing::Source(freeze)))
            }
            Freezing::Source(freeze) => self.freeze(freeze, &reply.look()?.record),
            Freezing::Frozen(freeze) => match reply.outcome()? {
                ChangeOutcome::Applied(source) if let Phase::Frozen(frozen) = source.phase => {
                    self.poll(ask(Call::Failpoint("merge-frozen")), freeze, frozen.index)
                }
                ChangeOutcome::Refused(..) => self.go_to(MergeStep::RollBack),
                _ => wait("the source changed meanwhile"),
            },
            Freezing::Replicas { mut freeze, frozen_at } => {
                let answers = freeze.left.iter().zip(reply.responses());
                let left = answers.filter_map(|(node, answer)| {
                    (!answer.is_ok_and(|answer| self.shows_freeze(answer))).then_some(*node)
                });
                freeze.left = left.collect();
                self.absorb(freeze, frozen_at)
            }
            Freezing::Absorbed => match reply.outcome()? {
                ChangeOutcome::Applied(_) | ChangeOutcome::Refused(Refusal::Absorbed, _) => {
                    ask(Call::Failpoint("merge-absorbed")).before(wait(BEING_TOLD))
                }
                ChangeOutcome::StaleEpoch => wait("the target changed meanwhile"),
                ChangeOutcome::Refused(..) => self.go_to(MergeStep::RollBack),
            },
        }
    }

    fn freeze(&self, mut freeze: Box<Freeze>, source: &ShardDescriptor) -> Next {
        // Neither shard can change before the absorb. It must not be proposed only to be refused: a
        // replica that applies it late would find the source unfrozen, and halt.
        if why_no_merge(source, &freeze.target).is_some() {
            return self.go_to(MergeStep::RollBack);
        }
        freeze.left = source.nodes.keys().copied().collect();
        match source.phase {
            Phase::Frozen(frozen) if frozen.merge == self.id => {
                self.poll(ask(Call::Failpoint("merge-frozen")), freeze, frozen.index)
            }
            Phase::Serving => {
                let (merge, target, nodes) = (self.id, self.merge.target, nodes_of(&freeze.target));
                let change = Call::change(source, ShardChange::Freeze { merge, target, nodes });
                ask(change).resume(Stage::Freeze(Freezing::Frozen(freeze)))
            }
            _ => self.go_to(MergeStep::RollBack),
        }
    }

    /// Asks the nodes that are left whether their replicas are frozen, after `first`.
    fn poll(&self, first: Asks, freeze: Box<Freeze>, frozen_at: Index) -> Next {
        let calls = freeze.left.iter().map(|node| Call::look_at(*node, self.source)).collect();
        let asks = first.then(Ask::All(calls, Some(freeze.deadline)));
        asks.resume(Stage::Freeze(Freezing::Replicas { freeze, frozen_at }))
    }

    fn shows_freeze(&self, answer: OrderResponse) -> bool {
        let shard = answer.replica.and_then(|report| ShardDescriptor::decode(&report.record).ok());
        shard.is_some_and(|shard| matches!(shard.phase, Phase::Frozen(f) if f.merge == self.id))
    }

    /// Has the target absorb the source once all its replicas are frozen.
    fn absorb(&self, freeze: Box<Freeze>, frozen_at: Index) -> Next {
        let now = self.at.cx.now;
        if freeze.left.is_empty() {
            let absorb = ShardChange::Absorb { merge: self.id, source: self.source, frozen_at };
            ask(Call::Failpoint("merge-absorb"))
                .then(Call::change(&freeze.target, absorb))
                .resume(Stage::Freeze(Freezing::Absorbed))
        } else if now < freeze.deadline {
            self.poll(ask(Ask::Pause(now + LOOK_EVERY)), freeze, frozen_at)
        } else {
            self.go_to(MergeStep::RollBack)
        }
    }

    /// Rolls back an attempt, and retries unless the attempts are used up.
    fn roll_back(&self, stage: RollingBack, reply: Reply) -> Next {
        let (merge, source) = (self.id, self.source);
        match stage {
            RollingBack::Target => {
                let cancel = ShardChange::Cancel { merge, source };
                let cancel = Call::change(&reply.look()?.record, cancel);
                ask(cancel).resume(Stage::RollBack(RollingBack::Cancelled))
            }
            RollingBack::Cancelled => match reply.outcome()? {
                outcome if is_over_after(&outcome) => ask(Call::Failpoint("merge-unfreeze"))
                    .then(Call::look(source))
                    .resume(Stage::RollBack(RollingBack::Source)),
                ChangeOutcome::Refused(Refusal::Absorbed, _) => wait(BEING_TOLD),
                _ => wait("the target changed meanwhile"),
            },
            RollingBack::Source => {
                let unfreeze = Call::change(&reply.look()?.record, ShardChange::Unfreeze { merge });
                ask(unfreeze).resume(Stage::RollBack(RollingBack::Unfrozen))
            }
            RollingBack::Unfrozen => match is_over_after(&reply.outcome()?) {
                true => self.begin_again(),
                false => wait("the source changed meanwhile"),
            },
        }
    }

    fn begin_again(&self) -> Next {
        let attempt = self.merge.attempt + 1;
        if self.at.operation.cancelled {
            return undone("it was cancelled");
        }
        if attempt >= ATTEMPTS {
            return undone("the replicas of the source could not all be frozen in time");
        }
        changed(Operation {
            kind: OperationKind::Merge(Merge {
                attempt,
                step: MergeStep::Align,
                ..self.merge.clone()
            }),
            message: "not all replicas could be frozen in time: it begins again".to_owned(),
            ..self.at.operation.clone()
        })
    }
}
