//! Which cluster a request is meant for.
//!
//! A routing table names the addresses at which the cluster's nodes know each other. Behind a
//! port forward or an address translation, another cluster may be at the same addresses. So
//! each request says which cluster it is meant for, and a node of another one refuses it.

use std::sync::{Arc, OnceLock};

use tonic::{
    Request, Status,
    metadata::{AsciiMetadataKey, AsciiMetadataValue},
    service::Interceptor,
};

/// Metadata of a call, and header of an HTTP request, that names the id of the cluster it is
/// meant for. A node of another cluster refuses it, with no effect.
pub const CLUSTER_METADATA: &str = "raftkv-cluster";

/// The id of a client's cluster, pinned to the first one that it reaches. Clones share it. As an
/// interceptor it adds the id to each call, once it is known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterId(Arc<OnceLock<AsciiMetadataValue>>);

impl ClusterId {
    /// Whether `id` is the client's cluster. The first valid id is pinned.
    pub fn meet(&self, id: &str) -> bool {
        match AsciiMetadataValue::try_from(id) {
            Ok(met) if !id.is_empty() => *self.0.get_or_init(|| met) == id,
            _ => false,
        }
    }

    /// Whether an id has been pinned.
    pub fn is_known(&self) -> bool {
        self.0.get().is_some()
    }
}

impl Interceptor for ClusterId {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(id) = self.0.get() {
            let key = AsciiMetadataKey::from_static(CLUSTER_METADATA);
            request.metadata_mut().insert(key, id.clone());
        }
        Ok(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_cluster_met_stays_and_is_named_in_each_call() {
        let (known, mut calls) = (ClusterId::default(), ClusterId::default());
        assert!(calls.call(Request::new(())).unwrap().metadata().is_empty());
        for unusable in ["", "a\nb"] {
            assert!(!known.meet(unusable) && !known.is_known(), "{unusable:?}");
        }
        calls = known.clone();
        assert!(known.meet("a") && !known.meet("b") && known.meet("a"));
        let call = calls.call(Request::new(())).unwrap();
        assert_eq!(call.metadata().get(CLUSTER_METADATA).unwrap(), "a");
    }
}
