//! The chains in a followed folder. Everything here blocks, and nothing needs a key.
//!
//! ```text
//! follow-TIME-ID/                               an ordinary backup
//! follow-TIME-ID/changes/head.json              the chain's origin and end; it is written last
//! follow-TIME-ID/changes/TIME-QUIET-ID-PARENT   a link: the changes from the state PARENT to the state ID
//! ```
//! A state's id is its mark's, or the backup's.

use std::collections::{BTreeMap, BTreeSet};

use raft_kv_proto::v1::FollowedMark;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    error::{Error, Result},
    folder::{ENCRYPTED, Folder},
    manifest::{Checksum, Manifest},
    options::Options,
    series,
    store::DRAFT,
};

const PREFIX: &str = "follow-";
const CHANGES: &str = "changes";
pub(super) const HEAD: &str = "head.json";
const FORMAT: u32 = 1;

/// The keyspace that a chain is a copy of.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    pub cluster_id: String,
    pub keyspace: String,
    pub keyspace_id: u64,
}

/// The content of `head.json`: all that a follower needs to go on.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Head {
    format: u32,
    /// Of the other fields.
    checksum: Checksum,
    pub origin: Origin,
    /// Empty unless the chain is encrypted.
    pub recipients: BTreeSet<String>,
    pub backup: Checksum,
    pub backup_unix_ms: u64,
    pub backup_bytes: u64,
    /// The last state, and the number and the length of the links that lead to it.
    pub last: Checksum,
    pub files: u64,
    pub bytes: u64,
    /// The hashes of the modules in the backup and the links.
    pub modules: BTreeSet<String>,
    /// The newest mark that has found the last state, and its time.
    pub mark: Checksum,
    pub until_unix_ms: u64,
    /// The number by which the nodes know the chain.
    pub follower: Checksum,
}

impl Head {
    /// The head of a chain that has only the backup of a mark.
    pub(super) fn new(
        origin: Origin,
        follower: Checksum,
        mark: &FollowedMark,
        backup: &Manifest,
        options: &Options,
    ) -> Self {
        Head {
            format: FORMAT,
            checksum: Checksum::default(),
            origin,
            recipients: recipients_of(options),
            backup: backup.id,
            backup_unix_ms: backup.created_unix_ms,
            backup_bytes: backup.files().map(|file| file.bytes).sum(),
            last: backup.id,
            files: 0,
            bytes: 0,
            modules: backup.plugins.iter().map(|module| module.sha256.clone()).collect(),
            mark: Checksum(mark.id),
            until_unix_ms: mark.unix_ms,
            follower,
        }
    }

    /// None if the chain is unfinished, or is being deleted.
    pub(super) fn read(chain: &Folder) -> Result<Option<Self>> {
        let folder = changes_in(chain);
        let Some(text) = folder.text(HEAD)? else { return Ok(None) };
        let head = serde_json::from_str::<Self>(&text).ok();
        let head =
            head.filter(|head| head.format == FORMAT && head.checksum == head.own_checksum());
        let problem = "does not match its own checksum, or needs a newer program";
        head.map(Some).ok_or_else(|| Error::damaged(&folder.path_of(HEAD), problem))
    }

    pub(super) fn publish(&self, chain: &Folder) -> Result<()> {
        let head = Head { checksum: self.own_checksum(), ..self.clone() };
        let text = serde_json::to_vec_pretty(&head).expect("a head has only plain fields");
        let folder = changes_in(chain);
        // An attempt that was killed or has failed may have left its draft.
        folder.publish(HEAD, &text).or_else(|_| {
            folder.discard(DRAFT)?;
            folder.publish(HEAD, &text)
        })
    }

    fn own_checksum(&self) -> Checksum {
        let rest = Head { checksum: Checksum::default(), ..self.clone() };
        Checksum(xxh3_64(&serde_json::to_vec(&rest).expect("a head has only plain fields")))
    }
}

