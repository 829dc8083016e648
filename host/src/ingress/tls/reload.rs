//! Reloads the certificates when their files change, and warns before they expire.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use raft_kv_tls::{Certificates, Files, Summary};

use super::counters;
use crate::ingress::follow::{Cause, Followed, Follower};

const DAY: Duration = Duration::from_secs(86_400);
/// The log warns daily from this many days before the end.
const WARN_DAYS: u64 = 14;

/// Reloads the certificates for `side` until the last handle is dropped.
pub(super) fn follow(
    side: &'static str,
    certificates: Certificates,
) -> Result<Arc<Certificates>, String> {
    publish(side, &certificates, "loaded");
    let Files { certificate, key, ca } = certificates.files().clone();
    let follower = Follower::new([certificate, key].into_iter().chain(ca).collect());
    let certificates = Arc::new(certificates);
    let reload = Reload { side, last_error: String::new(), warned: None };
    follower.start("certificates", &certificates, reload)?;
    Ok(certificates)
}

struct Reload {
    side: &'static str,
    last_error: String,
    warned: Option<Days>,
}

impl Followed for Reload {
    type Target = Certificates;

    fn load(&mut self, certificates: &Certificates, _: Cause) -> bool {
        let side = self.side;
        let has_changed = match certificates.reload() {
            Ok(has_changed) => has_changed,
            Err(error) => {
                counters::RELOAD_FAILURES.inc();
                let error = error.to_string();
                if error != self.last_error {
                    tracing::error!(
                        "the previous certificates for {side} stay in use, and newer revocations \
                         are not in force: {error}"
                    );
                    self.last_error = error;
                }
                return false;
            }
        };
        self.last_error.clear();
        if has_changed {
            publish(side, certificates, "reloaded");
            if certificates.is_revoked() {
                let file = certificates.files().certificate.display();
                tracing::error!("{file} was revoked, so {side} refuse this node: renew it");
            }
            self.warned = None;
        }
        true
    }

    fn tick(&mut self, certificates: &Certificates) {
        certificates.review_connections();
        warn_of_expiry(certificates, &mut self.warned);
    }
}

/// Shows the files that are now in use in the metrics, and then in the log.
fn publish(side: &str, certificates: &Certificates, verb: &str) {
    let expiry = certificates.expiry();
    counters::set_expiry(side, "cert", expiry.certificate);
    if let Some(at) = expiry.ca {
        counters::set_expiry(side, "ca", at);
    }
    let Summary { cas, warnings } = certificates.summary();
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    let counts = cas.map(|counts| format!(" ({counts})")).unwrap_or_default();
    tracing::info!("{verb} the certificates for {side}{counts}");
}

/// Whole days before an expiry, or after it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Days {
    Before(u64),
    After(u64),
}

/// Warns once a day, and at the moment of the expiry.
fn warn_of_expiry(certificates: &Certificates, warned: &mut Option<Days>) {
    let (files, expiry) = (certificates.files(), certificates.expiry());
    let (file, end) = match files.ca.as_ref().zip(expiry.ca) {
        Some((ca, end)) if end < expiry.certificate => (ca.display(), end),
        _ => (files.certificate.display(), expiry.certificate),
    };
    // A certificate is valid throughout its last second (RFC 5280, 4.1.2.5).
    let days = match (end + Duration::from_secs(1)).duration_since(SystemTime::now()) {
        Ok(left) => Days::Before(left.as_secs() / DAY.as_secs()),
        Err(past) => Days::After(past.duration().as_secs() / DAY.as_secs()),
    };
    if warned.replace(days) == Some(days) {
        return;
    }
    match days {
        Days::Before(WARN_DAYS..) => {}
        Days::Before(0) => tracing::warn!("{file} expires within a day: renew it"),
        Days::Before(days) => tracing::warn!("{file} expires within {} days: renew it", days + 1),
        Days::After(_) => tracing::error!(
            "{file} has expired, so new connections fail and open ones may end: renew it"
        ),
    }
}
