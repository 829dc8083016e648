//! The track records of this node's disks.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use raft_kv_common::track_record::{Rule, TrackRecord};
use raft_kv_peer::{Network, Vitals};

use super::{BEAT, probe::Probe, syncs::Syncs};

/// Beats between two probes on the disk of the log, and of the database.
const LOG_PROBE_BEATS: u32 = 2;
const STATE_PROBE_BEATS: u32 = 10;
/// A disk hangs after this many election timeouts, of at least a beat each. Compactions can hold up
/// the database's disk for seconds.
const LOG_PATIENCE: u32 = 6;
const STATE_PATIENCE: u32 = 20;
/// Beats in a row that must find the Raft threads stalled.
const STALLED_BEATS: u32 = 4;

/// Waits are counted in beats, so that a node that was paused does not blame its disk.
pub(super) struct Disks {
    log: Probe,
    state: Probe,
    pub(super) syncs: Syncs,
    log_writes: u64,
    beats_without_write: u32,
    stalled_beats: u32,
    last_beat: Instant,
    /// The last beat that came late.
    paused_at: Option<Instant>,
    slow: TrackRecord,
    hung: TrackRecord,
}

pub(super) struct Finding {
    pub(super) log_hangs: bool,
    pub(super) state_hangs: bool,
    /// A disk hangs, or is not trusted yet after it has.
    pub(super) has_hung: bool,
    pub(super) is_slow: bool,
}

impl Disks {
    pub(super) fn new(data_folder: &Path) -> Self {
        Disks {
            log: Probe::new(data_folder.join("raft"), LOG_PROBE_BEATS),
            state: Probe::new(data_folder.join("state"), STATE_PROBE_BEATS),
            syncs: Syncs::default(),
            log_writes: 0,
            beats_without_write: 0,
            stalled_beats: 0,
            last_beat: Instant::now(),
            paused_at: None,
            slow: TrackRecord::new(Rule::SLOW_DISK),
            hung: TrackRecord::new(Rule::HUNG_DISK),
        }
    }

    /// `others` are the vitals of the nodes that are up.
    pub(super) fn beat(&mut self, network: &Network, others: &[&Vitals], now: Instant) -> Finding {
        let timeout = Duration::from_millis(network.election_timeout_ms()).max(BEAT);
        self.state.beat();
        let is_slow = self.is_slow(network.take_slowest_log_write(), timeout, others, now);
        let count = |beats: u32, goes_on: bool| if goes_on { beats.saturating_add(1) } else { 0 };
        let writes = std::mem::replace(&mut self.log_writes, network.log_writes());
        self.beats_without_write = count(self.beats_without_write, writes == self.log_writes);
        self.stalled_beats = count(self.stalled_beats, network.stands_still());
        let log_beats = self.log.waited_beats().min(self.beats_without_write);
        let log_hangs =
            BEAT * log_beats >= timeout * LOG_PATIENCE || self.stalled_beats >= STALLED_BEATS;
        let state_hangs = BEAT * self.state.waited_beats() >= timeout * STATE_PATIENCE;
        let has_hung = self.hung.note(log_hangs || state_hangs, now);
        Finding { log_hangs, state_hangs, has_hung, is_slow }
    }

    /// Probes show a disk that is always slow. The log's own writes show one that stalls at times, or for some sizes.
    fn is_slow(
        &mut self,
        write: Duration,
        patience: Duration,
        others: &[&Vitals],
        now: Instant,
    ) -> bool {
        if now > std::mem::replace(&mut self.last_beat, now) + BEAT + patience / 2 {
            self.paused_at = Some(now);
        }
        let probe = self.log.beat();
        let is_steady = probe.is_some_and(|probe| self.syncs.note_probe(probe, others));
        let write = write.max(probe.unwrap_or_default());
        let was_paused = self.paused_at.is_some_and(|at| now <= at + write);
        let has_stalled = !was_paused && self.syncs.note_write(write, patience, others, now);
        self.slow.note(is_steady || has_stalled, now)
    }
}
