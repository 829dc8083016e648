//! The identity of a data folder. A folder belongs permanently to one node of one cluster, and to
//! one process at a time.

use std::{
    fs::{self, File, TryLockError},
    io,
    path::{Path, PathBuf},
};

use raft_kv_common::files::{create_folder_durably, create_private_folder, entries_of};
use raft_kv_peer::MemberCall;
use raft_kv_storage::draft_of;
use raft_kv_topology::meta::{FeatureLevel, FolderNoted};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{alone::Alone, aside::Doubted, format};

/// The formats of a data folder that this program reads.
const OLDEST_FORMAT: u32 = FeatureLevel::BASE.stored_format();
const NEWEST_FORMAT: u32 = FeatureLevel::NEWEST.stored_format();
/// The format that `raft-kv migrate` converts.
pub(super) const MIGRATED_FORMAT: u32 = 2;
pub(super) const IDENTITY_FILE: &str = "identity.json";
/// Exists until the folder belongs to a cluster.
const UNBORN_FILE: &str = "unborn.json";
const LOCK_FILE: &str = "lock";

/// The stored identity of a folder that belongs to a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Identity {
    pub(super) node_id: String,
    pub(super) cluster_id: String,
    /// Number of slots of the cluster.
    pub(super) slots: u32,
    /// Number of shards at bootstrap.
    pub(super) shards: u32,
    /// SHA-256 of the plugin at bootstrap, in hex.
    pub(super) plugin: String,
    /// The initial members, in the order in which the first groups are placed on them.
    pub(super) members: Vec<MemberRecord>,
    /// The cluster's feature level at bootstrap, or when this node joined; 0 for level 1.
    #[serde(default)]
    pub(super) first_level: u32,
    /// This folder replaces one that the node lost, and started without replicas.
    #[serde(default)]
    pub(super) came_back: bool,
    /// The node joined a running cluster, and started without replicas.
    #[serde(default)]
    pub(super) joined: bool,
    /// Meta's reply to the registration of this folder. Until then the promises made with an
    /// earlier folder are unknown, so no replica that is missing here may vote.
    #[serde(default)]
    pub(super) noted: Option<FolderNoted>,
    /// The shard records have been written, so the state database must exist.
    #[serde(default)]
    pub(super) has_begun: bool,
    /// A part of the log's identity. Releases without `moved` changed it for `--folder-moved`.
    #[serde(default)]
    pub(super) history: u64,
    /// When `--folder-moved` was last given, in seconds since 1970; it grows each time.
    #[serde(default)]
    pub(super) moved: u32,
    /// Set while the folder is suspected of being stale. Holds its previous identity.
    #[serde(default)]
    pub(super) doubted: Option<Doubted>,
    /// The set-aside folder that the old data is being moved to.
    #[serde(default)]
    pub(super) moving_to: Option<String>,
    /// The folder that was set aside with a recovered state in it, until that is in place.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) arriving: Option<String>,
    /// Set if the node began its cluster by itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) alone: Option<Alone>,
}

impl Identity {
    /// Gives the folder another number.
    pub(super) fn set_folder(&mut self, folder: u64) {
        let own = self.members.iter_mut().filter(|member| member.node_id == self.node_id);
        own.for_each(|member| member.folder = folder);
    }

    #[cfg(test)]
    pub(super) fn example(folder: u64) -> Self {
        let member =
            MemberRecord { node_id: "node1".into(), address: "127.0.0.1:1".into(), folder };
        Identity {
            node_id: "node1".into(),
            cluster_id: "c".into(),
            slots: 256,
            shards: 4,
            plugin: "p".into(),
            members: vec![member],
            first_level: 0,
            came_back: false,
            joined: false,
            noted: Some(FolderNoted::AT_BIRTH),
            has_begun: false,
            history: 0,
            moved: 0,
            doubted: None,
            moving_to: None,
            arriving: None,
            alone: None,
        }
    }
}

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MemberRecord {
    pub(super) node_id: String,
    /// `host:port`.
    pub(super) address: String,
    /// The random number of its data folder.
    pub(super) folder: u64,
}

/// The stored identity of a folder before bootstrap.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Unborn {
    node_id: String,
    /// A random id that distinguishes folders of the same node.
    folder: u64,
    /// The call that showed the node to be a member of a running cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    call: Option<MemberCall>,
}

/// Why a data folder can not be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error(
        "the data folder {folder} belongs to node {owner}, not {node_id}; \
         start with --node-id {owner} or name another --data-dir"
    )]
    OtherNode { folder: PathBuf, owner: String, node_id: String },
    #[error(
        "the data folder {folder} is in use by a running node; stop it or name another --data-dir"
    )]
    InUse { folder: PathBuf },
    #[error(
        "the data folder {folder} has format {found}, this program knows {OLDEST_FORMAT} to \
         {NEWEST_FORMAT}: {}", advice_on(*.found)
    )]
    Format { folder: PathBuf, found: u32 },
    #[error("the file {file} is damaged: {reason}")]
    Damaged { file: PathBuf, reason: String },
    #[error(
        "the data folder {folder} holds other files and no node's data; name an empty --data-dir"
    )]
    NotANode { folder: PathBuf },
    #[error("cannot use the data folder {folder}: {source}{}", advice_on_access(source))]
    Io { folder: PathBuf, source: io::Error },
}

