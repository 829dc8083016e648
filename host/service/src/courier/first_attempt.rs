//! Keeps the row by which a later leader counts a call's 24 hours from its first attempt.
//!
//! A call that is attempted at once has no row, and costs no entry. One that waits gets a row without a time, and
//! its first attempt then begins only when the time is committed.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use raft_kv_proto::FeatureLevel;
use raft_kv_topology::mail::{Letter, NoteAttempt, Order};

use super::{calls::Call, proposing::Passage, shard::Courier};

/// A call that has waited this long for its turn is noted as untried.
pub(super) const LONG_WAIT: Duration = Duration::from_secs(60);

impl Courier {
    /// Notes that no attempt has begun, if that is so. After a failure, a later leader counts from the sending.
    pub(super) async fn note_untried(&self, call: &Call) {
        let attempts = &call.attempts;
        if attempts.count() > 0
            || attempts.is_inherited
            || attempts.has_deadline()
            || self.node.meta.level() < FeatureLevel::DEFAULTS
        {
            return;
        }
        if let Ok(Some(stored)) = self.stored(call).await
            && stored.earliest_ms.is_some()
            && !self.is_inherited(&call.id, call.number)
        {
            call.may_be_noted.store(true, Relaxed);
            _ = self.note(call, &stored.letter, None).await;
        }
    }

    /// Commits the time of an attempt that is about to begin, if the log may say that none has.
    pub(super) async fn note_attempt(&self, call: &Call, letter: &Letter) -> Result<(), String> {
        if call.attempts.inherited_ms.is_none() || call.may_be_noted.load(Relaxed) {
            let time_ms = call.attempts.first_ms().unwrap_or_else(|| self.node.raft.unix_ms());
            self.note(call, letter, Some(time_ms)).await?;
            call.may_be_noted.store(false, Relaxed);
        }
        Ok(())
    }

    async fn note(&self, call: &Call, letter: &Letter, time_ms: Option<u64>) -> Result<(), String> {
        let shard = self.node.machine.shard(self.desk.group).ok_or("its shard has moved")?;
        let note = NoteAttempt::of(letter, shard.record().lineage.generation.0, time_ms);
        let (route, orders) = (self.own_route()?, [(call.id.0, Order::NoteAttempt(note))]);
        let answers = self.node.order_within_room(&route, &orders, Passage::Free, true).await;
        match answers.map_err(|error| error.to_string())?.pop() {
            Some(Ok(receipt)) if receipt.passed > 0 => Ok(()),
            Some(Err(error)) => Err(error.to_string()),
            _ => Err("its shard is busy".into()),
        }
    }
}
