//! Walks the trees of a file, and trusts none of its numbers.

use std::{fs::File, os::unix::fs::FileExt, vec};

use prost::bytes::{Buf, Bytes};

use super::{
    BRANCH, ELEMENT_BYTES, HEADER_BYTES, Header, LEAF, META_BYTES, META_PAGES, Meta, is_database,
};
use crate::{Error, error::damaged};

/// bbolt splits a node with more than four values, and etcd advises against values over 10 MiB.
const MAX_NODE_BYTES: u64 = 256 << 20;
const MAX_DEPTH: usize = 64;
/// A bucket's root page and a counter. Page 0 means that its only node follows.
const BUCKET_BYTES: usize = 16;

pub(crate) struct Database {
    pub file: File,
    meta: Meta,
}

impl Database {
    /// Requires both metas: with only the older one, the last writes would be lost unnoticed.
    pub fn open(file: File, length: u64) -> Result<Self, Error> {
        let start_of = |offset: u64| {
            let wanted = length.saturating_sub(offset).min((HEADER_BYTES + META_BYTES) as u64);
            let mut page = vec![0; wanted as usize];
            file.read_exact_at(&mut page, offset).map(|()| page)
        };
        let start = start_of(0)?;
        if !is_database(&start) {
            return Err(Error::Foreign);
        }
        let first = Meta::decode(&start).ok_or_else(|| malformed(0))?;
        let second =
            Meta::decode(&start_of(first.page_bytes.into())?).ok_or_else(|| malformed(1))?;
        let meta = if second.transaction > first.transaction { second } else { first };
        let needed = meta.pages.saturating_mul(meta.page_bytes.into());
        if length < needed {
            return Err(damaged(format!("it ends after {length} of {needed} bytes")));
        }
        Ok(Database { file, meta })
    }

    /// The name of each bucket, with the argument for [`Self::rows`].
    pub fn buckets(&self) -> Rows<'_> {
        self.rows([self.meta.root.to_le_bytes(), [0; 8]].concat().into())
    }

    pub fn rows(&self, bucket: Bytes) -> Rows<'_> {
        Rows {
            database: self,
            bucket: Some(bucket),
            branches: Vec::new(),
            leaf: Vec::new().into_iter(),
            last_key: Bytes::new(),
            pages_left: self.meta.pages,
        }
    }
}

/// The keys and values of a bucket, in order. They end after an error.
pub(crate) struct Rows<'a> {
    database: &'a Database,
    /// Set until the root is read.
    bucket: Option<Bytes>,
    /// The pages that remain on each level.
    branches: Vec<vec::IntoIter<u64>>,
    leaf: vec::IntoIter<(Bytes, Bytes)>,
    last_key: Bytes,
    /// Bounds the work if branches share a child.
    pages_left: u64,
}

impl Iterator for Rows<'_> {
    type Item = Result<(Bytes, Bytes), Error>;

    fn next(&mut self) -> Option<Self::Item> {
        self.advance().inspect_err(|_| self.branches.clear()).transpose()
    }
}

impl Rows<'_> {
    fn advance(&mut self) -> Result<Option<(Bytes, Bytes)>, Error> {
        if let Some(bucket) = self.bucket.take() {
            let malformed = || damaged("a bucket is malformed");
            match bucket.get(..BUCKET_BYTES).ok_or_else(malformed)?.get_u64_le() {
                0 => self.enter(&bucket.slice(BUCKET_BYTES..)).ok_or_else(malformed)?,
                root => self.visit(root)?,
            }
        }
        loop {
            if let Some(row) = self.leaf.next() {
                return Ok(Some(row));
            }
            match self.branches.last_mut().map(Iterator::next) {
                Some(Some(page)) => self.visit(page)?,
                Some(None) => drop(self.branches.pop()),
                None => return Ok(None),
            }
        }
    }

    fn visit(&mut self, page: u64) -> Result<(), Error> {
        let Database { file, meta } = self.database;
        if !(META_PAGES..meta.pages).contains(&page) {
            return Err(damaged(format!("it refers to page {page}, which it does not have")));
        }
        let (page_bytes, mut start) = (u64::from(meta.page_bytes), [0; HEADER_BYTES]);
        file.read_exact_at(&mut start, page * page_bytes)?;
        let pages = Header::decode(&start)
            .filter(|header| header.page == page)
            .map(|header| u64::from(header.further_pages) + 1)
            .filter(|pages| page + pages <= meta.pages && pages * page_bytes <= MAX_NODE_BYTES)
            .ok_or_else(|| malformed(page))?;
        if pages > self.pages_left || self.branches.len() > MAX_DEPTH {
            return Err(damaged(format!("the pages above page {page} do not form a tree")));
        }
        self.pages_left -= pages;
        let mut node = vec![0; (pages * page_bytes) as usize];
        file.read_exact_at(&mut node, page * page_bytes)?;
        self.enter(&node.into()).ok_or_else(|| malformed(page))
    }

    /// bbolt leaves no gap between entries, so a changed count, offset or length shows.
    fn enter(&mut self, node: &Bytes) -> Option<()> {
        let header = Header::decode(node)?;
        let mut end = HEADER_BYTES + usize::from(header.entries) * ELEMENT_BYTES;
        let (mut children, mut rows) = (Vec::new(), Vec::new());
        for at in (HEADER_BYTES..end).step_by(ELEMENT_BYTES) {
            let element = node.get(at..at + ELEMENT_BYTES)?;
            let number = |place: usize| (&element[4 * place..]).get_u32_le() as usize;
            if header.kind == BRANCH {
                (at + number(0) == end).then_some(())?;
                children.push((&element[8..]).get_u64_le());
                end += number(1);
            } else {
                let (key, value) = node.get(end..end + number(2) + number(3))?.split_at(number(2));
                (at + number(1) == end && key > &self.last_key[..]).then_some(())?;
                self.last_key = node.slice_ref(key);
                rows.push((self.last_key.clone(), node.slice_ref(value)));
                end += key.len() + value.len();
            }
        }
        match header.kind {
            BRANCH if !children.is_empty() => self.branches.push(children.into_iter()),
            // Only a root can be empty.
            LEAF if !rows.is_empty() || self.branches.is_empty() => self.leaf = rows.into_iter(),
            _ => return None,
        }
        Some(())
    }
}

fn malformed(page: u64) -> Error {
    damaged(format!("page {page} is malformed"))
}
