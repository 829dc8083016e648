//! Chooses between the direct path to a node and one through a [relay](super::relay).
//!
//! Every choice is a race of new links on both. A node that is slow or paused delays them alike, so only
//! a fault of the direct path lets a relay win. The way back is slow, so a flapping link stays unused.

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
};

/// A relay wins only by this much, which is less than one lost packet costs.
const MARGIN: Duration = Duration::from_millis(150);
/// A new connection waits this long for the direct path before it asks any relay.
const HEAD_START: Duration = Duration::from_millis(300);
/// Silent ticks after which a direct link has to race.
const SILENT_TICKS: u32 = 2;
/// A late keep-alive starts a trial of races. The direct link passes once it wins `WON_RACES` in a row, and a
/// relay replaces it once it has lost `LOST_RACES`.
const WON_RACES: u32 = 10;
const LOST_RACES: u32 = 3;
/// The time between two trials of one link.
const TRIAL_EVERY: Duration = Duration::from_secs(10);
/// The direct path has to win all races for this long to be used again. The time doubles if it
/// then fails within the longest.
const SHORTEST_PROOF: Duration = Duration::from_secs(5);
const LONGEST_PROOF: Duration = Duration::from_secs(320);

/// How long the direct path has to prove itself.
#[derive(Default)]
pub(super) struct Proof {
    /// When it last did, and for how long.
    last: Option<(Instant, Duration)>,
}

impl Proof {
    fn needed(&self, now: Instant) -> Duration {
        let recent = self.last.filter(|(at, _)| now < *at + LONGEST_PROOF);
        recent.map_or(SHORTEST_PROOF, |(_, took)| (2 * took).min(LONGEST_PROOF))
    }
}

impl Caller {
    /// A link on the best path, or the failure of the direct one.
    pub(super) async fn find(&self) -> Result<Connected, Status> {
        self.race(HEAD_START).await
    }

    async fn race(&self, head_start: Duration) -> Result<Connected, Status> {
        let dial = || self.connect(Path::new(self.peer.config.dial.clone(), None));
        let mut direct = pin!(dial());
        let relayed = async {
            sleep(head_start).await;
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
            relayed = relayed => (relayed, timeout(MARGIN, direct).await),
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
        self.race(Duration::ZERO).await.ok().filter(Connected::is_relayed)
    }

    /// Resolves with a link that should replace the present one.
    pub(super) async fn better(&self, is_relayed: bool, proof: &mut Proof) -> Connected {
        if is_relayed {
            return self.when_mended(proof).await;
        }
        tokio::select! {
            relayed = self.when_silent() => relayed,
            relayed = self.when_lossy() => relayed,
        }
    }

    async fn when_silent(&self) -> Connected {
        let reads = || self.peer.latest.reads.load(Relaxed);
        let mut silent_ticks = 0;
        loop {
            let before = reads();
            next_beat(TICK).await;
            silent_ticks = if reads() == before { silent_ticks + 1 } else { 0 };
            if silent_ticks >= SILENT_TICKS
                && let Some(relayed) = self.winning_relay().await
                && reads() == before
            {
                self.peer.latest.lost.notify_waiters();
                return relayed;
            }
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
                // A link that keeps losing may never deliver the last answers.
                if lost >= LOST_RACES && (self.peer.drain().await || lost > LOST_RACES) {
                    return relayed;
                }
            }
            drop(turn);
            sleep(TRIAL_EVERY).await;
        }
    }

    async fn when_mended(&self, proof: &mut Proof) -> Connected {
        let mut since = Instant::now();
        let mut needed = proof.needed(since);
        loop {
            next_beat(TICK).await;
            if let Ok(direct) = self.race(Duration::ZERO).await
                && !direct.is_relayed()
            {
                if since.elapsed() < needed {
                    continue;
                }
                if self.peer.drain().await {
                    proof.last = Some((Instant::now(), needed));
                    return direct;
                }
                needed = (2 * needed).min(LONGEST_PROOF);
            }
            since = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_that_keeps_failing_needs_ever_longer_to_be_used_again() {
        let (mut proof, now) = (Proof::default(), Instant::now());
        let seconds = [(); 8].map(|()| {
            let needed = proof.needed(now);
            proof.last = Some((now, needed));
            needed.as_secs()
        });
        assert_eq!(seconds, [5, 10, 20, 40, 80, 160, 320, 320]);
        assert_eq!(proof.needed(now + LONGEST_PROOF), SHORTEST_PROOF);
    }
}
