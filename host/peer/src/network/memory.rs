//! Nodes remember each other's log progress, so that a rolled-back data folder is detected before
//! its node votes.
//!
//! Each frame says how far the sender's Raft log is synced. Peers persist that, and return it in
//! their hello, before any other message of theirs is accepted. If the log lacks writes that the
//! node announced before it started, it has lost votes and entries that others rely on. A crash
//! cannot cause this, since those writes were synced.
//!
//! Peers also report which data folder the meta state records for the node. A folder that was
//! replaced after being recorded is stale.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io, mem,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::{Mutex, RwLock};
use raft_kv_common::files::write_durably;
use raft_kv_proto::v1::{FolderList, Hello, LogMark, Member, PeerFrame, Remembered};
use raft_kv_topology::meta::FolderId;
use raft_lite::LogProgress;
use tokio::{
    sync::{Notify, watch},
    time::timeout,
};

use super::{Levels, NetworkConfig, folders::NewestFolders};

/// The file's name in the data folder.
const FILE: &str = "peers.json";
/// The interval between saves, if anything changed.
const SAVE_EVERY: Duration = Duration::from_secs(5);

/// The data folders of all nodes.
#[derive(Default)]
struct Folders {
    /// The meta state version that these come from.
    version: u64,
    /// Their numbers, by the nodes' ids.
    numbers: BTreeMap<String, Option<FolderId>>,
}

/// The peers' log progress and folders, and their evidence about this node's folder.
pub(super) struct Memory {
    file: PathBuf,
    pub(super) log: Arc<LogProgress>,
    /// This node's folder number, and the meta state version from which it is recorded.
    folder: (FolderId, u64),
    folders: RwLock<Folders>,
    /// The ids that the cluster's state records as removed.
    removed_nodes: Mutex<BTreeSet<String>>,
    node_id: String,
    newest: NewestFolders,
    /// A frame has said that this node has another folder by now.
    is_superseded: AtomicBool,
    /// By node id: the log, start and newest write that the node announced.
    heard: Mutex<BTreeMap<String, (u64, u64, u64)>>,
    /// Triggers an immediate save when a node announces a different log.
    new_log: Notify,
    /// The evidence that this node's folder is stale.
    outdated: watch::Sender<Option<String>>,
    /// Whether this node was removed from the cluster.
    removed: watch::Sender<bool>,
    /// A rolled-back folder may also have missed a feature level raise.
    pub(super) levels: Arc<Levels>,
}

impl Memory {
    /// Loads the saved state, or starts empty if it is unreadable.
    pub(super) fn load(config: &NetworkConfig, log: Arc<LogProgress>) -> Self {
        let file = config.data_folder.join(FILE);
        let stored = fs::read(&file).ok();
        let heard = stored.and_then(|stored| serde_json::from_slice(&stored).ok());
        Memory {
            file,
            log,
            folder: (config.folder, config.folder_since),
            folders: RwLock::default(),
            removed_nodes: Mutex::default(),
            node_id: config.node_id.clone(),
            newest: NewestFolders::load(&config.data_folder),
            is_superseded: AtomicBool::new(false),
            heard: Mutex::new(heard.unwrap_or_default()),
            new_log: Notify::new(),
            outdated: watch::Sender::default(),
            removed: watch::Sender::default(),
            levels: Arc::clone(&config.levels),
        }
    }

    /// How far this node's log is synced.
    pub(super) fn own(&self) -> LogMark {
        LogMark { log: self.log.log(), start: self.log.start(), write: self.log.newest() }
    }

    /// The remembered log mark and folder of another node.
    pub(super) fn of(&self, node: &str) -> Remembered {
        let heard = self.heard.lock().get(node).copied();
        let folders = self.folders.read();
        Remembered {
            log: heard.map(|(log, start, write)| LogMark { log, start, write }),
            folder: FolderId::to_wire(folders.numbers.get(node).copied().flatten()),
            version: folders.version,
        }
    }

    /// Takes note of the nodes' data folders at a version of the cluster's state.
    pub(super) fn set_folders(&self, version: u64, numbers: BTreeMap<String, Option<FolderId>>) {
        if version > 0 {
            self.heard.lock().retain(|node, _| numbers.contains_key(node));
        }
        let known = numbers.iter().filter_map(|(node, folder)| {
            Some(Member { node_id: node.clone(), folder: folder.as_ref()?.0, ..Member::default() })
        });
        self.newest.set(FolderList { version, nodes: known.collect() });
        *self.folders.write() = Folders { version, numbers };
    }

