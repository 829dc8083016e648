//! Builds trees from sorted rows, bottom up, so that no page changes once it is written.

use prost::bytes::BufMut;

use super::{BRANCH, ELEMENT_BYTES, HEADER_BYTES, Header, LEAF, META, META_PAGES, Meta};

const PAGE_BYTES: usize = 4096;
/// Nodes of several pages waste little on padding, which counts towards etcd's quota.
const NODE_BYTES: usize = 8 * PAGE_BYTES;
/// bbolt panics when it rebalances below a branch with fewer.
const LEAST_ENTRIES: usize = 2;

/// A key, with its value in a leaf, and with the number of its child's page in a branch.
type Entry = (Vec<u8>, Vec<u8>);

/// The pages that follow the two metas.
#[derive(Default)]
pub(crate) struct Pages {
    /// The bytes that the caller has not taken yet.
    pub bytes: Vec<u8>,
    count: u64,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Branch,
    Rows,
    Buckets,
}

impl Pages {
    /// Adds the bucket of buckets, from their names and roots. Returns the first two pages of the file.
    pub fn finish(&mut self, buckets: &[(&str, u64)]) -> Vec<u8> {
        let entry =
            |&(name, root): &(&str, u64)| (name.into(), [root.to_le_bytes(), [0; 8]].concat());
        let mut entries: Vec<Entry> = buckets.iter().map(entry).collect();
        entries.sort();
        let root = self.add(Kind::Buckets, &entries);
        let (mut head, pages) = (Vec::new(), META_PAGES + self.count);
        for page in 0..META_PAGES {
            Header { page, kind: META, entries: 0, further_pages: 0 }.encode(&mut head);
            Meta { page_bytes: PAGE_BYTES as u32, root, pages, transaction: page }
                .encode(&mut head);
            head.resize(head.len().next_multiple_of(PAGE_BYTES), 0);
        }
        head
    }

    /// Adds a node, and returns its first page.
    fn add(&mut self, kind: Kind, entries: &[Entry]) -> u64 {
        let (out, page) = (&mut self.bytes, META_PAGES + self.count);
        let pages = (HEADER_BYTES + length(entries)).div_ceil(PAGE_BYTES);
        let end = out.len() + pages * PAGE_BYTES;
        let header = Header {
            page,
            kind: if kind == Kind::Branch { BRANCH } else { LEAF },
            entries: entries.len() as u16,
            further_pages: pages as u32 - 1,
        };
        header.encode(out);
        let mut data = Vec::new();
        for (place, (key, value)) in entries.iter().enumerate() {
            let distance = (entries.len() - place) * ELEMENT_BYTES + data.len();
            data.put_slice(key);
            if kind == Kind::Branch {
                out.put_u32_le(distance as u32);
                out.put_u32_le(key.len() as u32);
                out.put_slice(value);
            } else {
                for number in [(kind == Kind::Buckets).into(), distance, key.len(), value.len()] {
                    out.put_u32_le(number as u32);
                }
                data.put_slice(value);
            }
        }
        out.put_slice(&data);
        out.resize(end, 0);
        self.count += pages as u64;
        page
    }
}

/// An upper bound on the entries' bytes in a node.
fn length(entries: &[Entry]) -> usize {
    entries.iter().map(|(key, value)| ELEMENT_BYTES + key.len() + value.len()).sum()
}

/// The entries of one level that are in no node yet, and the levels above it.
#[derive(Default)]
pub(crate) struct Tree {
    entries: Vec<Entry>,
    bytes: usize,
    is_branch: bool,
    parent: Option<Box<Tree>>,
}

impl Tree {
    /// Keys have to ascend.
    pub fn push(&mut self, pages: &mut Pages, entry: Entry) {
        let is_full = HEADER_BYTES + self.bytes > NODE_BYTES;
        self.bytes += length(std::slice::from_ref(&entry));
        self.entries.push(entry);
        if is_full && self.entries.len() >= 2 * LEAST_ENTRIES {
            self.write(pages, self.entries.len() - LEAST_ENTRIES);
        }
    }

    /// Returns the root's page.
    pub fn finish(&mut self, pages: &mut Pages) -> u64 {
        match self.parent {
            Some(_) => self.write(pages, self.entries.len()).finish(pages),
            None => pages.add(self.kind(), &self.entries),
        }
    }

    /// Makes a node of the first entries, and returns the level above.
    fn write(&mut self, pages: &mut Pages, count: usize) -> &mut Tree {
        let page = pages.add(self.kind(), &self.entries[..count]);
        let (first, _) = self.entries.drain(..count).next().expect("a node has entries");
        self.bytes = length(&self.entries);
        let parent = self.parent.get_or_insert_default();
        parent.is_branch = true;
        parent.push(pages, (first, page.to_le_bytes().into()));
        parent
    }

    fn kind(&self) -> Kind {
        if self.is_branch { Kind::Branch } else { Kind::Rows }
    }
}
