//! Reads shelved calls again, as far as their endpoint has room for them.

use std::{ops::Range, time::Duration};

use raft_kv_topology::mail::{Channel, Destination};
use tokio::time::sleep;

use super::{calls::Call, plan::ChannelId, shard::Courier};

/// The letters and bytes of one read.
const MOST: (usize, usize) = (64, 64 << 10);
/// The pause after a read that found no room, or failed.
const PAUSE: Duration = Duration::from_millis(500);

impl Courier {
    pub(super) async fn sweep(&self, id: ChannelId, range: Range<u64>) -> Vec<Call> {
        let (to, _) = Destination::of_channel(&id.1).unwrap_or_default();
        let (room, mut calls, mut rest) = (self.room_of(&to.name), Vec::new(), range.start);
        let ((slot, channel), window) =
            (id.clone(), Channel::found(range.start, range.end - 1).window());
        // A seat comes first, so that only as many read as have room.
        let mut seat = room.enter(self.desk.keyspace, true);
        let read = self
            .node
            .read(self.desk.group, move |reader| reader.letters((slot, &channel), &window, MOST));
        if seat.is_some()
            && let Ok((letters, end)) = read.await
        {
            rest = end;
            for letter in letters {
                if self.desk.plan.lock().calls.has((slot, letter.number)) {
                    continue;
                }
                let Some(seat) = seat.take().or_else(|| room.enter(self.desk.keyspace, true))
                else {
                    rest = letter.number;
                    break;
                };
                calls.extend(self.call_of(&id, &letter, seat, true));
            }
        }
        drop(seat);
        if rest == range.start {
            sleep(PAUSE).await;
        }
        self.desk.plan.lock().calls.swept(&id, rest);
        calls
    }
}