    /// Takes note of the ids that were removed from the cluster.
    pub(super) fn set_removed(&self, nodes: BTreeSet<String>) {
        *self.removed_nodes.lock() = nodes;
    }

    pub(super) fn was_removed(&self, node: &str) -> bool {
        self.removed_nodes.lock().contains(node)
    }

    /// Checks the hello of a node that is not a known member. Returns false if it credibly shows
    /// that this node's folder is stale.
    ///
    /// Only a node that may have joined after this node's state is credible: a stale folder may
    /// know none of the current members, and would continue as a separate cluster. Removed ids are
    /// not trusted. Any other id could simply join and make the same claim as a member.
    pub(super) fn check_stranger(&self, hello: &Hello) -> bool {
        let version = self.folders.read().version;
        let may_be_new = (1..hello.since).contains(&version) && !self.was_removed(&hello.from);
        !may_be_new || self.check(&hello.from, hello.remembered)
    }

    /// Takes over the level in a member's hello. Preparing the folder cannot be undone, so that requires a hello
    /// which names this folder's number: the level rises only after all folders are on record.
    pub(super) fn follow_level(&self, hello: &Hello) -> Result<(), String> {
        let named = hello.remembered.and_then(|remembered| FolderId::from_wire(remembered.folder));
        if self.levels.has_missed_raise(hello) && named != Some(self.folder.0) {
            return Err(format!(
                "node {} says that the cluster has feature level {}, but does not know the data folder \
                 of node {}: the folder keeps its level",
                hello.from, hello.level, self.node_id
            ));
        }
        self.levels.follow(hello)
    }

    /// Gives a function that adds the newest list of folders to the frames of one link.
    pub(super) fn teller(self: &Arc<Self>) -> impl Fn(&mut PeerFrame) + Send + use<> {
        let (memory, told) = (Arc::clone(self), AtomicU64::new(0));
        move |frame| memory.newest.tell(frame, &told)
    }

    /// Takes the list of folders in a frame of `node`. Returns whether this node may use the rest.
    pub(super) fn hear(&self, node: &str, list: Option<FolderList>) -> bool {
        if let Some(list) = list {
            let own = list.nodes.iter().find(|member| member.node_id == self.node_id);
            let folder = own.map_or(0, |own| own.folder);
            match self.check(node, Some(Remembered { log: None, folder, version: list.version })) {
                true => self.newest.hear(list),
                false => self.is_superseded.store(true, Ordering::Release),
            }
        }
        !self.is_superseded.load(Ordering::Acquire)
    }

    /// Records the log progress that another node announced.
    pub(super) fn note(&self, node: &str, mark: LogMark) {
        let heard = (mark.log, mark.start, mark.write);
        let mut known = self.heard.lock();
        let before = match known.get_mut(node) {
            // A frame may be overtaken by one on the node's other link.
            Some(known) if (known.0, known.1) == (mark.log, mark.start) => {
                Some(mem::replace(known, heard.max(*known)))
            }
            Some(known) => Some(mem::replace(known, heard)),
            None => known.insert(node.to_owned(), heard),
        };
        if before.is_none_or(|(log, ..)| log != mark.log) {
            self.new_log.notify_one();
        }
    }

    /// Whether this node's folder is as new as another node remembers.
    pub(super) fn check(&self, node: &str, remembered: Option<Remembered>) -> bool {
        let Remembered { log, folder, version } = remembered.unwrap_or_default();
        let lost = log.filter(|mark| self.log.has_lost(mark.log, mark.start, mark.write));
        let reason = if let Some(mark) = lost {
            format!("is older than node {node} remembers: its Raft log had write {}", mark.write)
        } else if log.is_some_and(|mark| self.log.was_moved_to(mark.log)) {
            format!("is older than a copy of it that ran with --folder-moved, says node {node}")
        } else if self.is_replaced(FolderId::from_wire(folder), version) {
            format!("is older than another one that the node had since, says node {node}")
        } else {
            return true;
        };
        self.outdated.send_replace(Some(reason));
        false
    }

    /// Whether a meta state, recent enough to know this folder, records a different one for this
    /// node.
    fn is_replaced(&self, folder: Option<FolderId>, version: u64) -> bool {
        let (own, since) = self.folder;
        folder.is_some_and(|folder| folder != own) && version >= since
    }

    /// Resolves with the reason once this node's folder is found to be stale.
    pub(super) async fn outdated(&self) -> String {
        let mut outdated = self.outdated.subscribe();
        let found = outdated.wait_for(Option::is_some).await;
        found.ok().and_then(|found| found.clone()).unwrap_or_default()
    }

    /// Another node says that this one was removed from the cluster.
    pub(super) fn note_removed(&self) {
        self.removed.send_replace(true);
    }

