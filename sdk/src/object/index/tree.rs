//! A counted B+ tree of entries, with a row for each node. Counts give ranks and offsets in logarithmic time.
//!
//! It is read by key alone, so entries that keep moving leave no tombstones for scans to pass. Nodes are removed
//! when empty and never merged: the height depends on the number of insertions.
//!
//! A node is a byte that is 1 in a branch, the `u64` last node number in use (only the root's counts), and its items.
//! An item is a `u32` length and an entry; in a branch, the child's `u64` count and `u64` number follow. There the
//! entry is a lower bound of the child, except in the first item. Numbers are big-endian.

use std::ops::Range;

use crate::object::rows;
use crate::{Buffer, Context, Failure, QueryContext};

const ROOT: u64 = 0;
const HEADER: usize = 9;
const LINK: usize = 16;
/// A node is split once it exceeds both.
const NODE_BYTES: usize = 768;
const NODE_ITEMS: usize = 7;

/// The number that some bytes begin with.
fn number(bytes: &[u8]) -> u64 {
    u64::from_be_bytes(*bytes.first_chunk().expect("a node has whole items"))
}

fn encode(entry: &[u8], link: &[u64]) -> Vec<u8> {
    let mut item = [&(entry.len() as u32).to_be_bytes(), entry].concat();
    link.iter().for_each(|number| item.extend_from_slice(&number.to_be_bytes()));
    item
}

struct Item<'n> {
    /// Its bytes in the node.
    span: Range<usize>,
    entry: &'n [u8],
    link: &'n [u8],
}

impl Item<'_> {
    fn count(&self) -> u64 {
        if self.link.is_empty() { 1 } else { number(self.link) }
    }

    fn child(&self) -> u64 {
        number(&self.link[8..])
    }
}

pub(super) struct Node(Vec<u8>);

impl Node {
    /// A leaf with these sorted entries.
    pub(super) fn leaf(entries: &[Vec<u8>]) -> Self {
        let mut bytes = vec![0; HEADER];
        entries.iter().for_each(|entry| bytes.extend(encode(entry, &[])));
        Self(bytes)
    }

    /// The number of entries below it.
    pub(super) fn count(&self) -> u64 {
        self.items().map(|item| item.count()).sum()
    }

    fn is_branch(&self) -> bool {
        self.0[0] == 1
    }

    fn items(&self) -> impl Iterator<Item = Item<'_>> {
        let (mut end, link_len) = (HEADER, if self.is_branch() { LINK } else { 0 });
        std::iter::from_fn(move || {
            let (start, (len, rest)) = (end, self.0[end..].split_first_chunk()?);
            let (entry, rest) = rest.split_at(u32::from_be_bytes(*len) as usize);
            end += len.len() + entry.len() + link_len;
            Some(Item { span: start..end, entry, link: &rest[..link_len] })
        })
    }

    /// The item of a branch below which an entry belongs.
    fn route(&self, entry: &[u8]) -> Item<'_> {
        let reached =
            self.items().take_while(|item| item.span.start == HEADER || item.entry <= entry);
        reached.last().expect("no branch is empty")
    }

    fn set_count(&mut self, item: &Range<usize>, count: u64) {
        self.0[item.end - LINK..][..8].copy_from_slice(&count.to_be_bytes());
    }

    fn insert(&mut self, at: usize, item: &[u8]) {
        self.0 = [&self.0[..at], item, &self.0[at..]].concat();
    }

    /// Takes the upper half of a node that is too large.
    fn split(&mut self) -> Option<Self> {
        let items = (self.0.len() > NODE_BYTES).then(|| self.items().count())?;
        let middle = self.items().nth(items / 2).filter(|_| items > NODE_ITEMS)?.span.start;
        let upper = self.0.split_off(middle);
        Some(Self([&self.0[..HEADER], &upper].concat()))
    }
}

pub(super) struct Tree {
    /// That of the keys of its nodes.
    pub(super) prefix: Buffer,
}

impl Tree {
    pub(super) fn root(&self, context: &QueryContext<'_>) -> Node {
        self.load(context, ROOT)
    }

