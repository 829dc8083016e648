//! Reads outboxes from one state of a shard.

use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message;
use raft_kv_storage::{RowSink, Slot, StorageError};
use raft_kv_topology::mail::{
    Channel, HEAD_KEY, Head, Letter, OUTBOX, Window, letter_key, split_letter_key,
};

use crate::machine::{QueryError, ShardReader};

impl ShardReader {
    /// The counters of a slot's outbox.
    pub fn mail_head(&self, slot: Slot) -> Result<Head, QueryError> {
        Ok(self.mail_row(slot, HEAD_KEY)?.unwrap_or_default())
    }

    /// One of a slot's mail rows.
    pub fn mail_row<M: Message + Default>(
        &self,
        slot: Slot,
        key: &[u8],
    ) -> Result<Option<M>, QueryError> {
        let row = self.view.mail_row(slot, key)?;
        self.check_has(slot)?;
        row.map(|row| self.decode(row)).transpose()
    }

    /// Offers a slot's mail rows in order until `row` breaks.
    pub fn scan_mail(
        &self,
        slot: Slot,
        start: &[u8],
        end: Option<&[u8]>,
        row: &mut RowSink<'_>,
    ) -> Result<(), QueryError> {
        self.view.scan_mail(slot, start, end, row)?;
        self.check_has(slot)
    }

    /// A slot's channels that have letters, at one seek each.
    pub fn channels(&self, slot: Slot) -> Result<Vec<(Vec<u8>, Channel)>, QueryError> {
        let (head, mut channels) = (self.mail_head(slot)?, Vec::new());
        let mut next = (head.waiting() > 0).then(|| OUTBOX[0].to_vec());
        while let Some(start) = next.take() {
            self.scan_mail(slot, &start, Some(OUTBOX[1]), &mut |key, _| {
                let Some((channel, oldest)) = split_letter_key(key) else {
                    return ControlFlow::Continue(());
                };
                channels.push((channel.to_vec(), Channel::found(oldest, head.last)));
                next = Some([channel, &[0xff; 9]].concat());
                ControlFlow::Break(())
            })?;
        }
        Ok(channels)
    }

    /// The first letters of a window: `most`, or fewer once they have `most_bytes`, but at least one. Also gives
    /// the number at which the rest begins.
    ///
    /// They are of one stream, because an order names only one. A restore begins a new stream.
    pub fn letters(
        &self,
        (slot, channel): (Slot, &[u8]),
        window: &Window,
        (most, most_bytes): (usize, usize),
    ) -> Result<(Vec<Letter>, u64), QueryError> {
        let (mut rows, mut bytes, mut is_cut) = (Vec::new(), 0, false);
        let mut take = |row: Bytes| {
            bytes += row.len();
            rows.push(row);
            is_cut = rows.len() >= most || bytes >= most_bytes;
            if is_cut { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        if let Some(numbers) = &window.listed {
            for number in numbers {
                let row = self.view.mail_row(slot, &letter_key(channel, *number))?;
                if row.is_some_and(|row| take(row).is_break()) {
                    break;
                }
            }
        } else {
            let [start, end] =
                [window.range.start, window.range.end].map(|n| letter_key(channel, n));
            let mut take = |_: &[u8], row: &[u8]| take(Bytes::copy_from_slice(row));
            self.view.scan_mail(slot, &start, Some(&end), &mut take)?;
        }
        self.check_has(slot)?;
        let mut letters: Vec<Letter> =
            rows.into_iter().map(|row| self.decode(row)).collect::<Result<_, _>>()?;
        if let Some(other) = letters.iter().position(|letter| letter.stream != letters[0].stream) {
            letters.truncate(other);
            is_cut = true;
        }
        let cut = letters.last().filter(|_| is_cut).map(|last| last.number + 1);
        Ok((letters, cut.unwrap_or(window.range.end)))
    }

    /// A missing row means a settled letter only while the slot is the shard's.
    fn check_has(&self, slot: Slot) -> Result<(), QueryError> {
        match self.owns(slot) {
            true => self.check_present(),
            false => Err(QueryError::NoShard(self.shard.record.group)),
        }
    }

    fn decode<M: Message + Default>(&self, row: Bytes) -> Result<M, QueryError> {
        M::decode(row).map_err(|error| {
            let reason = format!("a row of its messages: {error}");
            StorageError::Damaged { group: self.shard.record.group, reason }.into()
        })
    }
}