fn advice_on_access(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => "; give it to the user that runs the node (chown)",
        _ => "",
    }
}

fn advice_on(format: u32) -> &'static str {
    match format {
        MIGRATED_FORMAT => {
            "convert the folders of all nodes with `raft-kv migrate`; see its --help"
        }
        _ => "run the release that wrote it, or the one after that",
    }
}

impl IdentityError {
    pub(super) fn is_usage(&self) -> bool {
        matches!(
            self,
            IdentityError::OtherNode { .. }
                | IdentityError::NotANode { .. }
                | IdentityError::Format { .. }
        )
    }
}

/// A data folder that this process holds.
#[derive(Debug)]
pub(super) struct DataFolder {
    path: PathBuf,
    content: Content,
    /// Locked for as long as it is open.
    _lock: File,
}

#[derive(Debug)]
enum Content {
    Unborn(Unborn),
    Born(Identity),
}

impl DataFolder {
    /// Locks the folder for this process. A new folder is assigned to `node_id` and gets a random
    /// id.
    pub(super) fn open(folder: &Path, node_id: &str) -> Result<Self, IdentityError> {
        let created = create_private_folder(folder).and_then(|()| create_folder_durably(folder));
        created.map_err(|source| io_error(folder, source))?;
        let lock = lock(folder)?;
        let content = match read::<Identity>(folder, IDENTITY_FILE)? {
            Some(identity) => Content::Born(identity),
            None => match read::<Unborn>(folder, UNBORN_FILE)? {
                Some(unborn) => Content::Unborn(unborn),
                None => {
                    refuse_foreign(folder)?;
                    // 0 stands for a number that is not known.
                    let number = rand::random_range(1..=u64::MAX);
                    let unborn = Unborn { node_id: node_id.to_owned(), folder: number, call: None };
                    write(folder, UNBORN_FILE, &unborn)?;
                    Content::Unborn(unborn)
                }
            },
        };
        let owner = match &content {
            Content::Born(identity) => &identity.node_id,
            Content::Unborn(unborn) => &unborn.node_id,
        };
        if owner != node_id {
            return Err(IdentityError::OtherNode {
                folder: folder.to_owned(),
                owner: owner.clone(),
                node_id: node_id.to_owned(),
            });
        }
        let mut folder = DataFolder { path: folder.to_owned(), content, _lock: lock };
        folder.set_aside()?;
        folder.finish_recovery()?;
        Ok(folder)
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn error(&self, source: io::Error) -> IdentityError {
        io_error(&self.path, source)
    }

    /// `None` until the folder belongs to a cluster.
    pub(super) fn identity(&self) -> Option<&Identity> {
        match &self.content {
            Content::Born(identity) => Some(identity),
            Content::Unborn(_) => None,
        }
    }

    /// The folder's number.
    pub(super) fn number(&self) -> u64 {
        match &self.content {
            Content::Unborn(unborn) => unborn.folder,
            Content::Born(identity) => {
                let mut members = identity.members.iter();
                members.find(|m| m.node_id == identity.node_id).map_or(0, |member| member.folder)
            }
        }
    }

    /// The call that this folder has yet to follow.
    pub(super) fn call(&self) -> Option<&MemberCall> {
        let Content::Unborn(unborn) = &self.content else { return None };
        unborn.call.as_ref()
    }

    /// Records a call, so that the node begins no cluster after a restart either.
    pub(super) fn note_call(&mut self, call: MemberCall) -> Result<(), IdentityError> {
        let Content::Unborn(unborn) = &mut self.content else { return Ok(()) };
        unborn.call = Some(call);
        write(&self.path, UNBORN_FILE, unborn)
    }

    /// Records that the shard records exist, so later starts require the state database. Also
    /// persists an identity set by `assume`.
    pub(super) fn note_begun(&mut self) -> Result<(), IdentityError> {
        match self.identity().cloned() {
            Some(identity) => self.join(Identity { has_begun: true, ..identity }),
            None => Ok(()),
        }
    }

    /// Sets the identity in memory only, so that a failed start leaves no trace of it.
    pub(super) fn assume(&mut self, identity: Identity) {
        self.content = Content::Born(identity);
    }

    /// Persists the identity, which binds the folder to a cluster.
    pub(super) fn join(&mut self, identity: Identity) -> Result<(), IdentityError> {
        let (file, level) =
            (self.path.join(IDENTITY_FILE), FeatureLevel::from_wire(identity.first_level));
        format::write(&file, &identity, level).map_err(|source| self.error(source))?;
        self.content = Content::Born(identity);
        // The file is harmless if a crash leaves it behind.
        match fs::remove_file(self.path.join(UNBORN_FILE)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(io_error(&self.path, error))
            }
            _ => Ok(()),
        }
    }
}

