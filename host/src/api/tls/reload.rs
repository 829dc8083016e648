//! Follows the files of certificates, and warns before they expire.
//!
//! Their contents are compared, not their times: Kubernetes swaps a symbolic link, and copies may keep times.

use std::{
    sync::{Arc, Weak},
    time::{Duration, SystemTime},
};

use raft_kv_tls::Certificates;
use tokio::{task::spawn_blocking, time::sleep};

use super::counters;
use crate::supervisor::supervise;

const READ_EVERY: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_secs(86_400);
/// The log warns daily from this many days before the end.
const WARN_DAYS: u64 = 14;

/// Reloads the certificates for `side` until the last handle is dropped.
pub(super) fn follow(side: &'static str, certificates: Certificates) -> Arc<Certificates> {
    publish(side, &certificates);
    let certificates = Arc::new(certificates);
    let followed = Arc::downgrade(&certificates);
    tokio::spawn(supervise("certificates", move || keep_current(side, followed.clone())));
    certificates
}

async fn keep_current(side: &'static str, followed: Weak<Certificates>) {
    let (mut last_error, mut warned) = (String::new(), None);
    while let Some(certificates) = followed.upgrade() {
        let reloading = Arc::clone(&certificates);
        match spawn_blocking(move || reloading.reload()).await {
            Ok(Ok(has_changed)) => {
                last_error.clear();
                if has_changed {
                    publish(side, &certificates);
                    tracing::info!("reloaded the certificates for {side}");
                    if certificates.is_revoked() {
                        let file = certificates.files().certificate.display();
                        tracing::error!("{file} was revoked, so new connections fail: renew it");
                    }
                    warned = None;
                }
            }
            Ok(Err(error)) => {
                counters::RELOAD_FAILURES.inc();
                let error = error.to_string();
                if error != last_error {
                    tracing::warn!("the previous certificates for {side} stay in use: {error}");
                    last_error = error;
                }
            }
            Err(error) => tracing::debug!("certificates were not reloaded: {error}"),
        }
        warn_of_expiry(&certificates, &mut warned);
        drop(certificates);
        sleep(READ_EVERY).await;
    }
}

fn publish(side: &str, certificates: &Certificates) {
    let expiry = certificates.expiry();
    counters::set_expiry(side, "cert", expiry.certificate);
    if let Some(at) = expiry.ca {
        counters::set_expiry(side, "ca", at);
    }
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
        Days::After(_) => tracing::error!("{file} has expired, so new connections fail: renew it"),
    }
}
