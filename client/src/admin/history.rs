//! The earlier states of keyspaces. The crate `raft-kv-backup` reads them.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use raft_kv_proto::{
    message,
    v1::{self, open_moment_request::Before as Wire},
};
use raft_kv_text::rfc3339_millis;

use super::Admin;
use crate::{ClusterOperation, Result, call::Probe, rpc::history};

/// These calls ask all nodes, and wait for those that do not answer.
const EXTRA_TIME: Duration = Duration::from_secs(20);

/// A time that selects a moment of history: the last one at or before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Before {
    /// A new moment, which has every write that is acknowledged so far.
    Now,
    /// This long ago, by the cluster's clock.
    Age(Duration),
    /// Milliseconds since 1970.
    UnixMs(u64),
}

impl From<SystemTime> for Before {
    fn from(time: SystemTime) -> Self {
        Before::UnixMs(millis(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()))
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl ClusterOperation {
    /// A line with the command that returns a keyspace to the moment before this operation, if history has kept that.
    /// `program` is `raft-kv-client`, with any options that reach the cluster.
    pub fn undo_advice(&self, program: &str, keyspace: &str) -> Option<String> {
        let time = rfc3339_millis(self.marked_unix_ms?);
        let restore = format!("{program} --keyspace {keyspace} restore");
        let purpose = match self.kind.as_str() {
            "delete_keyspace" => {
                return Some(format!(
                    "to bring the keyspace back: {restore} --from-keyspace {keyspace} --before {time}"
                ));
            }
            "roll_back_plugin" => {
                "a rollback repairs no data (see \"Repair single objects\" in the manual); only if \
                 the rollback itself was a mistake, this undoes it and all later writes"
            }
            _ => {
                "to undo this and all later writes (for fewer, see \"Repair single objects\" in the \
                 manual)"
            }
        };
        Some(format!("{purpose}: {restore} --before {time} --replace"))
    }
}

/// The calls of history. One without a keyspace's name is for the client's keyspace. Each needs the role `backup`
/// there, and for a deleted keyspace on the whole cluster.
impl Admin {
    /// The times that a keyspace can go back to.
    pub async fn history(&self, keyspace: Option<&str>) -> Result<v1::ListHistoryResponse> {
        let request = message!(v1::ListHistoryRequest { keyspace: self.name_or_own(keyspace) });
        let ask = |channel, request| async move { history(channel).list(request).await };
        Ok(self.cluster.call_within(self.history_time(), request, ask).await?.answer)
    }

    /// Keeps a keyspace's present state as a moment, and returns its time in milliseconds since 1970.
    pub async fn mark_history(&self, keyspace: Option<&str>) -> Result<u64> {
        let request = message!(v1::MarkHistoryRequest { keyspace: self.name_or_own(keyspace) });
        let ask = |channel, request| async move { history(channel).mark(request).await };
        Ok(self.cluster.call_within(self.history_time(), request, ask).await?.answer.unix_ms)
    }

    /// Has the nodes rebuild a moment as a cut, and waits for that. `progress` gets the percentage while it takes
    /// long. The cut lasts 30 s unless it is [renewed](Admin::renew_cut).
    ///
    /// # Errors
    /// [`Error::Conflict`](crate::Error::Conflict) names the nearest moments if there is none for the time.
    pub async fn open_moment(
        &self,
        keyspace: Option<&str>,
        before: Before,
        progress: impl Fn(u32),
    ) -> Result<v1::OpenMomentResponse> {
        let before = Some(match before {
            Before::Now => Wire::Now(true),
            Before::Age(age) => Wire::AgeMs(millis(age)),
            Before::UnixMs(unix_ms) => Wire::UnixMs(unix_ms),
        });
        let mut request =
            message!(v1::OpenMomentRequest { keyspace: self.name_or_own(keyspace), before });
        loop {
            let ask = |channel, request| async move { history(channel).open(request).await };
            let called = self.cluster.call_within(self.history_time(), request.clone(), ask);
            let opened: v1::OpenMomentResponse = called.await?.answer;
            if opened.cut != 0 {
                return Ok(opened);
            }
            progress(opened.percent);
            request.before = Some(Wire::Ticket(opened.ticket));
        }
    }

    /// The module of one of an open moment's plugins, by its SHA-256 in hex.
    pub async fn moment_module(
        &self,
        moment: &v1::OpenMomentResponse,
        sha256: &str,
    ) -> Result<Bytes> {
        let (ticket, sha256) = (moment.ticket.clone(), sha256.to_owned());
        let request = message!(v1::MomentModuleRequest { ticket, sha256 });
        let ask = |channel, request| async move { history(channel).download_module(request).await };
        let call = self.cluster.call_probing(Probe::Patient, self.history_time(), request, ask);
        Ok(call.await?.answer.module)
    }

    /// The time of the oldest checkpoint on any node, in milliseconds since 1970. It needs only the role `monitor`.
    pub async fn history_reach(&self) -> Result<Option<u64>> {
        let ask = |channel, request| async move { history(channel).reach(request).await };
        let answer = self.cluster.call(v1::HistoryReachRequest::default(), ask).await?.answer;
        Ok(Some(answer.from_unix_ms).filter(|from| *from != 0))
    }

    /// Erases the history of all keyspaces, and tells how that stands on each node after a few seconds. With the
    /// number from an earlier answer it only tells that. It needs the role `admin` on the whole cluster.
    pub async fn purge_history(&self, begun: Option<u64>) -> Result<v1::PurgeHistoryResponse> {
        let request = message!(v1::PurgeHistoryRequest { purge: begun.unwrap_or(0) });
        let ask = |channel, request| async move { history(channel).purge(request).await };
        self.once_within(self.history_time(), request, ask).await
    }

    fn name_or_own(&self, keyspace: Option<&str>) -> String {
        keyspace.or(self.cluster.keyspace.name()).unwrap_or_default().to_owned()
    }

    pub(super) fn history_time(&self) -> Duration {
        self.cluster.request_timeout + EXTRA_TIME
    }
}
