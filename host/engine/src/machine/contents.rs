//! Whether a shard has anything to lose. Its plugin's rows, waiting messages, dead letters, prepared changes and
//! commits are data. Heads, marks and fences are not: they only record messages and transactions that have ended.
//! Nor is the lock of a reader.

use std::ops::ControlFlow;

use prost::Message;
use raft_kv_storage::{ReadView, ShardDescriptor, Slot, StorageError};
use raft_kv_topology::{
    mail::{DEAD_LETTERS, HEAD_KEY, OUTBOX},
    transaction::{HOME_KEY, Home, LOCK_KEY, Lock},
};

use super::{activation::slots_with_data, locks::damaged};

type Found = Result<bool, StorageError>;

pub(super) fn is_empty(shard: &ShardDescriptor, view: &ReadView) -> Found {
    Ok(slots_with_data(shard, view).next().transpose()?.is_none()
        && !has_messages(shard, view)?
        && !has_unfinished_writes(shard, view)?)
}

fn has_unfinished_writes(shard: &ShardDescriptor, view: &ReadView) -> Found {
    any_slot(shard, |slot| {
        let row = |key| view.transaction_row(slot, key).map(Option::unwrap_or_default);
        let fail = |error| damaged(shard.group, slot, &error);
        Ok(!Lock::decode(row(LOCK_KEY)?).map_err(fail)?.changes.is_empty()
            || !Home::decode(row(HOME_KEY)?).map_err(fail)?.commits.is_empty())
    })
}

/// Whether there is a waiting message or a dead letter.
pub(super) fn has_messages(shard: &ShardDescriptor, view: &ReadView) -> Found {
    let has = |slot, [start, end]: [&[u8]; 2]| has_row(view, slot, start, Some(end));
    any_slot(shard, |slot| Ok(has(slot, DEAD_LETTERS)? || has(slot, OUTBOX)?))
}

/// Whether any slot has ever sent a message.
pub(super) fn has_sent(shard: &ShardDescriptor, view: &ReadView) -> Found {
    any_slot(shard, |slot| Ok(view.mail_row(slot, HEAD_KEY)?.is_some()))
}

pub(super) fn has_mail_rows(slot: Slot, view: &ReadView) -> Found {
    has_row(view, slot, &[], None)
}

fn any_slot(shard: &ShardDescriptor, has: impl Fn(Slot) -> Found) -> Found {
    let mut slots = shard.slots.iter().flat_map(|range| range.slots());
    slots.try_fold(false, |found, slot| Ok(found || has(slot)?))
}

fn has_row(view: &ReadView, slot: Slot, start: &[u8], end: Option<&[u8]>) -> Found {
    let mut found = false;
    view.scan_mail(slot, start, end, &mut |_, _| {
        found = true;
        ControlFlow::Break(())
    })?;
    Ok(found)
}
