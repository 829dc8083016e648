//! Refuses the name of a deleted keyspace while the node's files open it: a deletion cannot edit those.

use raft_kv_proto::FeatureLevel;
use raft_kv_topology::meta::CreateKeyspaceRequest;

use super::KeyspaceFront;
use crate::ServiceError;

/// A refusal names at most this many entries.
const MOST_NAMED: usize = 10;

impl KeyspaceFront {
    pub(super) async fn check_reuse(
        &self,
        creation: &mut CreateKeyspaceRequest,
    ) -> Result<(), ServiceError> {
        let name = &creation.name;
        let mut entries = self.meta.enforcement.entrance().file_entries_of(name);
        if entries.is_empty() && creation.continues == 0 {
            return Ok(());
        }
        self.meta_client.catch_up_with_meta().await?;
        if self.meta.level() < FeatureLevel::DEFAULTS {
            // A node of 0.3.0 would not store it.
            creation.continues = 0;
        }
        if entries.is_empty() || !self.meta.copy().would_reuse_name(name, creation.continues) {
            return Ok(());
        }
        if entries.len() > MOST_NAMED {
            let more = entries.split_off(MOST_NAMED).len();
            entries.push(format!("and {more} more"));
        }
        let message = format!(
            "a keyspace {name} was deleted, and this node's files would open the new one to those who \
             used it ({}): take {name} out of the files on all nodes until it is created, or keep their \
             access with --keep-access (in the API, `keep_access`)",
            entries.join(", ")
        );
        Err(ServiceError::Conflict { message })
    }
}
