//! The keyspace that a handle's requests are meant for.
//!
//! Names are reused, and ids are not. The first routing table of the selected keyspace *binds* a
//! handle to its id, which every later request carries. No request for a keyspace is sent before
//! that, so none reaches a node that ignores the name.

use std::sync::{
    OnceLock,
    atomic::{AtomicBool, Ordering},
};

use raft_kv_proto::{
    keyspace::{KEYSPACE_ID_METADATA, KEYSPACE_METADATA, check_keyspace_name},
    v1::RoutingResponse,
};
use tonic::metadata::{AsciiMetadataValue, MetadataMap};

use crate::error::{Error, Result};

/// The keyspace of a client; see
/// [`RaftKVClient::current_keyspace`](crate::RaftKVClient::current_keyspace).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyspaceInfo {
    /// Its name.
    pub name: String,
    /// Its id, which is never reused; 0 for `default`.
    pub id: u64,
    /// Its number of slots, which never changes.
    pub slots: u32,
}

/// The keyspace that was selected, and what the cluster has said of it.
#[derive(Debug, Default)]
pub(crate) struct Selection {
    /// `None` selects the user's home keyspace.
    name: Option<String>,
    /// The name as metadata, if it is valid.
    name_value: Option<AsciiMetadataValue>,
    binding: OnceLock<Binding>,
    is_deleted: AtomicBool,
}

#[derive(Debug)]
struct Binding {
    keyspace: KeyspaceInfo,
    id_value: AsciiMetadataValue,
    /// The name that the node gave, so that a change of the user's home moves no handle.
    name_value: Option<AsciiMetadataValue>,
}

impl Selection {
    pub fn named(name: &str) -> Self {
        Self { name: Some(name.to_owned()), name_value: name_value(name), ..Self::default() }
    }

    pub fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    /// The keyspace, once the handle is bound to it.
    pub fn bound(&self) -> Option<&KeyspaceInfo> {
        self.binding.get().map(|binding| &binding.keyspace)
    }

    /// Whether requests for the keyspace may be sent.
    pub fn is_ready(&self) -> bool {
        self.bound().is_some()
    }

    /// Whether a routing table is that of this keyspace. The first one binds the handle.
    pub fn meet(&self, table: &RoutingResponse) -> bool {
        let name = &table.keyspace;
        if name.is_empty() || self.name().is_some_and(|selected| selected != name) {
            return false;
        }
        let (id, slots) = (table.keyspace_id, table.slots);
        let binding = self.binding.get_or_init(|| Binding {
            keyspace: KeyspaceInfo { name: name.clone(), id, slots },
            id_value: id.into(),
            name_value: name_value(name),
        });
        binding.keyspace.id == id
    }

    /// A node said that the keyspace does not exist. Without a binding it may yet be created.
    pub fn note_missing(&self) {
        if self.bound().is_some() {
            self.is_deleted.store(true, Ordering::Relaxed);
        }
    }

    pub fn is_deleted(&self) -> bool {
        self.is_deleted.load(Ordering::Relaxed)
    }

    /// Adds the name and the id to a call, as far as they are known.
    pub fn add_to(&self, metadata: &mut MetadataMap) {
        let binding = self.binding.get();
        if let Some(name) = self.name_value.as_ref().or_else(|| binding?.name_value.as_ref()) {
            metadata.insert(KEYSPACE_METADATA, name.clone());
        }
        if let Some(binding) = binding {
            metadata.insert(KEYSPACE_ID_METADATA, binding.id_value.clone());
        }
    }
}

pub(crate) fn check_name(name: &str) -> Result<()> {
    check_keyspace_name(name)
        .map_err(|message| Error::InvalidArgument { field: "keyspace".to_owned(), message })
}

fn name_value(name: &str) -> Option<AsciiMetadataValue> {
    check_keyspace_name(name).ok().and_then(|()| name.parse().ok())
}

#[cfg(test)]
mod tests {
    use raft_kv_proto::message;

    use super::*;

    fn table(name: &str, id: u64) -> RoutingResponse {
        message!(RoutingResponse { keyspace: name.into(), keyspace_id: id })
    }

    #[test]
    fn a_home_keyspace_is_pinned_by_its_first_table() {
        let (home, mut metadata) = (Selection::default(), MetadataMap::new());
        home.add_to(&mut metadata);
        assert!(metadata.is_empty() && !home.is_ready());
        assert!(home.meet(&table("jobs", 7)));
        assert!(!home.meet(&table("jobs", 8)) && !home.meet(&table("", 0)));
        home.add_to(&mut metadata);
        assert_eq!(metadata.get(KEYSPACE_METADATA).unwrap(), "jobs");
        assert_eq!(metadata.get(KEYSPACE_ID_METADATA).unwrap(), "7");
    }

    #[test]
    fn the_table_of_default_binds_no_other_name() {
        for name in ["jobs", "", "Not valid\n"] {
            let named = Selection::named(name);
            assert!(!named.meet(&table("", 0)) && !named.meet(&table("default", 0)), "{name:?}");
            assert!(!named.is_ready(), "{name:?}");
        }
    }
}
