//! A node's report leaves its replicas out if the caller holds them already.
//!
//! The caller names them by a digest of their content. So a node remembers nothing about its callers, and
//! a lost answer, a restart or a new caller needs no handling.

use prost::Message;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::peer::{NodeReport, ReplicaReport, ReportOrder};

impl NodeReport {
    /// Turns a whole report into the answer to an order.
    pub fn answering(mut self, order: ReportOrder) -> Self {
        self.replicas_digest = Some(digest(&self.replicas));
        if self.has_digest(order.known_digest) {
            self.replicas = Vec::new();
        }
        self
    }

    /// Makes an answer whole again. `known` is the whole report whose digest the order named.
    pub fn complete_from(&mut self, known: NodeReport) {
        if self.has_digest(known.replicas_digest) {
            self.replicas = known.replicas;
        }
    }

    /// Whether the replicas are those with this digest. A missing digest matches nothing.
    pub fn has_digest(&self, digest: Option<u64>) -> bool {
        digest.is_some() && digest == self.replicas_digest
    }
}

/// Hashes the encoded reports, so that no field can be forgotten.
fn digest(replicas: &[ReplicaReport]) -> u64 {
    let mut encoded = Vec::new();
    replicas.iter().fold(0, |digest, replica| {
        encoded.clear();
        replica.encode(&mut encoded).expect("a vector grows as needed");
        xxh3_64_with_seed(&encoded, digest)
    })
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use crate::peer::{NodeReport, ReplicaReport, ReportOrder};

    fn report(replicas: u64) -> NodeReport {
        let replica = |applied_index| ReplicaReport { applied_index, ..ReplicaReport::default() };
        NodeReport { replicas: (0..replicas).map(replica).collect(), ..NodeReport::default() }
    }

    /// Sends `now` to a caller that holds `before`; gives the size of the answer.
    fn bytes_sent(before: NodeReport, now: NodeReport) -> usize {
        let known = before.answering(ReportOrder::default());
        let order = ReportOrder { known_digest: known.replicas_digest, ..ReportOrder::default() };
        let mut answer = now.clone().answering(order);
        let bytes = answer.encoded_len();
        answer.complete_from(known);
        assert_eq!(NodeReport { replicas_digest: None, ..answer }, now);
        bytes
    }

    #[test]
    fn unchanged_replicas_are_not_sent_and_the_state_of_the_disk_is() {
        let now = NodeReport { disk_full: true, ..report(1000) };
        assert!(bytes_sent(report(1000), now) < 16);
    }

    #[test]
    fn replica_that_changes_comes_or_goes_reaches_the_caller() {
        for place in 0..3 {
            let mut now = report(3);
            now.replicas[place].leads = true;
            bytes_sent(report(3), now);
        }
        for (before, now) in [(3, 4), (3, 2), (1, 0), (0, 1)] {
            bytes_sent(report(before), report(now));
        }
    }

    #[test]
    fn report_without_a_digest_is_whole() {
        let mut answer = report(0);
        answer.complete_from(report(3));
        assert_eq!(answer, report(0));
    }
}
