//! What each order does to a shard.

use bytes::Bytes;
use prost::Message;
use raft_lite::{CommandOutcome, Rejection, planted};

use super::{
    Abort, Call, Commit, Decide, Fence, Finish, Forget, HOME_KEY, Home, Host, LOCK_KEY, Lock,
    LockId, MAX_LISTED_LOCKS, Moment, Order, Prepare, Receipt, Resolve, orders::slots_of,
};
use crate::Slot;

impl Order {
    /// The outcome if the order cannot be applied now, which no session may record. `slot` is its command's.
    pub fn refusal<H: Host>(
        &self,
        slot: Slot,
        host: &mut H,
    ) -> Result<Option<CommandOutcome>, H::Error> {
        for call in self.calls() {
            match host.check(&call.command) {
                Err(Rejection::SlotNotOwned) if planted("part ignores a split") => {}
                Err(rejection) => return Ok(Some(CommandOutcome::Rejected(rejection))),
                Ok(()) if host.is_locked(call.slot()) => return Ok(Some(BUSY)),
                Ok(()) => {}
            }
        }
        match self {
            Order::Decide(decide) if !decide.locks.is_empty() => decide.refusal(slot, host),
            _ => Ok(None),
        }
    }

    /// Applies an order that has no [`refusal`](Self::refusal), and gives its encoded [`Receipt`].
    pub fn apply<H: Host>(&self, slot: Slot, host: &mut H) -> Result<Bytes, H::Error> {
        let mut receipt = Receipt::default();
        match self {
            Order::Prepare(prepare) => receipt = prepare.apply(host)?,
            Order::Decide(decide) => receipt = decide.apply(slot, host)?,
            Order::Finish(finish) => finish.apply(slot, host)?,
            Order::Resolve(resolve) => receipt.fence = resolve.apply(slot, host)?,
            Order::Forget(Forget { attempt }) => {
                let mut home = Home::read(slot, host)?;
                home.commits.retain(|commit| commit.attempt != *attempt);
                home.write(slot, host);
            }
        }
        Ok(receipt.encode_to_vec().into())
    }
}

const BUSY: CommandOutcome = CommandOutcome::Rejected(Rejection::Frozen);

/// Runs calls in a savepoint, which stays open unless one aborts.
fn run<H: Host>(calls: &[Call], host: &mut H) -> Result<Receipt, H::Error> {
    let mut results = Vec::with_capacity(calls.len());
    host.savepoint();
    for call in calls {
        match host.run(call)? {
            Ok(answer) if call.accepts(&answer) => results.push(answer),
            other => {
                host.undo();
                return Ok(Receipt { abort: Some(Abort::of(call, other)), ..Receipt::default() });
            }
        }
    }
    Ok(Receipt { results, ..Receipt::default() })
}

impl Prepare {
    fn apply<H: Host>(&self, host: &mut H) -> Result<Receipt, H::Error> {
        let Moment { index, position, time_ms, .. } = host.now();
        let mut receipt = run(&self.calls, host)?;
        if receipt.abort.is_some() {
            return Ok(receipt);
        }
        let slots = slots_of(&self.calls);
        for (slot, changes) in slots.iter().zip(host.set_aside(&slots)) {
            let id = LockId { slot: slot.0, index, position };
            let lock = Lock { attempt: self.attempt, id, time_ms, changes };
            host.set(*slot, LOCK_KEY, Some(&lock.encode_to_vec()));
            receipt.locks.push(id);
        }
        Ok(receipt)
    }
}

impl Decide {
    fn refusal<H: Host>(
        &self,
        slot: Slot,
        host: &mut H,
    ) -> Result<Option<CommandOutcome>, H::Error> {
        let (home, generation) = (Home::read(slot, host)?, host.now().generation);
        if self.attempt.ticket < home.fence && !planted("decision ignores the fence")
            || self.attempt.generation != generation && !planted("decision ignores a rebuild")
        {
            let fence = Some(Fence { ticket: home.fence, generation });
            let receipt = Receipt { fence, ..Receipt::default() };
            return Ok(Some(CommandOutcome::Applied(receipt.encode_to_vec().into())));
        }
        let listed: usize = home.commits.iter().map(|commit| commit.locks.len()).sum();
        Ok((listed + self.locks.len() > MAX_LISTED_LOCKS).then_some(BUSY))
    }

    fn apply<H: Host>(&self, slot: Slot, host: &mut H) -> Result<Receipt, H::Error> {
        let mut receipt = match &self.abort {
            None => run(&self.calls, host)?,
            abort => Receipt { abort: abort.clone(), ..Receipt::default() },
        };
        receipt.attempt = self.attempt.id;
        if receipt.abort.is_some() {
            return Ok(receipt);
        }
        host.keep();
        receipt.results.splice(..0, self.results.iter().cloned());
        if !self.locks.is_empty() && !self.only_reads {
            let mut home = Home::read(slot, host)?;
            home.commits.push(Commit { attempt: self.attempt.id, locks: self.locks.clone() });
            home.write(slot, host);
        }
        Ok(receipt)
    }
}

impl Finish {
    /// Whether it releases this lock.
    pub fn fits(&self, lock: &Lock) -> bool {
        self.attempt == lock.attempt.id && self.lock.is_none_or(|id| id == lock.id)
    }

    fn apply<H: Host>(&self, slot: Slot, host: &mut H) -> Result<(), H::Error> {
        let lock = host.get(slot, LOCK_KEY)?.map(Lock::decode).transpose();
        let lock = lock.map_err(|error| host.damaged(error))?;
        if let Some(lock) = lock.filter(|lock| self.fits(lock)) {
            if self.commits {
                host.put_back(slot, lock.changes)?;
            }
            host.set(slot, LOCK_KEY, None);
        }
        Ok(())
    }
}

impl Resolve {
    /// None if the lock is committed.
    fn apply<H: Host>(&self, slot: Slot, host: &mut H) -> Result<Option<Fence>, H::Error> {
        let mut home = Home::read(slot, host)?;
        let lists = |commit: &Commit| {
            commit.attempt == self.attempt.id
                && (commit.locks.contains(&self.lock) || planted("commit covers a repeated lock"))
        };
        if home.commits.iter().any(lists) {
            return Ok(None);
        }
        home.fence = home.fence.max(self.attempt.ticket.saturating_add(1));
        home.write(slot, host);
        Ok(Some(Fence { ticket: home.fence, generation: host.now().generation }))
    }
}

impl Home {
    fn read<H: Host>(slot: Slot, host: &mut H) -> Result<Self, H::Error> {
        let row = host.get(slot, HOME_KEY)?.unwrap_or_default();
        Home::decode(row).map_err(|error| host.damaged(error))
    }

    fn write<H: Host>(&self, slot: Slot, host: &mut H) {
        let row = self.encode_to_vec();
        host.set(slot, HOME_KEY, (!row.is_empty()).then_some(&row));
    }
}
