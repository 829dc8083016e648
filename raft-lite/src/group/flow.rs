//! Limits the bytes in flight to a follower. `raft` counts messages, so its message limit is
//! derived from the byte budget. Proposals of the current round are not counted yet.

use std::mem;

use raft::eraftpb::{self, MessageType};

use super::Replica;
use crate::{config::Config, types::Index};

/// Messages that may be under way to a follower, however small they are.
pub(super) const MAX_MESSAGES: usize = 256;

pub(super) struct Flow {
    max_message_bytes: u64,
    max_in_flight_bytes: u64,
}

impl Flow {
    pub(super) fn new(config: &Config) -> Self {
        let Config { max_message_bytes, max_in_flight_bytes, .. } = *config;
        Flow { max_message_bytes, max_in_flight_bytes }
    }

    /// Called before proposing: allows as many more messages as the byte budget has room for.
    pub(super) fn limit_in_flight(&self, replica: &mut Replica) {
        let others = replica.node.raft.prs().iter().map(|(id, progress)| (*id, progress));
        let limit = |(id, progress): (u64, &raft::Progress)| {
            let room = self.room(replica, progress.matched, progress.next_idx);
            let more = if room == 0 { 0 } else { self.messages_in(room) };
            (id, progress.ins.count() + more)
        };
        let limits: Vec<_> = others.map(limit).collect();
        for (id, messages) in limits {
            replica.node.raft.adjust_max_inflight_msgs(id, messages.clamp(1, MAX_MESSAGES));
        }
    }

    /// Called before stepping a follower's response, which may trigger a burst of appends. The
    /// number of messages left in flight after it is unknown, so all count against the remaining
    /// room.
    pub(super) fn limit_burst(&self, replica: &mut Replica, to: u64, matched: u64) {
        let Some(progress) = replica.node.raft.prs().get(to) else { return };
        let room = self.room(replica, matched.max(progress.matched), progress.next_idx);
        let messages = self.messages_in(room).clamp(1, MAX_MESSAGES);
        replica.node.raft.adjust_max_inflight_msgs(to, messages);
    }

    /// Bytes that may still leave for a follower that has the log up to `matched` and
    /// was sent all before `next`.
    fn room(&self, replica: &Replica, matched: u64, next: u64) -> u64 {
        let sent = Index(next.saturating_sub(1));
        let under_way = replica.node.store().bytes_between(Index(matched), sent);
        self.max_in_flight_bytes.saturating_sub(under_way)
    }

    fn messages_in(&self, bytes: u64) -> usize {
        (bytes / self.max_message_bytes.max(1)) as usize + 1
    }

    /// Splits appends that `raft` has merged into ones of bounded size, so that they do not delay
    /// urgent messages for long.
    pub(super) fn cut_large(&self, mut messages: Vec<eraftpb::Message>) -> Vec<eraftpb::Message> {
        messages.iter_mut().for_each(drop_misplaced_entries);
        if messages.iter().all(|message| message.entries.len() < 2) {
            return messages;
        }
        let mut cut = Vec::with_capacity(messages.len());
        for mut message in messages {
            if message.get_msg_type() != MessageType::MsgAppend || message.entries.len() < 2 {
                cut.push(message);
                continue;
            }
            let entries: Vec<eraftpb::Entry> = message.take_entries().into();
            let mut bytes = 0;
            for entry in entries {
                let size = entry.data.len() as u64 + entry.context.len() as u64;
                if let Some(last) = message.entries.last()
                    && bytes + size > self.max_message_bytes
                {
                    let (index, log_term) = (last.index, last.term);
                    let next = eraftpb::Message { index, log_term, ..header(&message) };
                    cut.push(mem::replace(&mut message, next));
                    bytes = 0;
                }
                bytes += size;
                message.entries.push(entry);
            }
            cut.push(message);
        }
        cut
    }
}

/// raft-rs 0.7.0 adds entries to an empty append that waits to be sent, even if they belong elsewhere
/// in the log. The append leaves as it was made, and the entries are sent again like lost ones.
fn drop_misplaced_entries(message: &mut eraftpb::Message) {
    if message.get_msg_type() == MessageType::MsgAppend
        && message.entries.first().is_some_and(|first| first.index != message.index + 1)
    {
        message.entries.clear();
    }
}

/// An append without its entries.
fn header(append: &eraftpb::Message) -> eraftpb::Message {
    eraftpb::Message {
        msg_type: append.msg_type,
        to: append.to,
        from: append.from,
        term: append.term,
        commit: append.commit,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_append_leaves_without_entries_that_do_not_follow_its_index() {
        for (first, kept) in [(8, 1), (7, 0), (20, 0)] {
            let mut append = eraftpb::Message { index: 7, ..Default::default() };
            append.set_msg_type(MessageType::MsgAppend);
            append.entries.push(eraftpb::Entry { index: first, ..Default::default() });
            drop_misplaced_entries(&mut append);
            assert_eq!(append.entries.len(), kept, "entry {first}");
        }
    }
}
