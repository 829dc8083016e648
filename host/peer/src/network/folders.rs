//! Which data folder each node has, passed on ahead of all Raft messages.
//!
//! An empty folder may take the id of a node that is down. If the original folder comes back and talks to
//! a node whose copy of the cluster's state lags, both folders could vote for one seat: each votes for
//! replicas that it does not have yet. So a link's first frame, and the first after each change, carries
//! the newest list of folders that the sender has heard of, from its own copy or from any other link.
//! A node therefore knows of a replacement before any log entry that follows from it, and tells the
//! original folder before any request for a vote.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;
use prost::Message;
use raft_kv_common::files::write_durably;
use raft_kv_proto::v1::{FolderList, Member, PeerFrame};

/// The last list that replaced a folder before this node's own copy did.
const FILE: &str = "folders.state";

/// The newest list that this node knows.
pub(super) struct NewestFolders {
    file: PathBuf,
    /// Raft threads take this lock when they send, so it is never held during a write to the disk.
    list: Mutex<FolderList>,
    /// Held while another node's list is taken, so that a second link with the same list waits for the disk too.
    hearing: Mutex<()>,
    /// The list's version, which each frame is compared with.
    version: AtomicU64,
}

impl NewestFolders {
    pub(super) fn load(data_folder: &Path) -> Self {
        let file = data_folder.join(FILE);
        let stored = fs::read(&file).ok().and_then(|bytes| FolderList::decode(&bytes[..]).ok());
        let list = stored.unwrap_or_default();
        let version = AtomicU64::new(list.version);
        NewestFolders { file, version, list: Mutex::new(list), hearing: Mutex::default() }
    }

    /// Takes the list of this node's own copy, if it is newer.
    pub(super) fn set(&self, list: FolderList) {
        let mut known = self.list.lock();
        if list.version > known.version {
            self.version.store(list.version, Ordering::Release);
            *known = list;
        }
    }

    /// Takes another node's list, if it is newer. A replacement, which is rare, is written to disk
    /// here: the entries behind it in the frame will outlive this process too.
    pub(super) fn hear(&self, list: FolderList) {
        self.hear_with(list, |bytes| write_durably(&self.file, bytes));
    }

    fn hear_with(&self, list: FolderList, write: impl FnOnce(&[u8]) -> io::Result<()>) {
        let _hearing = self.hearing.lock();
        let known = self.list.lock().clone();
        let before: BTreeMap<&str, u64> =
            known.nodes.iter().map(|node| (node.node_id.as_str(), node.folder)).collect();
        let is_replaced = |node: &Member| {
            before.get(node.node_id.as_str()).is_some_and(|folder| *folder != node.folder)
        };
        if list.version > known.version
            && list.nodes.iter().any(is_replaced)
            && let Err(error) = write(&list.encode_to_vec())
        {
            tracing::warn!("cannot write {}: {error}", self.file.display());
        }
        self.set(list);
    }

    /// Puts the list into a frame, unless its link has carried it. `told` is the version that it carried.
    pub(super) fn tell(&self, frame: &mut PeerFrame, told: &AtomicU64) {
        if self.version.load(Ordering::Acquire) != told.load(Ordering::Relaxed) {
            let list = self.list.lock().clone();
            told.store(list.version, Ordering::Relaxed);
            frame.folders = Some(list);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(version: u64, folder: u64) -> FolderList {
        let node = Member { node_id: "node1".to_owned(), folder, ..Member::default() };
        FolderList { version, nodes: vec![node] }
    }

    fn next_frame(folders: &NewestFolders, told: &AtomicU64) -> Option<FolderList> {
        let mut frame = PeerFrame::default();
        folders.tell(&mut frame, told);
        frame.folders
    }

    #[test]
    fn frames_are_sent_while_a_replacement_is_written_and_other_links_wait_for_it() {
        let path = tempfile::tempdir().unwrap();
        let (folders, told) = (NewestFolders::load(path.path()), AtomicU64::new(0));
        folders.set(list(3, 7));
        folders.hear_with(list(5, 8), |_| {
            assert!(!folders.list.is_locked() && folders.hearing.is_locked());
            assert_eq!(next_frame(&folders, &told), Some(list(3, 7)));
            Ok(())
        });
        assert_eq!(told.load(Ordering::Relaxed), 3, "nothing was written");
        assert_eq!(next_frame(&folders, &told), Some(list(5, 8)));
    }

    #[test]
    fn a_link_carries_each_newer_list_once_and_a_replacement_outlives_a_restart() {
        let path = tempfile::tempdir().unwrap();
        let (folders, told) = (NewestFolders::load(path.path()), AtomicU64::new(0));
        folders.set(list(3, 7));
        assert_eq!(next_frame(&folders, &told), Some(list(3, 7)));
        folders.hear(list(2, 6));
        assert_eq!(next_frame(&folders, &told), None);
        folders.hear(list(5, 8));
        folders.set(list(4, 7));
        assert_eq!(next_frame(&folders, &told), Some(list(5, 8)));

        let restarted = NewestFolders::load(path.path());
        restarted.set(list(3, 7));
        assert_eq!(next_frame(&restarted, &AtomicU64::new(0)), Some(list(5, 8)));
    }
}
