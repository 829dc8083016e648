//! Files that the writer made, whole and damaged. The suite `etcd` exchanges files with a real etcd.

use std::io::Write;

use prost::Message;
use raft_kv_plugin_etcd::protocol::{KeyValue, Position};

use crate::{
    bolt::{Pages, Tree},
    schema::*,
    *,
};

const PAGE: usize = 4096;

fn put(revision: i64, bytes: usize) -> (Position, KeyValue) {
    let (key, value) = (format!("k{revision}").into(), vec![b'v'; bytes].into());
    let (create_revision, mod_revision) = (revision, revision);
    let pair = KeyValue { key, value, create_revision, mod_revision, version: 1, lease: -4 };
    (Position::start_of(revision), pair)
}

fn named(name: String) -> prost::bytes::Bytes {
    Named { name: name.into() }.encode_to_vec().into()
}

fn open(bytes: &[u8]) -> Result<Reader, Error> {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(bytes).unwrap();
    Reader::open(file)
}

fn refusal(bytes: &[u8]) -> String {
    open(bytes).err().expect("a refusal").to_string()
}

fn changes_of(reader: &Reader) -> Vec<(Position, KeyValue)> {
    reader.changes().map(Result::unwrap).collect()
}

/// A file with a branch above two leaves.
fn sample() -> Vec<u8> {
    to_vec((2..8).map(|revision| put(revision, 8000)), &Contents::default())
}

fn without_checksum(mut file: Vec<u8>) -> Vec<u8> {
    file.truncate(file.len() - CHECKSUM_BYTES as usize);
    file
}

#[test]
fn a_file_gives_back_what_was_written() {
    for (count, bytes) in [(0, 0), (1, 0), (3000, 10), (5, 200_000)] {
        let mut changes: Vec<_> = (0..count).map(|place| put(place + 5, bytes)).collect();
        let revision = count + 5;
        let deletion = KeyValue { key: "k5".into(), mod_revision: revision, ..KeyValue::default() };
        changes.push((Position::start_of(revision), deletion));
        let contents = Contents {
            revision,
            compacted: 4,
            leases: (-count..count).map(|id| (id, 60)).collect(),
            // Long keys make a deep tree.
            users: (10..50).map(|place| named(place.to_string().repeat(6000))).collect(),
            roles: vec![named("root".into())],
            is_auth_enabled: true,
            auth_revision: 9,
        };
        let file = to_vec(changes.clone(), &contents);
        let [whole, raw] = [file.clone(), without_checksum(file)].map(|file| open(&file).unwrap());
        assert!(whole.has_checksum && !raw.has_checksum && whole.sha256 == raw.sha256);
        assert!(whole.contents == contents && changes_of(&whole) == changes);
        assert_eq!(whole.change_count, changes.len() as u64);
    }
}

#[test]
fn a_bumped_revision_is_kept_and_is_no_change() {
    let (bumped, (position, pair)) = (position_key(Position::start_of(1000)), put(2, 1));
    let mut pages = Pages::default();
    let buckets = [HISTORY, META, LEASES, AUTH, USERS, ROLES].map(|name| {
        let rows = match name {
            HISTORY => vec![change_row(position, &pair), (bumped.clone(), Vec::new())],
            META => vec![(COMPACTION_BEGUN.into(), bumped.clone())],
            _ => Vec::new(),
        };
        let mut tree = Tree::default();
        rows.into_iter().for_each(|row| tree.push(&mut pages, row));
        (name, tree.finish(&mut pages))
    });
    let reader = open(&[pages.finish(&buckets), pages.bytes].concat()).unwrap();
    assert_eq!((reader.contents.revision, reader.contents.compacted), (1000, 1000));
    assert_eq!(changes_of(&reader), [(position, pair)]);
}

#[test]
fn foreign_truncated_changed_and_incomplete_files_are_refused() {
    let mut file = sample();
    assert!(
        refusal(b"").contains("not a snapshot") && refusal(&[7; 9000]).contains("not a snapshot")
    );
    for length in [30, PAGE, 3 * PAGE, 3 * PAGE + 32, file.len() - 1] {
        assert!(refusal(&file[..length]).contains("damaged"), "{length}");
    }
    file[3 * PAGE] ^= 1;
    assert!(refusal(&file).contains("SHA-256"));
    let with_gap = to_vec([put(2, 1), put(4, 1)], &Contents::default());
    assert!(refusal(&with_gap).contains("missing up to revision 4"));
}

#[test]
fn a_cycle_of_pages_is_refused() {
    let mut file = without_checksum(sample());
    let branch = file.chunks_mut(PAGE).find(|page| page[8..10] == [1, 0]).unwrap();
    branch.copy_within(..8, 24);
    assert!(refusal(&file).contains("do not form a tree"));
}

#[test]
fn without_a_checksum_a_damaged_header_or_element_is_refused_or_harmless() {
    let mut file = without_checksum(sample());
    let changes = changes_of(&open(&file).unwrap());
    let is_node = |page: &usize| file[page * PAGE..][..8] == (*page as u64).to_le_bytes();
    let nodes: Vec<usize> = (0..file.len() / PAGE).filter(is_node).collect();
    for at in nodes.iter().flat_map(|page| page * PAGE..page * PAGE + 48) {
        for mask in [2, 0xff] {
            file[at] ^= mask;
            assert!(open(&file).ok().is_none_or(|reader| changes_of(&reader) == changes), "{at}");
            file[at] ^= mask;
        }
    }
}
