//! What nodes remember of each other, so that a data folder which went back in time is
//! noticed before its node votes.
//!
//! Each frame that a node sends says how far its Raft log is on the disk. The others
//! remember that, also over their own starts, and tell the node when a call between the two
//! begins: before any other message of theirs is taken. If its log lacks writes that it had
//! told of before it was started, they are lost, and with them votes and entries that others
//! rely on. A crash loses none of them, since they were on the disk.
//!
//! They also tell which data folder the node has according to the cluster's own state. One
//! that was replaced since the cluster took note of it is older than the other.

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

/// Where it is kept in the data folder.
const FILE: &str = "peers.json";
/// Between two times that it is put there, if it has changed.
const SAVE_EVERY: Duration = Duration::from_secs(5);

/// The data folders of all nodes.
#[derive(Default)]
struct Folders {
    /// The version of the cluster's state that says so.
    version: u64,
    /// Their numbers, by the nodes' ids.
    numbers: BTreeMap<String, Option<FolderId>>,
}

/// What this node remembers of the others, and they of it.
pub(super) struct Memory {
    file: PathBuf,
    log: Arc<LogProgress>,
    /// The number of this node's data folder, and the version of the cluster's state from
    /// which on that is known.
    folder: (FolderId, u64),
    folders: RwLock<Folders>,
    /// The ids that the cluster's state records as removed.
    removed_nodes: Mutex<BTreeSet<String>>,
    node_id: String,
    newest: NewestFolders,
    /// A frame has said that this node has another folder by now.
    is_superseded: AtomicBool,
    /// By the ids of the nodes: log, start, and the newest write that it told of.
    heard: Mutex<BTreeMap<String, (u64, u64, u64)>>,
    /// A node has told of another log than before, which is saved at once.
    new_log: Notify,
    /// What shows that this node's folder is old.
    outdated: watch::Sender<Option<String>>,
    /// Whether this node was removed from the cluster.
    removed: watch::Sender<bool>,
    /// A folder that went back in time may also have missed a raise.
    pub(super) levels: Arc<Levels>,
}

impl Memory {
    /// What was put into the data folder; nothing if that can not be read.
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

    /// How far this node's log is on the disk.
    pub(super) fn own(&self) -> LogMark {
        LogMark { log: self.log.log(), start: self.log.start(), write: self.log.newest() }
    }

    /// What is remembered of another node.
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

    /// Takes the hello of a node that is no member as far as this one knows. Returns whether this node's
    /// folder is as new as that node remembers, or that does not count.
    ///
    /// It counts only from a node that may have joined later than this node's state: an old folder may know
    /// none of today's members, and would go on as a cluster of its own. An id that was removed is not
    /// believed in that. Any other id could as well join, and say the same as a member.
    pub(super) fn check_stranger(&self, hello: &Hello) -> bool {
        let version = self.folders.read().version;
        let may_be_new =
            (1..hello.since).contains(&version) && !self.removed_nodes.lock().contains(&hello.from);
        !may_be_new || self.check(&hello.from, hello.remembered)
    }

    /// Takes over the level in a member's hello. Preparing the folder cannot be undone, so that requires a hello
    /// which names this folder's number: the level rises only after all folders are on record.
    pub(super) fn follow_level(&self, hello: &Hello) -> Result<(), String> {
        let named = hello.remembered.and_then(|remembered| FolderId::from_wire(remembered.folder));
        if self.levels.is_unprepared_for(hello) && named != Some(self.folder.0) {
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

    /// Another node tells how far its log is.
    pub(super) fn note(&self, node: &str, mark: LogMark) {
        let heard = (mark.log, mark.start, mark.write);
        let mut known = self.heard.lock();
        let before = match known.get_mut(node) {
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

    /// Whether this node has another data folder by a version of the cluster's state that
    /// knows this one.
    fn is_replaced(&self, folder: Option<FolderId>, version: u64) -> bool {
        let (own, since) = self.folder;
        folder.is_some_and(|folder| folder != own) && version >= since
    }

    /// Resolves once another node remembers more than this one's log holds; with the reason.
    pub(super) async fn outdated(&self) -> String {
        let mut outdated = self.outdated.subscribe();
        let found = outdated.wait_for(Option::is_some).await;
        found.ok().and_then(|found| found.clone()).unwrap_or_default()
    }

    /// Another node says that this one was removed from the cluster.
    pub(super) fn note_removed(&self) {
        self.removed.send_replace(true);
    }

    /// Resolves once one has.
    pub(super) async fn removed(&self) {
        let mut removed = self.removed.subscribe();
        // The sender is there as long as this is.
        let _ = removed.wait_for(|removed| *removed).await;
    }

    /// Puts what is remembered into the data folder, now and then.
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
    fn only_a_hello_that_names_the_folder_prepares_it_for_a_level() {
        let data_folder = tempfile::tempdir().unwrap();
        let memory = memory(&data_folder);
        for folder in [0, 8] {
            let forged = hello("node2", 0, folder);
            assert!(memory.follow_level(&forged).unwrap_err().contains("keeps its level"));
            assert!(memory.levels.is_unprepared_for(&forged));
        }
        memory.follow_level(&hello("node2", 0, 7)).unwrap();
        assert_eq!(memory.levels.cluster().number(), 2);
        memory.follow_level(&hello("node2", 0, 0)).unwrap();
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
