//! Log levels that an operator changes while the node runs.
//!
//! An override is laid over the filter that the node was started with, and replaces the previous
//! override. It is not stored. It never silences the audit log, which must record the change itself.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::task::AbortHandle;
use tracing_subscriber::EnvFilter;

use super::filter::{AUDIT, InvalidFilter, checked_override};

/// A longer duration is cut to this, so that adding it to the present time cannot overflow.
const LONGEST: Duration = Duration::from_secs(100 * 365 * 86_400);

/// Puts a filter into force.
type Reload = Box<dyn Fn(EnvFilter) + Send>;

static STATE: Mutex<State> =
    Mutex::new(State { configured: String::new(), reload: None, active: None });

struct State {
    configured: String,
    /// `None` in a program that has its own subscriber.
    reload: Option<Reload>,
    active: Option<Override>,
}

struct Override {
    filter: String,
    /// When it ends, and the task that ends it.
    expiry: Option<(Instant, AbortHandle)>,
}

/// The log levels of this process.
#[derive(Clone, Debug)]
pub struct Levels {
    /// The filter that the node was started with.
    pub configured: String,
    /// The override; empty if there is none.
    pub filter: String,
    /// The time until the override ends, if it does.
    pub expires_in: Option<Duration>,
}

pub(super) fn install(configured: &str, reload: impl Fn(EnvFilter) + Send + 'static) {
    let mut state = STATE.lock();
    configured.clone_into(&mut state.configured);
    state.reload = Some(Box::new(reload));
}

/// The levels that are in force.
pub fn levels() -> Levels {
    STATE.lock().levels()
}

/// Lays `filter` over the configured levels, for `duration` or else until the process ends. The filter
/// is a list such as `warn,raft_lite=debug`; an empty one restores the configured levels.
///
/// # Errors
/// If the filter is malformed or names the audit log. Nothing changes then.
///
/// # Panics
/// If there is a duration and no Tokio runtime.
pub fn override_levels(filter: &str, duration: Option<Duration>) -> Result<Levels, InvalidFilter> {
    let filter = checked_override(filter)?;
    let mut state = STATE.lock();
    if state.reload.is_none() {
        return Err(InvalidFilter("the program that embeds this node sets the levels".to_owned()));
    }
    let active = (!filter.is_empty()).then(|| {
        let end = duration.map(|duration| Instant::now() + duration.min(LONGEST));
        Override { filter, expiry: end.map(|end| (end, tokio::spawn(expire(end)).abort_handle())) }
    });
    state.replace(active);
    Ok(state.levels())
}

async fn expire(end: Instant) {
    tokio::time::sleep_until(end.into()).await;
    let mut state = STATE.lock();
    // The override may have been replaced while this task waited for the lock.
    if state.end() == Some(end) {
        tracing::info!("the override of the log levels expired; back to {}", state.configured);
        state.replace(None);
    }
}

impl State {
    fn end(&self) -> Option<Instant> {
        Some(self.active.as_ref()?.expiry.as_ref()?.0)
    }

    fn levels(&self) -> Levels {
        Levels {
            configured: self.configured.clone(),
            filter: self.active.as_ref().map(|active| active.filter.clone()).unwrap_or_default(),
            expires_in: self.end().map(|end| end.saturating_duration_since(Instant::now())),
        }
    }

    fn replace(&mut self, active: Option<Override>) {
        // Of two directives for one target, the later wins.
        let directives = match &active {
            Some(Override { filter, .. }) => format!("{},{filter},{AUDIT}=info", self.configured),
            None => self.configured.clone(),
        };
        if let Some(reload) = &self.reload {
            // Both parts were checked, so nothing is lost.
            reload(EnvFilter::builder().parse_lossy(directives));
        }
        let previous = std::mem::replace(&mut self.active, active);
        if let Some((_, task)) = previous.and_then(|previous| previous.expiry) {
            task.abort();
        }
    }
}
