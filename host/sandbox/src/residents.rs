//! The instances that a node keeps between the turns of their runs.
//!
//! The one that is cheapest to replay for its memory goes first, and age lowers its worth. A newcomer must be
//! worth twice as much as the one that it replaces: if more runs take turns than fit, some then still stay.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::engine::PluginEngine;
use super::executor::LEAST_KEPT_BYTES;
use super::limits::Limits;
use super::module::{ModuleHash, PluginModule};
use super::turn::Resident;

/// The default of `workflow-cache-bytes`.
pub const WORKFLOW_CACHE_BYTES: usize = 512 << 20;
/// The turns that can be under way at once.
pub(super) const ACTIVE_PLACES: usize = 8;
/// The instances without a run that are kept, since a reset is faster than a new one.
const SPARES: usize = 4;
/// An instance that has rested this long is worth half.
const HALF_AGE: Duration = Duration::from_secs(10);
const LONGEST_REST: Duration = Duration::from_secs(3600);

/// See the module.
pub struct Residents {
    places: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    most_bytes: usize,
    bytes: usize,
    by_run: HashMap<Vec<u8>, (Resident, Instant)>,
    spares: Vec<Resident>,
}

fn bytes_of(resident: &Resident) -> usize {
    resident.memory_bytes().max(LEAST_KEPT_BYTES)
}

fn worth(resident: &Resident, rest: Duration) -> f64 {
    resident.fuel as f64 / bytes_of(resident) as f64 / (1.0 + rest.div_duration_f64(HALF_AGE))
}

impl Residents {
    /// An empty cache. An engine can have one.
    pub fn new(engine: &PluginEngine) -> Self {
        let state = State { most_bytes: WORKFLOW_CACHE_BYTES, ..State::default() };
        Residents { places: engine.resident_places(), state: Mutex::new(state) }
    }

    /// The turns that may be under way at once.
    pub fn most_active(&self) -> usize {
        self.places.min(ACTIVE_PLACES)
    }

    /// Sets its bound, and empties it.
    pub fn set_most_bytes(&self, most_bytes: usize) {
        *self.state() = State { most_bytes, ..State::default() };
    }

    /// The memory of its instances.
    pub fn bytes(&self) -> usize {
        self.state().bytes
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The run's instance, or else one that can be reset.
    pub fn take(&self, run: &[u8], module: &PluginModule, limits: Limits) -> Option<Resident> {
        let fits = |it: &Resident| it.module == module.hash() && it.limits == limits;
        let state = &mut *self.state();
        let own = state.by_run.remove(run).map(|(resident, _)| resident);
        let found =
            own.or_else(|| Some(state.spares.remove(state.spares.iter().rposition(fits)?)))?;
        state.bytes -= bytes_of(&found);
        Some(found).filter(fits)
    }

    /// Keeps an instance after its turn, if it is worth the room.
    pub fn keep(&self, run: Vec<u8>, resident: Resident) {
        let (now, bytes) = (Instant::now(), bytes_of(&resident));
        let own_worth = if resident.is_suspended { worth(&resident, HALF_AGE) } else { 0.0 };
        let mut evicted = Vec::new();
        let mut guard = self.state();
        let state = &mut *guard;
        while state.bytes + bytes > state.most_bytes
            || state.by_run.len() + state.spares.len() + self.most_active() >= self.places
            || (!resident.is_suspended && state.spares.len() >= SPARES)
        {
            let cheapest = || {
                let all = state.by_run.iter().map(|(run, (it, at))| (worth(it, now - *at), run));
                let (least, run) = all.min_by(|one, other| one.0.total_cmp(&other.0))?;
                (least < own_worth && bytes <= state.most_bytes).then(|| run.clone())
            };
            let next = match state.spares.is_empty() {
                true => cheapest().and_then(|run| state.by_run.remove(&run)).map(|(it, _)| it),
                false => Some(state.spares.remove(0)),
            };
            let Some(next) = next else { return };
            state.bytes -= bytes_of(&next);
            evicted.push(next);
        }
        state.bytes += bytes;
        if !resident.is_suspended {
            state.spares.push(resident);
        } else if let Some((replaced, _)) = state.by_run.insert(run, (resident, now)) {
            state.bytes -= bytes_of(&replaced);
        }
    }

    /// Drops the instances of other modules, and those that have rested for an hour.
    pub fn retain(&self, stays: &dyn Fn(ModuleHash) -> bool) {
        let state = &mut *self.state();
        state.by_run.retain(|_, (it, at)| stays(it.module) && at.elapsed() < LONGEST_REST);
        state.spares.clear();
        state.bytes = state.by_run.values().map(|(resident, _)| bytes_of(resident)).sum();
    }
}
