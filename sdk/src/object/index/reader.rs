//! Reads an index by the positions of its entries, for the typed interfaces of Rust and TypeScript.

use std::ops::{Bound, Range};

use serde_json::Value;

use super::catalog::Stage;
use super::tree::{Node, Tree};
use super::{IndexDefinition, entry};
use crate::object::call::{self, Running};
use crate::object::machine::Data;
use crate::object::{Error, ErrorKind, table};
use crate::storage::{Key, KeyBytes};
use crate::{Buffer, Failure, codes};

/// A table of at most this many rows is sorted in memory while its index is not built.
const SMALL_ROWS: usize = 100;

/// An index of the running call's object, until its table is changed. A function that fails gives `None`, and the
/// call fails when its method ends.
pub struct IndexReader {
    index: &'static IndexDefinition,
    /// The prefix of the table's keys.
    table: Buffer,
    tree: Tree,
    root: Node,
    /// The leaf that was read last, after the position of its first entry.
    leaf: (u64, Vec<Vec<u8>>),
}

fn checked<R>(work: impl FnOnce(&Running<'_, '_>) -> Result<R, Failure>) -> Option<R> {
    call::with(|call| call.check(work(call)))
}

impl IndexReader {
    /// Opens a declared index.
    pub fn open(table: &str, name: &str) -> Option<Self> {
        checked(|call| {
            let index =
                call.indexes.of(table).find(|index| index.name == name).ok_or_else(|| {
                    let message =
                        format!("the table {table} has no index {name}: declare it with the field");
                    Error::new(ErrorKind::Internal, message)
                })?;
            let (table, mut catalog) =
                (call.object.table(table)?, call.indexes.catalog.borrow_mut());
            let (root, tree) = match catalog.find(index).filter(|one| one.stage == Stage::Ready) {
                Some(record) => {
                    record.tree(call.object).map(|tree| (tree.root(call.reader), tree))?
                }
                None => (sorted(call, index, &table)?, Tree { prefix: Buffer::new() }),
            };
            Ok(Self { index, table, tree, root, leaf: Default::default() })
        })
    }

    /// The positions between two bounds, each of which has the values of the first members.
    pub fn span(&self, [start, end]: [Bound<Vec<Value>>; 2]) -> Option<Range<u64>> {
        checked(|call| {
            let position = |values: &[Value], is_behind: bool| {
                let prefix = self
                    .index
                    .prefix(values)
                    .map_err(|problem| Error::new(ErrorKind::Invalid, problem))?;
                let behind = crate::scan::successor(&prefix).expect("no entry begins with 0xff");
                let entry = if is_behind { &behind[..] } else { &prefix };
                Ok::<_, Failure>(self.tree.position(call.reader, &self.root, entry))
            };
            let start = match &start {
                Bound::Included(values) => position(values, false)?,
                Bound::Excluded(values) => position(values, true)?,
                Bound::Unbounded => 0,
            };
            let end = match &end {
                Bound::Included(values) => position(values, true)?,
                Bound::Excluded(values) => position(values, false)?,
                Bound::Unbounded => self.root.count(),
            };
            Ok(start..end.max(start))
        })
    }

    /// The row at a position within a span.
    pub fn row<K: Key, V: Data>(&mut self, position: u64) -> Option<(K, V)> {
        checked(|call| {
            if !(self.leaf.0..self.leaf.0 + self.leaf.1.len() as u64).contains(&position) {
                self.leaf = self.tree.leaf_at(call.reader, &self.root, position);
            }
            let key = entry::key_of(&self.leaf.1[(position - self.leaf.0) as usize]);
            let row = call.reader.get(&[&self.table[..], key].concat()).ok_or_else(|| {
                let message =
                    format!("{} lists a row that is gone: rename it to build it again", self.index);
                Failure::new(codes::UNREADABLE, message)
            })?;
            Ok((table::read_key(self.index.table, key)?, table::read(self.index.table, &row)?))
        })
    }

    /// A row's place from the end, counted from 1, if the index has it.
    pub fn rank(&self, key: &(impl KeyBytes + ?Sized)) -> Option<u64> {
        checked(|call| {
            let key = call.object.row(self.index.table, key)?;
            let Some(row) = call.reader.get(&key) else { return Ok(None) };
            let entry = self.index.entry(&key[self.table.len()..], &row)?;
            Ok(entry.map(|entry| {
                self.root.count() - self.tree.position(call.reader, &self.root, &entry)
            }))
        })?
    }
}

/// All entries of a small table, as one leaf.
fn sorted(call: &Running<'_, '_>, index: &IndexDefinition, table: &[u8]) -> Result<Node, Failure> {
    let (mut rows, mut entries) = (call.reader.scan().prefix(table).rows(), Vec::new());
    for _ in 0..=SMALL_ROWS {
        let Some(row) = rows.next_row() else {
            entries.sort_unstable();
            return Ok(Node::leaf(&entries));
        };
        entries.extend(index.entry(&row.key[table.len()..], row.value)?);
    }
    let message = format!("{index} is being built: try again shortly");
    Err(Error::named(ErrorKind::Precondition, "index_building", message).into())
}
