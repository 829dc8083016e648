//! The periodic heartbeats that a leader leaves out, because an append has done their work.
//!
//! An append resets the follower's election clock and carries the commit index and the time. Its
//! acknowledgement renews the lease and counts for the quorum check.
//!
//! Invariants:
//! - a heartbeat is left out only for a follower that has acknowledged an entry which was appended
//!   since the previous beat. So one beat after the last entry, heartbeats resume: they bring the
//!   commit index, and their answers have lost appends sent again;
//! - that entry is at most half an election timeout old when the next beat is due;
//! - a heartbeat that confirms a read, or asks to quiesce, is never left out.

use std::{mem, time::Duration};

use raft::{ProgressState, eraftpb::MessageType};

use super::Replica;
use crate::{clock::BootTime, config::Config, types::Index};

pub(super) struct Heartbeats {
    /// The longest time between two beats after which the second may be left out.
    most_apart: Duration,
    /// The end of the log at the previous beat of this leadership, and its time.
    previous: Option<(Index, BootTime)>,
}

impl Heartbeats {
    pub(super) fn new(config: &Config) -> Self {
        let interval = config.tick_interval * config.heartbeat_ticks as u32;
        let most_apart = (config.election_timeout() / 2).saturating_sub(interval);
        Heartbeats { most_apart, previous: None }
    }

    /// Called when this replica gains or loses leadership.
    pub(super) fn reset(&mut self) {
        self.previous = None;
    }

    /// Ticks `raft`, and takes back the heartbeats that are not needed. Returns whether the group
    /// needs a round for it.
    pub(super) fn tick(&mut self, replica: &mut Replica, are_marked: bool, now: BootTime) -> bool {
        let waiting = replica.node.raft.msgs.len();
        let ticked = replica.node.tick();
        if !replica.is_leader() || replica.node.raft.heartbeat_elapsed() != 0 {
            return ticked;
        }
        let previous = self.previous.replace((replica.last_index(), now));
        let recent = previous.filter(|(_, at)| now < *at + self.most_apart && !are_marked);
        let Some((Index(end), _)) = recent else { return ticked };
        let raft = &mut replica.node.raft;
        let mut messages = mem::take(&mut raft.msgs);
        let left_out = messages.extract_if(waiting.., |message| {
            let is_fed = raft.prs().get(message.to).is_some_and(|progress| {
                progress.state == ProgressState::Replicate && progress.matched > end
            });
            let is_plain =
                message.get_msg_type() == MessageType::MsgHeartbeat && message.context.is_empty();
            is_fed && is_plain
        });
        let are_all_left_out = left_out.count() > 0 && messages.len() == waiting;
        if !messages.is_empty() {
            raft.msgs = messages;
        }
        ticked && !are_all_left_out
    }
}

#[cfg(test)]
mod tests {
    use raft::eraftpb;

    use super::*;
    use crate::{group::fixtures::leader, log_store::LogEntry};

    /// A leader whose follower holds the whole log, just after a beat.
    struct Scene {
        replica: Replica,
        heartbeats: Heartbeats,
        now: BootTime,
    }

    impl Scene {
        fn new() -> Scene {
            let heartbeats = Heartbeats::new(&Config::default());
            let mut scene = Scene { replica: leader(), heartbeats, now: BootTime::ZERO };
            scene.store();
            scene.acknowledge();
            assert!(scene.beats(false), "the first beat is never left out");
            scene
        }

        fn store(&mut self) {
            let node = &mut self.replica.node;
            let mut ready = node.ready();
            let entries: Vec<_> = ready.take_entries().into_iter().map(LogEntry).collect();
            node.mut_store().append(&entries);
            node.advance_append(ready);
        }

        fn append(&mut self) {
            self.replica.node.propose(Vec::new(), vec![1]).unwrap();
            self.store();
        }

        fn acknowledge(&mut self) {
            let index = self.replica.last_index().0;
            let mut answer =
                eraftpb::Message { from: 2, to: 1, term: 7, index, ..Default::default() };
            answer.set_msg_type(MessageType::MsgAppendResponse);
            self.replica.step(answer).unwrap();
        }

        /// Lets a heartbeat interval pass. Returns whether a heartbeat is sent.
        fn beats(&mut self, are_marked: bool) -> bool {
            let config = Config::default();
            self.replica.node.raft.msgs.clear();
            for _ in 0..config.heartbeat_ticks {
                self.now += config.tick_interval;
                self.heartbeats.tick(&mut self.replica, are_marked, self.now);
            }
            !self.replica.node.raft.msgs.is_empty()
        }
    }

    #[test]
    fn an_acknowledged_append_stands_in_for_one_heartbeat() {
        let mut scene = Scene::new();
        for _ in 0..20 {
            scene.append();
            scene.acknowledge();
            assert!(!scene.beats(false));
        }
        assert!(scene.replica.is_leader(), "the quorum check is met");
        assert!(scene.beats(false), "the follower has to learn of the last commit");
    }

    #[test]
    fn an_append_that_is_lost_or_acknowledged_late_stands_in_for_none() {
        let mut scene = Scene::new();
        scene.append();
        assert!(scene.beats(false));
        scene.acknowledge();
        assert!(scene.beats(false));
    }

    #[test]
    fn a_leader_that_stood_still_leaves_no_heartbeat_out() {
        let mut scene = Scene::new();
        scene.append();
        scene.acknowledge();
        scene.now += Config::default().tick_interval;
        assert!(scene.beats(false));
    }

    #[test]
    fn heartbeats_that_ask_to_sleep_or_confirm_a_read_are_sent() {
        let mut scene = Scene::new();
        scene.append();
        scene.acknowledge();
        assert!(scene.beats(true));
        scene.append();
        scene.acknowledge();
        scene.replica.node.read_index(vec![1]);
        assert!(scene.beats(false));
    }
}
