//! Finds the addresses of a name, and survives a name server that is slow or silent.
//!
//! The system's resolver cannot be interrupted, and waits 5 s for each name server that is down. So each lookup
//! has a thread of its own, which no runtime waits for at its end. Its answer is kept even if it comes late.
//!
//! Invariants:
//! - a process runs at most one lookup for a name at a time;
//! - an earlier answer is used only while a new lookup is slow or has failed, and never once a name server has
//!   said that the name does not exist.

use std::{
    collections::BTreeMap,
    io,
    net::{SocketAddr, ToSocketAddrs},
    thread,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::{sync::watch, time::timeout};

use crate::error::TlsError;

/// A lookup is slow after this time, and the previous answer is used meanwhile.
const SLOW_AFTER: Duration = Duration::from_millis(250);
/// Names whose answers are kept, besides those being looked up. The least recently used is dropped first.
const MAX_NAMES: usize = 1024;
/// Addresses that are kept of one name.
const MAX_ADDRESSES: usize = 64;
/// How glibc, musl and the BSDs say that a name has no address. The standard library drops the code.
const DENIALS: [&str; 3] = ["not known", "No address associated", "does not resolve"];

/// By `host:port`.
static NAMES: Mutex<BTreeMap<String, Name>> = Mutex::new(BTreeMap::new());

type Answer = Result<Vec<SocketAddr>, String>;

struct Name {
    /// The last good answer; empty without one.
    known: Vec<SocketAddr>,
    /// When the latest lookup began.
    began: Instant,
    /// The answer of the latest lookup; `None` while it runs.
    answer: watch::Receiver<Option<Answer>>,
}

/// The addresses of a name: at least one, in the resolver's order.
pub(crate) struct Found {
    pub(crate) addresses: Vec<SocketAddr>,
    /// Whether they come from an earlier lookup.
    pub(crate) is_old: bool,
}

/// Looks `host:port` up. Without an earlier answer, it waits as long as `within`.
pub(crate) async fn look_up(address: &str, within: Duration) -> Result<Found, TlsError> {
    if let Ok(literal) = address.parse() {
        return Ok(Found { addresses: vec![literal], is_old: false });
    }
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let failed = |reason: String| TlsError::Lookup { host: host.to_owned(), reason };
    let (mut answer, patience) = begin(address).map_err(|error| failed(error.to_string()))?;
    let answered = async { answer.wait_for(Option::is_some).await.ok()?.clone() };
    let reason = match timeout(patience.unwrap_or(within), answered).await.ok().flatten() {
        Some(Ok(addresses)) => return Ok(Found { addresses, is_old: false }),
        Some(Err(reason)) => reason,
        None => format!(
            "no answer within {}; check the name servers in /etc/resolv.conf",
            humantime::format_duration(within)
        ),
    };
    let known = NAMES.lock().get(address).map(|name| name.known.clone()).unwrap_or_default();
    match known.is_empty() {
        true => Err(failed(reason)),
        false => Ok(Found { addresses: known, is_old: true }),
    }
}

/// Starts a lookup unless one is running. Returns its answer to come and, if there is an earlier answer, the
/// time that is left until it counts as slow.
fn begin(address: &str) -> io::Result<(watch::Receiver<Option<Answer>>, Option<Duration>)> {
    let is_running = |name: &Name| name.answer.borrow().is_none();
    let mut names = NAMES.lock();
    if !names.get(address).is_some_and(is_running) {
        let ((sender, answer), wanted) = (watch::channel(None), address.to_owned());
        thread::Builder::new().name("lookup".to_owned()).spawn(move || {
            sender.send_replace(Some(resolve(&wanted)));
        })?;
        let known = names.remove(address).map(|name| name.known).unwrap_or_default();
        if names.len() >= MAX_NAMES {
            let idle = names.iter().filter(|(_, name)| !is_running(name));
            if let Some(oldest) = idle.min_by_key(|(_, name)| name.began).map(|(at, _)| at.clone())
            {
                names.remove(&oldest);
            }
        }
        names.insert(address.to_owned(), Name { known, began: Instant::now(), answer });
    }
    let name = &names[address];
    let left = SLOW_AFTER.saturating_sub(name.began.elapsed());
    Ok((name.answer.clone(), (!name.known.is_empty()).then_some(left)))
}

/// Asks the system's resolver, and records the result.
fn resolve(address: &str) -> Answer {
    let answer: Answer = match address.to_socket_addrs() {
        Ok(found) => Ok(found.take(MAX_ADDRESSES).collect()),
        Err(error) => Err(error.to_string().replace("failed to lookup address information: ", "")),
    };
    let answer = answer.and_then(|found| match found.is_empty() {
        true => Err("the name does not resolve".to_owned()),
        false => Ok(found),
    });
    if let Some(name) = NAMES.lock().get_mut(address) {
        match &answer {
            Ok(found) => name.known.clone_from(found),
            Err(reason) if DENIALS.iter().any(|words| reason.contains(words)) => name.known.clear(),
            Err(_) => {}
        }
    }
    answer
}
