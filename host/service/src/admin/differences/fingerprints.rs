//! The question of a comparison, and a node's answer. They are messages between nodes, so their tags and the
//! numbers of the parts must not change.

use std::collections::BTreeMap;

use prost::Message;

use crate::{Entries, Inventory};

/// The size at which a list of entries is cut. It has room for about 20,000 users.
const MAX_LISTED_BYTES: usize = 2 << 20;

/// The parts of an [`Inventory`]. Each is compared by itself, so that many differences in one hide none in another.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    Users = 1,
    Web = 2,
    Endpoints = 3,
    Cas = 4,
    Settings = 5,
}

impl Part {
    pub(super) const ALL: [Part; 5] =
        [Part::Users, Part::Web, Part::Endpoints, Part::Cas, Part::Settings];

    fn of(self, inventory: &Inventory) -> Option<&Entries> {
        match self {
            Part::Users => inventory.users.as_deref(),
            Part::Web => Some(&inventory.web),
            Part::Endpoints => Some(&inventory.endpoints),
            Part::Cas => Some(&inventory.cas),
            Part::Settings => Some(&inventory.settings),
        }
    }
}

#[derive(Clone, Message)]
pub(super) struct Question {
    #[prost(bytes = "vec", tag = "1")]
    salt: Vec<u8>,
    /// The part whose entries are wanted; 0 for none.
    #[prost(uint32, tag = "2")]
    listed: u32,
}

#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct Fingerprints {
    /// By the part's number. A node that serves everyone has none for its users.
    #[prost(btree_map = "uint32, fixed64", tag = "1")]
    parts: BTreeMap<u32, u64>,
    /// In the order of their names.
    #[prost(message, repeated, tag = "2")]
    pub(super) entries: Vec<Listed>,
    /// Whether further entries follow these.
    #[prost(bool, tag = "3")]
    pub(super) is_cut: bool,
    /// As [`Inventory::refused`].
    #[prost(string, repeated, tag = "4")]
    pub(super) refused: Vec<String>,
}

#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct Listed {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(btree_map = "string, fixed64", tag = "2")]
    pub(super) fields: BTreeMap<String, u64>,
}

impl Question {
    pub(super) fn with_new_salt() -> Self {
        Question { salt: rand::random::<[u8; 32]>().into(), listed: 0 }
    }

    /// The same question, which also asks for a part's entries.
    pub(super) fn listing(&self, part: Part) -> Self {
        Question { salt: self.salt.clone(), listed: part as u32 }
    }

    pub(super) fn answer(&self, inventory: &Inventory) -> Fingerprints {
        let refused = inventory.refused.clone();
        let mut answer = Fingerprints { refused, ..Fingerprints::default() };
        for part in Part::ALL {
            let Some(entries) = part.of(inventory) else { continue };
            answer.parts.insert(part as u32, entries.fingerprint(&self.salt));
            if part as u32 == self.listed {
                answer.list(entries, &self.salt);
            }
        }
        answer
    }
}

impl Fingerprints {
    pub(super) fn of(&self, part: Part) -> Option<u64> {
        self.parts.get(&(part as u32)).copied()
    }

    fn list(&mut self, entries: &Entries, salt: &[u8]) {
        let mut bytes = 0;
        for (name, fields) in entries.listed(salt) {
            let entry = Listed { name, fields };
            bytes += entry.encoded_len();
            if bytes > MAX_LISTED_BYTES {
                self.is_cut = true;
                return;
            }
            self.entries.push(entry);
        }
    }
}
