//! The pauses of writes on this node. Each ends by itself, and those of a keyspace share a budget.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use raft_lite::ProposalHold;
use tokio::time::sleep_until;

use super::Claim;

/// A keyspace's writes wait at most this long in any [`WINDOW`].
pub(crate) const LONGEST_PAUSE: Duration = Duration::from_secs(1);
const WINDOW: Duration = Duration::from_secs(10);
/// A routine pause is remembered until after the longest rest that follows it.
const ROUTINE_WINDOW: Duration = Duration::from_secs(15);
/// A pause counts as at least this long, which bounds their number.
const LEAST_CHARGE: Duration = Duration::from_millis(5);

/// The pauses that are under way, or ended within their window.
#[derive(Default)]
pub(super) struct Pauses(Mutex<Vec<Pause>>);

struct Pause {
    claim: Claim,
    begun: Instant,
    /// Its latest end while it has its hold.
    end: Instant,
    hold: Option<ProposalHold>,
}

impl Pause {
    fn is_recent(&self, now: Instant) -> bool {
        self.end + (if self.claim.is_routine { ROUTINE_WINDOW } else { WINDOW }) > now
    }
}

impl Pauses {
    /// Begins a pause of at most `wanted`, or says why not.
    pub(super) fn begin(
        self: &Arc<Self>,
        claim: Claim,
        wanted: Duration,
        hold: impl FnOnce() -> ProposalHold,
    ) -> Result<(), String> {
        let (mut all, begun, cut) = (self.0.lock(), Instant::now(), claim.cut);
        all.retain(|pause| pause.is_recent(begun));
        let left = budget_left(&all, &claim);
        if left < LEAST_CHARGE {
            return Err("backups have used up the pause that a keyspace allows in 10 s".to_owned());
        }
        let end = begun + wanted.min(left);
        all.push(Pause { claim, begun, end, hold: Some(hold()) });
        let pauses = Arc::clone(self);
        tokio::spawn(async move {
            sleep_until(end.into()).await;
            pauses.end(cut);
        });
        Ok(())
    }

    /// Whether a pause could begin now.
    pub(super) fn has_budget(&self, claim: &Claim) -> bool {
        let (mut all, now) = (self.0.lock(), Instant::now());
        all.retain(|pause| pause.is_recent(now));
        budget_left(&all, claim) >= LEAST_CHARGE
    }

    /// The last pause for a routine mark of a keyspace. One that is under way has its latest end.
    pub(super) fn last_routine(&self, keyspace: u64) -> Option<Range<Instant>> {
        let all = self.0.lock();
        let mut routine = all.iter().filter(|pause| pause.claim.is_routine);
        let last = routine.rfind(|pause| pause.claim.keyspaces.contains(&keyspace))?;
        Some(last.begun..last.end)
    }

    /// The time until a cut's pause ends by itself.
    pub(super) fn left(&self, cut: u64) -> Duration {
        let end = self.0.lock().iter().rfind(|pause| pause.claim.cut == cut).map(|pause| pause.end);
        end.map_or(Duration::ZERO, |end| end.saturating_duration_since(Instant::now()))
    }

    /// Ends a cut's pause unless it has ended, and gives its length.
    pub(super) fn end(&self, cut: u64) -> Duration {
        let mut all = self.0.lock();
        let Some(pause) = all.iter_mut().rfind(|pause| pause.claim.cut == cut) else {
            return Duration::ZERO;
        };
        if pause.hold.take().is_some() {
            pause.end = Instant::now();
        }
        pause.end - pause.begun
    }
}

/// A tenant leaves half of the budget, so that it cannot prevent a cut of the whole cluster.
fn budget_left(recent: &[Pause], claim: &Claim) -> Duration {
    if claim.is_routine {
        return LONGEST_PAUSE;
    }
    let mut used = BTreeMap::<u64, Duration>::new();
    for pause in recent.iter().filter(|pause| !pause.claim.is_routine) {
        for keyspace in pause.claim.keyspaces.intersection(&claim.keyspaces) {
            *used.entry(*keyspace).or_default() += (pause.end - pause.begun).max(LEAST_CHARGE);
        }
    }
    let budget = if claim.is_tenant { LONGEST_PAUSE / 2 } else { LONGEST_PAUSE };
    budget.saturating_sub(used.into_values().max().unwrap_or_default())
}