    /// The number of entries before this one, which need not exist.
    pub(super) fn position(&self, context: &QueryContext<'_>, node: &Node, entry: &[u8]) -> u64 {
        if !node.is_branch() {
            return node.items().take_while(|item| item.entry < entry).count() as u64;
        }
        let found = node.route(entry);
        let before = node.items().take_while(|item| item.span != found.span);
        before.map(|item| item.count()).sum::<u64>()
            + self.position(context, &self.load(context, found.child()), entry)
    }

    /// The entries of the leaf that has this position, and the position of the first.
    pub(super) fn leaf_at(
        &self,
        context: &QueryContext<'_>,
        node: &Node,
        position: u64,
    ) -> (u64, Vec<Vec<u8>>) {
        if !node.is_branch() {
            return (0, node.items().map(|item| item.entry.to_vec()).collect());
        }
        let mut before = 0;
        for item in node.items() {
            if position < before + item.count() {
                let child = self.load(context, item.child());
                let (first, entries) = self.leaf_at(context, &child, position - before);
                return (before + first, entries);
            }
            before += item.count();
        }
        unreachable!("a position is below the tree's count")
    }

    /// Adds an entry that it does not have.
    pub(super) fn insert(&self, context: &Context<'_>, entry: &[u8]) -> Result<(), Failure> {
        let mut root = self.root(context);
        let mut last = number(&root.0[1..]);
        self.insert_below(context, &mut root, entry, &mut last)?;
        if let Some(upper) = root.split() {
            let lower = self.add_node(context, &root, &mut last)?;
            let upper = self.add_node(context, &upper, &mut last)?;
            root = Node([&[1; HEADER][..], &lower, &upper].concat());
        }
        root.0[1..HEADER].copy_from_slice(&last.to_be_bytes());
        self.store(context, ROOT, &root)
    }

    fn insert_below(
        &self,
        context: &Context<'_>,
        node: &mut Node,
        entry: &[u8],
        last: &mut u64,
    ) -> Result<(), Failure> {
        if !node.is_branch() {
            let next = node.items().find(|item| item.entry > entry);
            node.insert(next.map_or(node.0.len(), |item| item.span.start), &encode(entry, &[]));
            return Ok(());
        }
        let found = node.route(entry);
        let (id, mut count, span) = (found.child(), found.count() + 1, found.span);
        let mut child = self.load(context, id);
        self.insert_below(context, &mut child, entry, last)?;
        if let Some(upper) = child.split() {
            count -= upper.count();
            node.insert(span.end, &self.add_node(context, &upper, last)?);
        }
        node.set_count(&span, count);
        self.store(context, id, &child)
    }

    /// Stores a new node, and gives its parent's item.
    fn add_node(
        &self,
        context: &Context<'_>,
        node: &Node,
        last: &mut u64,
    ) -> Result<Vec<u8>, Failure> {
        *last += 1;
        self.store(context, *last, node)?;
        let first = node.items().next().expect("each half has items");
        Ok(encode(first.entry, &[node.count(), *last]))
    }

    /// Removes an entry, and says whether it was there.
    pub(super) fn remove(&self, context: &Context<'_>, entry: &[u8]) -> Result<bool, Failure> {
        self.remove_below(context, ROOT, entry)
    }

    fn remove_below(&self, context: &Context<'_>, id: u64, entry: &[u8]) -> Result<bool, Failure> {
        let mut node = self.load(context, id);
        let found = if node.is_branch() {
            let item = node.route(entry);
            self.remove_below(context, item.child(), entry)?.then_some(item)
        } else {
            node.items().find(|item| item.entry == entry)
        };
        match found.map(|item| (item.count() - 1, item.span)) {
            None => return Ok(false),
            Some((0, span)) => _ = node.0.drain(span),
            Some((count, span)) => node.set_count(&span, count),
        }
        self.store(context, id, &node).map(|()| true)
    }

    fn key(&self, id: u64) -> Vec<u8> {
        [&self.prefix[..], &id.to_be_bytes()].concat()
    }

    fn load(&self, context: &QueryContext<'_>, id: u64) -> Node {
        context.get(&self.key(id)).map_or_else(|| Node::leaf(&[]), |row| Node(row.to_vec()))
    }

    fn store(&self, context: &Context<'_>, id: u64, node: &Node) -> Result<(), Failure> {
        if node.0.len() > HEADER {
            return rows::put(context, &self.key(id), &node.0);
        }
        context.delete(&self.key(id));
        Ok(())
    }
}