/// A file of changes, as its name describes it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Link {
    pub unix_ms: u64,
    /// The time of the last mark that has found the parent's state.
    pub quiet_unix_ms: u64,
    pub id: Checksum,
    pub parent: Checksum,
    /// Its stored length; 0 until it is written.
    pub bytes: u64,
}

impl Link {
    pub(super) fn name(&self) -> String {
        format!("{:013}-{:013}-{}-{}", self.unix_ms, self.quiet_unix_ms, self.id, self.parent)
    }

    fn parse(stored: &str, bytes: u64) -> Option<Self> {
        let mut words = stored.strip_suffix(ENCRYPTED).unwrap_or(stored).split('-');
        let mut number = |radix| u64::from_str_radix(words.next()?, radix).ok();
        let (unix_ms, quiet_unix_ms) = (number(10)?, number(10)?);
        let (id, parent) = (Checksum(number(16)?), Checksum(number(16)?));
        words.next().is_none().then_some(Link { unix_ms, quiet_unix_ms, id, parent, bytes })
    }
}

/// A chain that has all of its links.
#[derive(Clone)]
pub(crate) struct Chain {
    pub folder: Folder,
    pub head: Head,
    /// The oldest first.
    pub links: Vec<Link>,
}

impl Chain {
    /// None if the folder has no head. It does not look at the backup.
    pub(crate) fn read(folder: &Folder) -> Result<Option<Self>> {
        let Some(head) = Head::read(folder)? else { return Ok(None) };
        let changes = changes_in(folder);
        let files = changes.entries()?.files;
        let found = files.iter().filter_map(|(name, bytes)| Link::parse(name, *bytes));
        let mut by_id = BTreeMap::from_iter(found.map(|link| (link.id.0, link)));
        let (mut links, mut state) = (Vec::new(), head.last);
        while let Some(link) = by_id.remove(&state.0) {
            state = link.parent;
            links.push(link);
        }
        if state != head.backup {
            return Err(Error::damaged(
                changes.path(),
                format!("lacks the file with the id {state}"),
            ));
        }
        if links.iter().map(|link| link.bytes).sum::<u64>() != head.bytes {
            return Err(Error::damaged(changes.path(), "has a file of a wrong length"));
        }
        links.reverse();
        Ok(Some(Chain { folder: folder.clone(), head, links }))
    }

    /// The time of the state after this many links, and the last time at which the keyspace was found in it.
    pub(super) fn times_after(&self, links: usize) -> (u64, u64) {
        let from = self.links[..links].last().map_or(self.head.backup_unix_ms, |link| link.unix_ms);
        let until =
            self.links.get(links).map_or(self.head.until_unix_ms, |link| link.quiet_unix_ms);
        (from, until.max(from))
    }
}

pub(super) fn recipients_of(options: &Options) -> BTreeSet<String> {
    options.recipients.as_ref().map(|keys| keys.0.clone()).unwrap_or_default()
}

pub(super) fn new_name() -> String {
    format!("{PREFIX}{}", series::new_name())
}

/// The time in a chain's name, in milliseconds since 1970; none for other names.
pub(super) fn time_of(name: &str) -> Option<u64> {
    series::time_of(name.strip_prefix(PREFIX)?)
}

/// Whether chains have folders of this name.
pub(crate) fn is_chain(name: &str) -> bool {
    time_of(name).is_some()
}

pub(super) fn changes_in(chain: &Folder) -> Folder {
    chain.child(CHANGES)
}

/// Whether a chain has a link, and so has had a head.
pub(super) fn has_links(chain: &Folder) -> Result<bool> {
    let files = changes_in(chain).entries_if_any()?.files;
    Ok(files.keys().any(|name| Link::parse(name, 0).is_some()))
}

/// Deletes a chain, its head first. Files with other names stay.
pub(super) fn delete(chain: &Folder) -> Result<()> {
    let changes = changes_in(chain);
    changes.discard(HEAD)?;
    for name in changes.entries_if_any()?.files.keys() {
        if name == DRAFT || Link::parse(name, 0).is_some() {
            changes.discard(name)?;
        }
    }
    changes.remove_if_empty();
    chain.remove()
}
