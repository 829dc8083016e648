//! Points at which a test can make the node wait or stop.
//!
//! They do nothing unless the environment names them when the node starts:
//! `RAFTKV_FAILPOINTS="merge-absorb=abort;split=sleep(3000)"`. `abort` ends the process as a crash
//! would. `sleep(ms)` and `panic` act on the first hit only. `refuse(text)` fails any input that
//! contains the text, and `hold(path)` blocks the thread while the file exists; both act on every
//! hit.
//!
//! The crate `fail` cannot be used, because raft-engine does not compile once its failpoints are
//! enabled anywhere.

use std::{collections::BTreeMap, path::PathBuf, sync::OnceLock, time::Duration};

use parking_lot::Mutex;

/// The environment variable that names points and what happens there.
const VARIABLE: &str = "RAFTKV_FAILPOINTS";

#[derive(Clone, Debug, PartialEq, Eq)]
enum Action {
    Abort,
    Hold(PathBuf),
    Panic,
    Refuse(String),
    Sleep(Duration),
}

static POINTS: OnceLock<Mutex<BTreeMap<String, Action>>> = OnceLock::new();
static BEFORE_ABORT: OnceLock<fn()> = OnceLock::new();

/// Reads the failpoints from the environment, for the life of the process. `abort` calls
/// `before_abort` first.
///
/// # Errors
/// If the variable is malformed.
pub fn set_up(before_abort: fn()) -> Result<(), String> {
    let Ok(text) = std::env::var(VARIABLE) else { return Ok(()) };
    // Set up once, at the start.
    let _ = BEFORE_ABORT.set(before_abort);
    let _ = POINTS.set(Mutex::new(parse(&text)?));
    Ok(())
}

fn parse(text: &str) -> Result<BTreeMap<String, Action>, String> {
    let point = |point: &str| {
        let wrong = || {
            format!(
                "{VARIABLE}: {point:?} is not name=abort, name=panic, name=sleep(milliseconds), \
                 name=hold(path) or name=refuse(text)"
            )
        };
        let (name, action) = point.split_once('=').ok_or_else(wrong)?;
        let (kind, argument) =
            action.strip_suffix(')').and_then(|call| call.split_once('(')).unwrap_or((action, ""));
        let action = match kind {
            "abort" => Action::Abort,
            "hold" if !argument.is_empty() => Action::Hold(argument.into()),
            "panic" => Action::Panic,
            "refuse" if !argument.is_empty() => Action::Refuse(argument.to_owned()),
            "sleep" => Action::Sleep(Duration::from_millis(argument.parse().map_err(|_| wrong())?)),
            _ => return Err(wrong()),
        };
        Ok((name.to_owned(), action))
    };
    text.split(';').filter(|point| !point.is_empty()).map(point).collect()
}

/// Runs the failpoint's action, if any.
pub async fn hit(name: &str) {
    if let Some(time) = act(name) {
        tokio::time::sleep(time).await;
    }
}

/// [`hit`] for a thread that may block.
pub fn hit_here(name: &str) {
    if let Some(time) = act(name) {
        std::thread::sleep(time);
    }
}

/// Whether any of `all` contains the text that this failpoint refuses.
pub fn refuses<'a>(name: &str, mut all: impl Iterator<Item = &'a [u8]>) -> bool {
    let Some(points) = POINTS.get() else { return false };
    let points = points.lock();
    let Some(Action::Refuse(text)) = points.get(name) else { return false };
    all.any(|bytes| bytes.windows(text.len()).any(|part| part == text.as_bytes()))
}

/// Whether this failpoint would block now.
pub fn holds(name: &str) -> bool {
    let action = POINTS.get().and_then(|points| points.lock().get(name).cloned());
    matches!(action, Some(Action::Hold(file)) if file.exists())
}

/// Runs the failpoint's action. Returns the time that the caller must sleep, if any.
fn act(name: &str) -> Option<Duration> {
    let mut points = POINTS.get()?.lock();
    let action = match points.get(name)? {
        hold @ Action::Hold(_) => hold.clone(),
        _ => points.remove(name)?,
    };
    drop(points);
    match action {
        Action::Abort => {
            tracing::error!("stopped at the point {name}");
            if let Some(before_abort) = BEFORE_ABORT.get() {
                before_abort();
            }
            std::process::abort()
        }
        Action::Hold(file) => {
            while file.exists() {
                std::thread::sleep(Duration::from_millis(5));
            }
            None
        }
        Action::Panic => panic!("at the point {name}"),
        Action::Refuse(_) => None,
        Action::Sleep(time) => {
            tracing::warn!("waiting at the point {name}");
            Some(time)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn points_are_read_from_the_environment() {
        let points = parse("a=abort;b=sleep(20);c=panic;d=refuse(x)").unwrap();
        let sleep = Action::Sleep(Duration::from_millis(20));
        let refuse = Action::Refuse("x".to_owned());
        let expected = [("a", Action::Abort), ("b", sleep), ("c", Action::Panic), ("d", refuse)];
        let expected = expected.map(|(name, action)| (name.to_owned(), action));
        assert_eq!(points, expected.into());
        for wrong in ["a", "a=b", "a=sleep(x)", "a=sleep(1", "a=refuse()"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