fn io_error(folder: &Path, source: io::Error) -> IdentityError {
    IdentityError::Io { folder: folder.to_owned(), source }
}

pub(super) fn write<T: Serialize>(
    folder: &Path,
    name: &str,
    content: &T,
) -> Result<(), IdentityError> {
    format::write(&folder.join(name), content, FeatureLevel::BASE)
        .map_err(|source| io_error(folder, source))
}

/// Reads one of the folder's own files, if it is there.
fn read<T: DeserializeOwned>(folder: &Path, name: &str) -> Result<Option<T>, IdentityError> {
    #[derive(Deserialize)]
    struct Format {
        format: u32,
    }
    let file = folder.join(name);
    let bytes = match fs::read(&file) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(io_error(folder, error)),
    };
    let damaged = |error: serde_json::Error| {
        let file = file.clone();
        IdentityError::Damaged { file, reason: error.to_string() }
    };
    let Format { format } = serde_json::from_slice(&bytes).map_err(damaged)?;
    if FeatureLevel::of_stored_format(format).is_none() {
        return Err(IdentityError::Format { folder: folder.to_owned(), found: format });
    }
    serde_json::from_slice(&bytes).map(Some).map_err(damaged)
}

fn lock(folder: &Path) -> Result<File, IdentityError> {
    let io = |source| IdentityError::Io { folder: folder.to_owned(), source };
    let path = folder.join(LOCK_FILE);
    let file = File::options().create(true).truncate(false).write(true).open(path).map_err(io)?;
    locked(file, folder)
}

/// Takes a folder's lock, if it has one, and changes nothing in it.
pub(super) fn hold(folder: &Path) -> Result<Option<File>, IdentityError> {
    match File::open(folder.join(LOCK_FILE)) {
        Ok(file) => locked(file, folder).map(Some),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io_error(folder, error)),
    }
}

/// Reads a folder's identity, if it has one.
pub(super) fn peek(folder: &Path) -> Result<Option<Identity>, IdentityError> {
    read(folder, IDENTITY_FILE)
}

fn locked(file: File, folder: &Path) -> Result<File, IdentityError> {
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(IdentityError::InUse { folder: folder.to_owned() }),
        Err(TryLockError::Error(error)) => Err(io_error(folder, error)),
    }
}

/// A folder without an identity must not contain unrelated files.
fn refuse_foreign(folder: &Path) -> Result<(), IdentityError> {
    let io = |source| IdentityError::Io { folder: folder.to_owned(), source };
    // An interrupted start leaves the lock and a temporary file.
    let left_over = [folder.join(LOCK_FILE), draft_of(&folder.join(UNBORN_FILE))];
    // These may be volumes of their own, or links to such.
    let is_empty_volume = |path: &Path| {
        ["state", "raft", "snapshots", "plugins"].iter().any(|name| path.ends_with(name))
            && entries_of(path).is_ok_and(|entries| entries.is_empty())
    };
    let from_operator = folder.join(super::FILES_FOLDER);
    for path in entries_of(folder).map_err(io)? {
        if !left_over.contains(&path) && path != from_operator && !is_empty_volume(&path) {
            return Err(IdentityError::NotANode { folder: folder.to_owned() });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_keeps_its_number_and_its_identity() {
        let folder = tempfile::tempdir().unwrap();
        let first = DataFolder::open(folder.path(), "node1").unwrap();
        let number = first.number();
        assert!(number != 0 && first.identity().is_none());
        drop(first);
        let mut again = DataFolder::open(folder.path(), "node1").unwrap();
        assert_eq!(again.number(), number);
        again.join(Identity::example(number)).unwrap();
        drop(again);
        let born = DataFolder::open(folder.path(), "node1").unwrap();
        assert_eq!((born.identity(), born.number()), (Some(&Identity::example(number)), number));
    }

    #[test]
    fn a_folder_belongs_to_one_node_and_one_process() {
        let folder = tempfile::tempdir().unwrap();
        let mut held = DataFolder::open(folder.path(), "node1").unwrap();
        let second = DataFolder::open(folder.path(), "node1");
        assert!(matches!(second, Err(IdentityError::InUse { .. })));
        held.join(Identity::example(1)).unwrap();
        drop(held);
        let other = DataFolder::open(folder.path(), "node2");
        assert!(matches!(other, Err(IdentityError::OtherNode { .. })));
    }

    #[test]
    fn strange_folders_are_left_alone() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("holiday.jpg"), b"x").unwrap();
        let opened = DataFolder::open(folder.path(), "node1");
        assert!(matches!(opened, Err(IdentityError::NotANode { .. })));

        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join(IDENTITY_FILE), b"{").unwrap();
        let opened = DataFolder::open(folder.path(), "node1");
        assert!(matches!(opened, Err(IdentityError::Damaged { .. })));
    }
}