    /// Resolves once a peer reports that this node was removed.
    pub(super) async fn removed(&self) {
        let mut removed = self.removed.subscribe();
        // Cannot fail: `self` owns the sender.
        let _ = removed.wait_for(|removed| *removed).await;
    }

    /// Periodically saves the peers' log progress to the data folder.
    pub(super) async fn keep(self: Arc<Self>) {
        let mut saved = BTreeMap::new();
        loop {
            let _ = timeout(SAVE_EVERY, self.new_log.notified()).await;
            let heard = self.heard.lock().clone();
            if heard == saved {
                continue;
            }
            let (file, content) = (self.file.clone(), serde_json::to_vec(&heard));
            let save = move || write_durably(&file, &content.map_err(io::Error::from)?);
            match tokio::task::spawn_blocking(save).await {
                Ok(Ok(())) => saved = heard,
                Ok(Err(error)) => tracing::warn!("cannot write {}: {error}", self.file.display()),
                Err(_) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_proto::FeatureLevel;

    /// The memory of node1, whose folder 7 is known from version 5 on.
    fn memory(data_folder: &tempfile::TempDir) -> Memory {
        let log = data_folder.path().join("raft");
        let log = raft_lite::EngineLogStore::open(&log, Default::default()).unwrap();
        let config = NetworkConfig {
            node_id: "node1".into(),
            address: "127.0.0.1:1".into(),
            cluster_id: "c".into(),
            election_timeout: Duration::from_secs(1),
            snapshot_bytes_per_second: 1,
            queue_bytes: 1,
            folder: FolderId(7),
            folder_since: 5,
            data_folder: data_folder.path().into(),
            peers: Vec::new(),
            dialer: Default::default(),
            hints: BTreeMap::new(),
            seed: None,
            levels: Arc::new(crate::network::levels::tests::levels(data_folder.path(), true)),
        };
        Memory::load(&config, log.progress())
    }

    /// A hello that remembers this folder of node1.
    fn hello(from: &str, since: u64, folder: u64) -> Hello {
        let remembered = Some(Remembered { log: None, folder, version: u64::MAX });
        Hello { from: from.into(), since, remembered, level: 2, ..Hello::default() }
    }

    #[test]
    fn only_a_stranger_that_may_be_a_new_member_can_call_a_folder_old() {
        let data_folder = tempfile::tempdir().unwrap();
        let memory = memory(&data_folder);
        assert!(memory.check_stranger(&hello("node4", 10, 8)), "the removed ids are not known yet");
        memory.set_removed(["node4".to_owned()].into());
        memory.set_folders(9, [("node1".to_owned(), Some(FolderId(7)))].into());
        for (from, since) in [("node4", 6), ("node4", u64::MAX), ("node5", 9), ("node5", 0)] {
            assert!(memory.check_stranger(&hello(from, since, 8)), "{from} since {since}");
        }
        assert!(memory.outdated.borrow().is_none());
        assert!(!memory.check_stranger(&hello("node5", 10, 8)));
    }

    #[test]
    fn only_a_hello_that_names_the_folder_prepares_it_for_a_level_above_the_oldest() {
        let data_folder = tempfile::tempdir().unwrap();
        let memory = memory(&data_folder);
        let level = FeatureLevel::OLDEST.next().number();
        for folder in [0, 8] {
            let forged = Hello { level, ..hello("node2", 0, folder) };
            assert!(memory.follow_level(&forged).unwrap_err().contains("keeps its level"));
        }
        let unknown = FeatureLevel::NEWEST.next().number();
        let named = memory.follow_level(&Hello { level: unknown, ..hello("node2", 0, 7) });
        assert!(named.unwrap_err().contains("does not support"));
        memory.follow_level(&hello("node2", 0, 0)).unwrap();
        assert_eq!(memory.levels.cluster().number(), 2);
        memory.follow_level(&Hello { level, ..hello("node2", 0, 7) }).unwrap();
        assert_eq!(memory.levels.cluster().number(), level);
    }

    #[test]
    fn a_folder_is_old_if_another_came_after_it() {
        let data_folder = tempfile::tempdir().unwrap();
        let memory = memory(&data_folder);
        let said = |folder, version| Some(Remembered { log: None, folder, version });
        for (folder, version) in [(0, 9), (7, 9), (8, 4)] {
            assert!(memory.check("node2", said(folder, version)), "{folder} at {version}");
        }
        assert!(!memory.check("node2", said(8, 5)));
        assert!(memory.outdated.borrow().as_ref().unwrap().contains("node2"));
    }
}
