//! Linearizable reads at leaders and followers, and the cuts of backups. None enters a log.

use raft_kv_topology::{
    Slot,
    transaction::{Host, LockId, may_read_together, time_of_read},
};
use raft_lite::{GroupId, planted};
use rand::RngExt;

use super::{
    LONGEST_STALL_MS, World, all_slots,
    bank::Action,
    history::{Answer, Session},
    shard::Shard,
};
use crate::pick;

/// A read of one slot, or of all that a shard has.
struct Reader {
    operation: usize,
    actions: Vec<Action>,
    group: GroupId,
    at_follower: bool,
    /// Its read index, and how far its replica has applied. Both are places in the shard's log.
    barrier: usize,
    applied: usize,
    until_ms: u64,
}

impl Reader {
    fn slots(&self) -> impl Iterator<Item = Slot> {
        self.actions.iter().map(|action| Slot(action.slot))
    }

    fn locks(&self, shard: &Shard) -> Vec<LockId> {
        self.slots().filter_map(|slot| Some(shard.lock(slot)?.id)).collect()
    }
}

/// A backup. It pauses nothing here, since a pause only helps it succeed.
struct Cut {
    operation: usize,
    actions: Vec<Action>,
    pins: Vec<Shard>,
    confirmed: usize,
}

impl World {
    pub(super) fn read(&mut self) {
        let shard = self.random_replica(0);
        if shard.record.is_frozen() {
            return;
        }
        let mut actions = Vec::from_iter(shard.owned().map(|slot| Action::new(slot, None)));
        if self.chance(0.7) {
            actions = vec![*pick(&mut self.rng, &actions)];
        }
        let (group, at_follower) = (shard.record.group, self.rng.random());
        let operation = self.history.begin(&mut actions, Session::default());
        let (barrier, until_ms) = (self.logs[&group].len() - 1, self.now_ms + LONGEST_STALL_MS);
        let reader =
            Reader { operation, actions, group, at_follower, barrier, applied: barrier, until_ms };
        self.at_replica(reader, move |world, reader, replica| {
            let locks = reader.locks(replica);
            if locks.is_empty() && planted("read looks for a lock last") {
                return world.answer_read(reader, &shard);
            }
            world.summary.reads_behind_locks += u64::from(!locks.is_empty());
            world.await_release(reader, locks);
        });
    }

    /// A reader's next step. It gives up at its deadline, or at a new record.
    fn at_replica(
        &mut self,
        mut reader: Reader,
        step: impl FnOnce(&mut World, Reader, &Shard) + 'static,
    ) {
        // Some steps are slow enough for a whole transaction to pass.
        let most_ms = *pick(&mut self.rng, &[2, 2, 40]);
        self.within(most_ms, move |world| {
            let Some(log) = world.logs.get(&reader.group) else { return };
            let least = if reader.at_follower { reader.applied } else { log.len() - 1 };
            reader.applied = world.rng.random_range(least..log.len());
            let replica = log[reader.applied].clone();
            if replica.record.epoch == log[reader.barrier].record.epoch
                && world.now_ms <= reader.until_ms
            {
                step(world, reader, &replica);
            }
        });
    }

    fn await_release(&mut self, reader: Reader, mut locks: Vec<LockId>) {
        self.at_replica(reader, move |world, reader, replica| {
            if locks.is_empty() {
                return world.answer_read(reader, replica);
            }
            let held = reader.locks(replica);
            locks.retain(|lock| held.contains(lock));
            world.await_release(reader, locks);
        });
    }

    fn answer_read(&mut self, reader: Reader, snapshot: &Shard) {
        let is_joint = reader.actions.len() > 1;
        if is_joint && !may_read_together(reader.slots().map(|slot| snapshot.is_locked(slot))) {
            return;
        }
        let views = reader.slots().zip(&reader.actions).map(|(slot, action)| {
            let lock_ms = snapshot.lock(slot).map(|lock| lock.time_ms);
            self.summary.reads_under_newer_locks += u64::from(lock_ms.is_some());
            snapshot.account(slot).view(*action, time_of_read(snapshot.state.time_ms, lock_ms))
        });
        self.history.answer(reader.operation, Answer::Done(views.collect()));
        self.summary.joint_reads += u64::from(is_joint);
    }

    pub(super) fn back_up(&mut self) {
        let mut actions = all_slots().map(|slot| Action::new(slot, None)).to_vec();
        let operation = self.history.begin(&mut actions, Session::default());
        self.take_cut(Cut { operation, actions, pins: Vec::new(), confirmed: 0 });
    }

    /// Pins one more shard, or confirms that one has not moved since.
    fn take_cut(&mut self, mut cut: Cut) {
        let pin_of = |slot: Slot| cut.pins.iter().find(|pin| pin.record.owns(slot));
        if let Some(slot) = all_slots().into_iter().find(|slot| pin_of(*slot).is_none()) {
            cut.pins.push(self.owner(slot).clone());
        } else if let Some(pin) = cut.pins.get(cut.confirmed) {
            let has_moved = self.newest(pin.record.group).is_none_or(|now| now.state != pin.state);
            if has_moved || pin.has_locks() && !planted("cut holds a lock") {
                return;
            }
            cut.confirmed += 1;
        } else {
            let views = all_slots().into_iter().zip(cut.actions).map(|(slot, action)| {
                let pin = pin_of(slot).unwrap();
                pin.account(slot).view(action, pin.state.time_ms)
            });
            self.summary.accepted_cuts += 1;
            return self.history.answer(cut.operation, Answer::Done(views.collect()));
        }
        self.then(move |world| world.take_cut(cut));
    }
}
