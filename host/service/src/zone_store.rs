//! This node's copy of the zones, and its file. `agent/members/zones.rs` exchanges it with the other nodes.

use std::{fs, io, path::PathBuf, sync::Arc};

use parking_lot::Mutex;
use prost::Message;
use raft_kv_common::files::write_durably;
use raft_kv_proto::v1::ZoneTable;
use raft_kv_topology::Zones;
use tokio::sync::watch;

use super::NodeInfo;

/// Absent in a cluster without zones.
const FILE: &str = "zones.state";

pub(super) struct ZoneStore {
    node_id: String,
    /// This node's zone, by its settings.
    own: Option<String>,
    file: PathBuf,
    known: watch::Sender<Arc<Zones>>,
    /// The content of the file. Locked during a write.
    stored: Mutex<Arc<Zones>>,
}

impl ZoneStore {
    pub(super) fn open(info: &NodeInfo, own: Option<String>) -> Self {
        let (file, mut zones) = (info.data_folder.join(FILE), Zones::default());
        match fs::read(&file)
            .and_then(|bytes| ZoneTable::decode(&bytes[..]).map_err(io::Error::other))
        {
            Ok(table) => zones.merge(table),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                tracing::warn!(
                    "cannot read {}, so the other nodes are asked: {error}",
                    file.display()
                );
            }
        }
        if let Some(before) = zones.of(&info.node_id).filter(|zone| Some(*zone) != own.as_deref()) {
            let now = own.as_deref().unwrap_or("not given");
            tracing::warn!(
                "this node was in zone {before}, and --zone is now {now}: replicas may move"
            );
        }
        let zones = Arc::new(zones);
        let (stored, known) = (Mutex::new(Arc::clone(&zones)), watch::Sender::new(zones));
        let store = ZoneStore { node_id: info.node_id.clone(), own, file, known, stored };
        store.change(|_| {});
        store
    }

    pub(super) fn get(&self) -> Arc<Zones> {
        self.known.borrow().clone()
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Arc<Zones>> {
        self.known.subscribe()
    }

    /// Changes the copy in memory. The node's settings overrule any other entry for its id.
    pub(super) fn change(&self, change: impl FnOnce(&mut Zones)) {
        self.known.send_if_modified(|known| {
            let mut zones = Zones::clone(known);
            change(&mut zones);
            zones.set_node(&self.node_id, self.own.as_deref());
            let is_news = zones != **known;
            if is_news {
                *known = Arc::new(zones);
            }
            is_news
        });
    }

    /// Brings the file up to date, and waits for the disk.
    pub(super) fn save(&self) -> Result<(), String> {
        let mut stored = self.stored.lock();
        let known = self.get();
        if known != *stored {
            write_durably(&self.file, &known.table().encode_to_vec())
                .map_err(|error| format!("cannot write {}: {error}", self.file.display()))?;
            *stored = known;
        }
        Ok(())
    }
}
