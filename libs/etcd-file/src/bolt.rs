//! bbolt's file format, version 2, little endian.
//!
//! A *bucket* is a B+ tree. Each of its nodes takes one or more whole pages: a header, an element for each entry,
//! and then the keys and values. The first two pages each have a [`Meta`], which leads to the bucket of buckets.
//!
//! The crates for this format map or load the whole file, and none writes it as a stream.

mod read;
mod write;

use prost::bytes::{Buf, BufMut};

pub(crate) use read::{Database, Rows};
pub(crate) use write::{Pages, Tree};

const SIGNATURE: [u8; 8] = [0xed, 0xda, 0x0c, 0xed, 2, 0, 0, 0];
const HEADER_BYTES: usize = 16;
const ELEMENT_BYTES: usize = 16;
const META_BYTES: usize = 64;
const META_PAGES: u64 = 2;
/// The kinds of pages.
const BRANCH: u16 = 1;
const LEAF: u16 = 2;
const META: u16 = 4;
/// bbolt then finds the free pages by itself, as etcd has it do.
const NO_FREE_LIST: u64 = u64::MAX;

/// Whether a file that begins with these bytes, at least 24, is a bbolt database.
pub fn is_database(start: &[u8]) -> bool {
    start.get(HEADER_BYTES..).is_some_and(|meta| meta.starts_with(&SIGNATURE))
}

struct Header {
    page: u64,
    kind: u16,
    entries: u16,
    further_pages: u32,
}

impl Header {
    fn decode(node: &[u8]) -> Option<Self> {
        let mut bytes = node.get(..HEADER_BYTES)?;
        Some(Header {
            page: bytes.get_u64_le(),
            kind: bytes.get_u16_le(),
            entries: bytes.get_u16_le(),
            further_pages: bytes.get_u32_le(),
        })
    }

    fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.page);
        out.put_u16_le(self.kind);
        out.put_u16_le(self.entries);
        out.put_u32_le(self.further_pages);
    }
}

struct Meta {
    page_bytes: u32,
    root: u64,
    pages: u64,
    transaction: u64,
}

impl Meta {
    fn decode(page: &[u8]) -> Option<Self> {
        let (fields, sum) = page.get(HEADER_BYTES..)?.get(..META_BYTES)?.split_last_chunk()?;
        let number = |at: usize| (&fields[at..]).get_u64_le();
        let meta = Meta {
            page_bytes: number(8) as u32,
            root: number(16),
            pages: number(40),
            transaction: number(48),
        };
        let is_intact = is_database(page) && fnv_1a(fields) == u64::from_le_bytes(*sum);
        (is_intact && (512..=1 << 20).contains(&meta.page_bytes)).then_some(meta)
    }

    fn encode(&self, out: &mut Vec<u8>) {
        let Meta { page_bytes, root, pages, transaction } = *self;
        let numbers = [page_bytes.into(), root, 0, NO_FREE_LIST, pages, transaction];
        let fields = [&SIGNATURE[..], numbers.map(u64::to_le_bytes).as_flattened()].concat();
        out.put_slice(&fields);
        out.put_u64_le(fnv_1a(&fields));
    }
}

fn fnv_1a(bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, step)
}
