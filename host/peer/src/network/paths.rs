//! Chooses between the direct path to a node and one through a [relay](super::relay).
//!
//! The direct path fails if new links on it lose a race against links through a relay, or if its connections keep
//! breaking or stalling. A node that is slow or paused delays both sides of a race alike. The path's track record
//! says for how long it is then avoided, so a flapping link stays unused.

use std::{
    future::pending,
    pin::pin,
    sync::atomic::Ordering::Relaxed,
    time::{Duration, Instant},
};

use futures::{FutureExt, future::select_ok};
use raft_kv_common::beat::next_beat;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use super::{
    dial::{Caller, Connected},
    link::TICK,
    peer::Path,
    vitals::Latest,
};

/// A relay wins only by this much, which is less than one lost packet costs.
const MARGIN: Duration = Duration::from_millis(150);
/// Silent ticks after which a direct link has to race.
const SILENT_TICKS: u32 = 2;
/// A late keep-alive starts a trial of races. The direct link passes once it wins `WON_RACES` in a row, and a
/// relay replaces it once it has lost `LOST_RACES`.
const WON_RACES: u32 = 10;
const LOST_RACES: u32 = 3;
/// The time between two trials of one link.
const TRIAL_EVERY: Duration = Duration::from_secs(10);

/// The advantages of the direct path in a race.
#[derive(Clone, Copy)]
struct Terms {
    /// No relay is asked for this long.
    head_start: Duration,
    /// A relay has to win by this much.
    margin: Duration,
}

impl Terms {
    /// There is no link.
    const FIRST: Terms = Terms { head_start: Duration::from_millis(300), margin: MARGIN };
    /// The direct path is in use.
    const LEAVING: Terms = Terms { head_start: Duration::ZERO, margin: MARGIN };
    /// A relay is in use. One lost packet has to lose the race, even against a relay that is busy.
    const RETURNING: Terms =
        Terms { head_start: Duration::ZERO, margin: Duration::from_millis(50) };
}

/// Resolves when a link has been silent for [`SILENT_TICKS`].
pub(super) async fn silence(link: &Latest) {
    let mut silent_ticks = 0;
    while silent_ticks < SILENT_TICKS {
        let before = link.reads.load(Relaxed);
        next_beat(TICK).await;
        silent_ticks = if link.reads.load(Relaxed) == before { silent_ticks + 1 } else { 0 };
    }
}

impl Caller {
    /// A link on the best path, or the failure of the direct one.
    pub(super) async fn find(&self) -> Result<Connected, Status> {
        let found = self.race(Terms::FIRST).await;
        self.peer
            .path_record
            .lock()
            .note(found.as_ref().is_ok_and(Connected::is_relayed), Instant::now());
        found
    }

    async fn race(&self, terms: Terms) -> Result<Connected, Status> {
        let dial = || self.connect(Path::new(self.peer.config.dial.clone(), None));
        let mut direct = pin!(dial());
        let relayed = async {
            sleep(terms.head_start).await;
            loop {
                // A relay may come up while the direct path hangs.
                match self.through_relay().await {
                    Some(relayed) => return relayed,
                    None => sleep(TICK).await,
                }
            }
        };
        let (relayed, late) = tokio::select! {
            biased;
            first = &mut direct => match first {
                // Any other failure is the node's own answer.
                Err(status) if status.code() == Code::Unavailable => {
                    let relayed = self.through_relay().await.ok_or(status)?;
                    // The node may have started in between.
                    (relayed, timeout(MARGIN, dial()).await)
                }
                first => return first,
            },
            relayed = relayed => (relayed, timeout(terms.margin, direct).await),
        };
        Ok(late.ok().and_then(Result::ok).unwrap_or(relayed))
    }

    async fn through_relay(&self) -> Option<Connected> {
        let paths = self.network.upgrade()?.relays_to(&self.peer);
        if paths.is_empty() {
            return None;
        }
        let links: Vec<_> = paths.into_iter().map(|path| self.connect(path).boxed()).collect();
        select_ok(links).await.ok().map(|(first, _)| first)
    }

    async fn winning_relay(&self) -> Option<Connected> {
        if self.network.upgrade()?.relays_to(&self.peer).is_empty() {
            return None;
        }
        self.race(Terms::LEAVING).await.ok().filter(Connected::is_relayed)
    }

    /// Resolves with a link that should replace the present one.
    pub(super) async fn better(&self, is_relayed: bool) -> Connected {
        if is_relayed {
            return self.when_mended().await;
        }
        let relayed = tokio::select! {
            relayed = self.when_silent() => relayed,
            relayed = self.when_lossy() => relayed,
            relayed = self.when_avoided() => relayed,
        };
        self.peer.path_record.lock().note(true, Instant::now());
        relayed
    }

    async fn when_silent(&self) -> Connected {
        let reads = || self.peer.latest.reads.load(Relaxed);
        loop {
            silence(&self.peer.latest).await;
            let before = reads();
            while reads() == before {
                if let Some(relayed) = self.winning_relay().await
                    && reads() == before
                {
                    self.peer.latest.lost.notify_waiters();
                    return relayed;
                }
                next_beat(TICK).await;
            }
        }
    }

    /// Leaves a path that wins its races, and yet breaks or stalls the connections that carry real work.
    async fn when_avoided(&self) -> Connected {
        loop {
            if self.peer.avoids_direct_path()
                && let Some(relayed) = self.through_relay().await
            {
                // Answers that do not come in time may never come on this path.
                self.peer.drain().await;
                return relayed;
            }
            next_beat(TICK).await;
        }
    }

    async fn when_lossy(&self) -> Connected {
        let Some(trials) = self.network.upgrade().map(|network| network.trials.clone()) else {
            return pending().await;
        };
        loop {
            next_beat(TICK).await;
            if self.peer.latest.late.swap(0, Relaxed) == 0 {
                continue;
            }
            // One link at a time, because all keep-alives are late on a busy node.
            let turn = trials.lock().await;
            let (mut won, mut lost) = (0, 0);
            while won < WON_RACES {
                let Some(relayed) = self.winning_relay().await else {
                    won += 1;
                    sleep(MARGIN).await;
                    continue;
                };
                (won, lost) = (0, lost + 1);
                self.peer.note_stall();
                // A link that keeps losing may never deliver the last answers.
                if lost >= LOST_RACES && (self.peer.drain().await || lost > LOST_RACES) {
                    return relayed;
                }
            }
            drop(turn);
            sleep(TRIAL_EVERY).await;
        }
    }

    async fn when_mended(&self) -> Connected {
        loop {
            next_beat(TICK).await;
            let direct = self.race(Terms::RETURNING).await.ok().filter(|it| !it.is_relayed());
            match direct {
                Some(_) if self.peer.avoids_direct_path() => {}
                Some(direct) if self.peer.drain().await => return direct,
                _ => _ = self.peer.path_record.lock().note(true, Instant::now()),
            }
        }
    }
}
