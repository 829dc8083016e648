//! A node's files and settings that have to agree with the other nodes', reduced to hashes.
//!
//! *Architecture invariant:* a hash can confirm a guess of a secret. So it leaves this module only as a
//! fingerprint with a caller's salt, and fingerprints go only to other nodes. No type here is `Debug`.

use std::{collections::BTreeMap, sync::Arc};

use serde::Serialize;
use sha2::{Digest, Sha256};

type Hash = [u8; 32];

/// The things that are in force on a node.
pub struct Inventory {
    /// The entries of the file of users; `None` if the node serves everyone.
    pub users: Option<Arc<Entries>>,
    /// The entries of the web file.
    pub web: Arc<Entries>,
    /// The entries of the file of endpoints.
    pub endpoints: Arc<Entries>,
    /// The CAs that verify clients and other nodes.
    pub cas: Arc<Entries>,
    /// The settings.
    pub settings: Arc<Entries>,
    /// The kinds of files whose newest version was refused, such as `users`.
    pub refused: Vec<String>,
}

/// One table of a file, or one setting.
pub struct Entry {
    name: String,
    fields: Vec<(&'static str, Hash)>,
}

impl Entry {
    /// `name` is its path in the file. Operators and monitors see it.
    pub fn new(name: impl Into<String>) -> Self {
        Entry { name: name.into(), fields: Vec::new() }
    }

    /// An entry that is a single value.
    pub fn of(name: impl Into<String>, value: impl Serialize) -> Self {
        Entry::new(name).with("", value)
    }

    /// Adds a field. Values are equal if their JSON is, so sort a list whose order has no effect.
    ///
    /// Releases compare the fields that both have. A field whose encoding changes needs a new name.
    pub fn with(mut self, field: &'static str, value: impl Serialize) -> Self {
        let json = serde_json::to_vec(&value).expect("no value has a map with compound keys");
        self.fields.push((field, Sha256::digest(json).into()));
        self
    }
}

/// The entries of one file, by name.
pub struct Entries {
    by_name: BTreeMap<String, Vec<(&'static str, Hash)>>,
    whole: Hash,
}

impl FromIterator<Entry> for Entries {
    fn from_iter<I: IntoIterator<Item = Entry>>(entries: I) -> Self {
        let by_name = BTreeMap::from_iter(entries.into_iter().map(|one| (one.name, one.fields)));
        let mut whole = Sha256::new();
        for (name, fields) in &by_name {
            whole.update(Sha256::digest(name));
            fields.iter().for_each(|(_, hash)| whole.update(hash));
        }
        Entries { by_name, whole: whole.finalize().into() }
    }
}

impl Default for Entries {
    fn default() -> Self {
        Entries::from_iter([])
    }
}

impl Entries {
    /// The fingerprint of all entries together. Its cost does not depend on their number.
    pub(super) fn fingerprint(&self, salt: &[u8]) -> u64 {
        fingerprint(salt, "", &self.whole)
    }

    /// Each entry's name and the fingerprints of its fields, in the order of the names.
    pub(super) fn listed(
        &self,
        salt: &[u8],
    ) -> impl Iterator<Item = (String, BTreeMap<String, u64>)> {
        self.by_name.iter().map(move |(name, fields)| {
            let salted =
                |(field, hash): &(&str, _)| (field.to_string(), fingerprint(salt, name, hash));
            (name.clone(), fields.iter().map(salted).collect())
        })
    }
}

/// With the entry's name in it, it does not show that two entries share a secret.
fn fingerprint(salt: &[u8], entry: &str, hash: &Hash) -> u64 {
    let salted = Sha256::new().chain_update(salt).chain_update(entry).chain_update(hash).finalize();
    u64::from_le_bytes(std::array::from_fn(|place| salted[place]))
}
