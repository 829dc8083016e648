//! A worker's periodic work: ticking groups, sending and checking node heartbeats, and truncating
//! logs.

use std::{sync::Arc, time::Duration};

use super::{Worker, WorkerParts, visit_all};
use crate::{clock::BootTime, log_store::LogChange, planted::planted, types::GroupId};

/// Ticks between two reminders that a replica is out of service.
const REMINDER_INTERVAL_TICKS: u64 = 40;

/// A worker's wait for input. It lasts until the next tick, or until the one after it if the next would
/// only be counted: all groups sleep, nothing periodic falls on it, and it can find no node dead.
pub(crate) struct Pause {
    pub(crate) longest: Duration,
    skips_tick: bool,
}

impl Pause {
    pub(crate) fn begin(worker: &Worker) -> Self {
        let WorkerParts { config, liveness, clock, .. } = &worker.parts;
        let periods =
            [config.heartbeat_ticks as u64, config.compact_interval_ticks, REMINDER_INTERVAL_TICKS];
        let skips_tick = worker.ticked.is_empty()
            && worker.dirty.is_empty()
            && worker.absent.is_idle()
            && !periods.into_iter().any(|period| (worker.ticks + 1).is_multiple_of(period))
            && !liveness.is_any_overdue();
        let longest = match skips_tick {
            true => (worker.next_tick + config.tick_interval).saturating_sub(clock.now()),
            false => worker.until_tick(),
        };
        Pause { longest, skips_tick }
    }

    /// Counts the tick that the worker slept through, if any. To be called before it handles any input.
    pub(crate) fn end(self, worker: &mut Worker) {
        if !self.skips_tick || worker.parts.clock.now() < worker.next_tick {
            return;
        }
        if worker.is_first {
            worker.parts.liveness.tick_at(worker.next_tick);
        }
        worker.ticks += 1;
        worker.next_tick += worker.parts.config.tick_interval;
    }
}

impl Worker {
    /// Ticks every group at most once; ticks that were missed are not made up
    /// for, so that a pause does not start elections.
    pub(super) fn tick_if_due(&mut self, now: BootTime) {
        if now < self.next_tick {
            return;
        }
        let interval = self.parts.config.tick_interval;
        let on_time = self.next_tick + interval;
        self.next_tick = if on_time > now { on_time } else { now + interval };
        self.ticks += 1;
        self.tick_liveness();
        self.expected.forget(now, self.parts.config.election_timeout());
        for id in &self.dirty {
            if let Some(slot) = self.groups.get_mut(id) {
                slot.note_awake(*id, &mut self.ticked);
            }
        }
        debug_assert!(
            self.groups.iter().all(|(id, slot)| slot.group.is_asleep() || self.ticked.contains(id)),
            "a group is awake and would not be ticked"
        );
        // Quiesced groups have no cache or backlog.
        let (mut cached, mut backlog) = (0, 0);
        let ids: Vec<GroupId> = self.ticked.iter().copied().collect();
        visit_all(self, ids, |worker, id| {
            let is_awake = worker.groups.get_mut(&id).is_some_and(|slot| {
                slot.is_ticked = !slot.group.is_asleep();
                slot.is_ticked
            });
            if !is_awake {
                worker.ticked.remove(&id);
                return;
            }
            let ticked = worker.guarded(id, |group| {
                cached += group.replica.evict_cache();
                backlog += group.unapplied_bytes();
                Ok((group.tick(now)?, group.take_unused_snapshot(now)))
            });
            let Some((has_work, unused)) = ticked else { return };
            if has_work {
                worker.touch(id);
            }
            if let Some(snapshot) = unused {
                worker.parts.upkeep.release_snapshot(id, snapshot);
            }
        });
        self.limit_memory(cached, backlog);
        // At every tick: all that was appended between two looks counts as equally old.
        self.age_logs();
        if self.is_first && self.ticks.is_multiple_of(REMINDER_INTERVAL_TICKS) {
            // Earlier halt notices may have been lost.
            self.parts.registry.all().iter().for_each(|shared| self.absent.tell_of_halted(shared));
        }
        if self.ticks.is_multiple_of(self.parts.config.compact_interval_ticks) {
            self.compact();
        }
    }

    /// Sends node heartbeats, and wakes the groups with a member on a node that fell silent, came
    /// back or restarted.
    fn tick_liveness(&mut self) {
        let WorkerParts { config, liveness, time, transport, term_checks, .. } = &self.parts;
        if self.is_first {
            liveness.tick();
            if self.ticks.is_multiple_of(config.heartbeat_ticks as u64) {
                let peers = transport.peers();
                liveness.forget_others(&peers);
                time.look(&peers);
                for node in peers {
                    liveness.note_connection(node, transport.is_connected(node));
                    transport.send(node, vec![liveness.sign(time.sign(node))]);
                }
            }
        }
        let mut changed = Vec::new();
        let peers = liveness.peers();
        if self.is_first {
            let able = peers.iter().filter(|(_, it)| it.checks_terms() && !liveness.is_dead(it));
            term_checks.tick(able.map(|(node, _)| *node));
        }
        self.lives_of_peers.retain(|node, _| peers.contains_key(node));
        for (node, life) in peers {
            let is_dead = liveness.is_dead(&life);
            let known = self.lives_of_peers.insert(node, (life.lives, is_dead));
            let is_noticed = is_dead || !planted("return unnoticed");
            if known != Some((life.lives, is_dead)) && is_noticed {
                changed.push(node);
            }
        }
        if changed.is_empty() {
            return;
        }
        let mut woken = Vec::new();
        for (id, slot) in self.groups.iter_mut() {
            if changed.iter().any(|node| slot.group.wake_for(*node)) {
                woken.push(*id);
            }
        }
        for id in woken {
            self.touch(id);
        }
    }

    /// Truncates the entries that are persisted in the state machine and needed by no replica.
    /// Where a log could be shorter, its persisted index is refreshed for the next pass.
    fn compact(&mut self) {
        let mut truncatable = Vec::new();
        let ids: Vec<GroupId> = self.groups.keys().copied().collect();
        let usual = self.parts.config.compact_threshold_entries;
        for id in ids {
            let looked = self.guarded(id, |group| {
                let threshold = if group.shared().needs_room() { 1 } else { usual };
                Ok((group.compact(threshold)?, group.retention.take_found_log()))
            });
            let Some((compaction, found_log)) = looked else { continue };
            if let Some(end) = compaction.end {
                self.outside.write.push(id, LogChange::Compact(end));
            }
            let shared = self.groups[&id].group.shared();
            if let Some(ends) = found_log {
                self.parts.upkeep.measure_log(Arc::clone(shared), ends);
            }
            if compaction.waits_for_disk {
                truncatable.push(Arc::clone(shared));
            } else {
                shared.forget_room();
            }
        }
        if !truncatable.is_empty() {
            self.parts.upkeep.look_up_persisted(truncatable);
        }
        self.limit_logs();
    }
}
