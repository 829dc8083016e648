//! Where the other nodes are.
//!
//! The cluster's state records each node's address, but changing it requires a majority, and
//! the majority may require the node that moved. So the directory takes the newer of two
//! sources: the record, and what the node itself said in a hello. Addresses from anywhere else
//! are only hints, which are tried while there is no connection to the node.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;
use raft_kv_proto::v1::Member;

use super::Address;

/// Hints kept for one node; the oldest is dropped first.
const MAX_HINTS: usize = 4;

/// The addresses of all other nodes, by their ids.
#[derive(Default)]
pub(super) struct Directory {
    entries: Mutex<BTreeMap<String, Entry>>,
}

struct Entry {
    recorded: String,
    current: String,
    hints: VecDeque<String>,
}

impl Entry {
    /// The previous address becomes a hint: it may be the right one after all.
    fn move_to(&mut self, address: &str) {
        let previous = std::mem::replace(&mut self.current, address.to_owned());
        self.hints.retain(|hint| hint != address);
        self.hint(&previous);
    }

    fn hint(&mut self, address: &str) {
        if address == self.current || self.hints.iter().any(|hint| hint == address) {
            return;
        }
        if self.hints.len() == MAX_HINTS {
            self.hints.pop_front();
        }
        self.hints.push_back(address.to_owned());
    }
}

impl Directory {
    /// Takes the nodes and addresses that the cluster's state records. An unchanged record does
    /// not undo an announcement.
    pub(super) fn record<'a>(&self, nodes: impl Iterator<Item = (&'a str, &'a str)>) {
        let mut entries = self.entries.lock();
        let mut before = std::mem::take(&mut *entries);
        for (node, address) in nodes {
            let mut entry = before.remove(node).unwrap_or_else(|| Entry {
                recorded: address.to_owned(),
                current: address.to_owned(),
                hints: VecDeque::new(),
            });
            if entry.recorded != address {
                address.clone_into(&mut entry.recorded);
                entry.move_to(address);
            }
            entries.insert(node.to_owned(), entry);
        }
    }

    /// Records the address that a node itself announced. Returns whether it changed.
    pub(super) fn announce(&self, node: &str, address: &str) -> bool {
        let mut entries = self.entries.lock();
        let moved = entries.get_mut(node).filter(|entry| entry.current != address);
        let Some(entry) = moved else { return false };
        entry.move_to(address);
        true
    }

    /// Notes where a node may be.
    pub(super) fn hint(&self, node: &str, address: &str) {
        if address.parse::<Address>().is_ok()
            && let Some(entry) = self.entries.lock().get_mut(node)
        {
            entry.hint(address);
        }
    }

    pub(super) fn hints(&self, node: &str) -> Vec<String> {
        let entries = self.entries.lock();
        entries.get(node).map(|entry| entry.hints.iter().cloned().collect()).unwrap_or_default()
    }

    /// Drops the hints of a node that is connected at `address`. If the node's entry has moved on
    /// since, they are kept: that address is one of them, and may be the only right one.
    pub(super) fn forget_hints(&self, node: &str, address: &str) {
        if let Some(entry) = self.entries.lock().get_mut(node)
            && entry.current == address
        {
            entry.hints.clear();
        }
    }

    /// All nodes with their current addresses.
    pub(super) fn members(&self) -> Vec<Member> {
        let member = |(node, entry): (&String, &Entry)| Member {
            node_id: node.clone(),
            address: entry.current.clone(),
            folder: 0,
        };
        self.entries.lock().iter().map(member).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(directory: &Directory, address: &str) {
        directory.record([("node2", address)].into_iter());
    }

    #[test]
    fn an_announcement_holds_until_the_record_changes_and_then_is_a_hint() {
        let directory = Directory::default();
        record(&directory, "a:1");
        assert!(directory.announce("node2", "c:1") && !directory.announce("node2", "c:1"));
        record(&directory, "a:1");
        assert_eq!(directory.members()[0].address, "c:1");
        record(&directory, "b:1");
        assert_eq!(directory.members()[0].address, "b:1");
        assert_eq!(directory.hints("node2"), ["a:1", "c:1"]);
    }

    #[test]
    fn a_connection_that_a_stale_record_is_about_to_end_leaves_its_address_as_a_hint() {
        let directory = Directory::default();
        record(&directory, "c:1");
        record(&directory, "b:1");
        directory.forget_hints("node2", "c:1");
        assert_eq!(directory.hints("node2"), ["c:1"]);
        directory.forget_hints("node2", "b:1");
        assert!(directory.hints("node2").is_empty());
    }

    #[test]
    fn hints_are_bounded_and_add_no_node() {
        let directory = Directory::default();
        record(&directory, "a:1");
        assert!(!directory.announce("node9", "a:1"));
        for port in 1..100 {
            directory.hint("node2", &format!("b:{port}"));
            directory.hint("node9", "b:1");
        }
        assert_eq!(directory.hints("node2").len(), MAX_HINTS);
        assert_eq!(directory.members().len(), 1);
    }
}
