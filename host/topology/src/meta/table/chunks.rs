//! The rows of a table, in chunks that copies share.
//!
//! Invariants: no chunk is empty, and the keys rise within each chunk and from one chunk to the next.

use std::{fmt, iter::FlatMap, slice, sync::Arc};

/// A chunk with more rows is split in half.
const MOST_ROWS: usize = 128;

pub(super) type Row<K, V> = (K, Arc<V>);
type Chunk<K, V> = Arc<Vec<Row<K, V>>>;
type RowsOfChunk<'a, K, V> = slice::Iter<'a, Row<K, V>>;
// Named, because an opaque iterator would keep its table borrowed to the end of its scope.
pub(super) type Rows<'a, K, V> = FlatMap<
    slice::Iter<'a, Chunk<K, V>>,
    RowsOfChunk<'a, K, V>,
    fn(&'a Chunk<K, V>) -> RowsOfChunk<'a, K, V>,
>;

#[derive(Clone)]
pub(super) struct Chunks<K, V>(Arc<Vec<Chunk<K, V>>>);

impl<K, V> Chunks<K, V> {
    pub(super) fn len(&self) -> usize {
        self.0.iter().map(|chunk| chunk.len()).sum()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All rows, in order.
    pub(super) fn iter<'a>(&'a self) -> Rows<'a, K, V> {
        let rows: fn(&'a Chunk<K, V>) -> RowsOfChunk<'a, K, V> = |chunk| chunk.iter();
        self.0.iter().flat_map(rows)
    }
}

impl<K: Ord, V> Chunks<K, V> {
    pub(super) fn get(&self, key: &K) -> Option<&V> {
        self.find(key).map(|(chunk, place)| &*self.0[chunk][place].1)
    }

    /// The rows outside the chunks that both tables share, in order.
    pub(super) fn beside<'a>(
        &'a self,
        other: &'a Self,
    ) -> impl Iterator<Item = (&'a K, &'a Arc<V>)> {
        let chunks: &[Chunk<K, V>] = if Arc::ptr_eq(&self.0, &other.0) { &[] } else { &self.0 };
        let own = chunks.iter().filter(move |chunk| !other.has(chunk));
        own.flat_map(|chunk| chunk.iter()).map(|(key, row)| (key, row))
    }

    fn has(&self, chunk: &Chunk<K, V>) -> bool {
        self.0.get(self.chunk_of(&chunk[0].0)).is_some_and(|own| Arc::ptr_eq(own, chunk))
    }

    /// The index of the chunk in which a key belongs; 0 if there are no chunks.
    fn chunk_of(&self, key: &K) -> usize {
        self.0.partition_point(|chunk| chunk[0].0 <= *key).saturating_sub(1)
    }

    /// The index of a row's chunk, and its place there.
    fn find(&self, key: &K) -> Option<(usize, usize)> {
        let chunk = self.chunk_of(key);
        let place = self.0.get(chunk)?.binary_search_by(|row| row.0.cmp(key)).ok()?;
        Some((chunk, place))
    }
}

impl<K: Ord + Clone, V> Chunks<K, V> {
    pub(super) fn get_mut(&mut self, key: &K) -> Option<&mut Arc<V>> {
        let (chunk, place) = self.find(key)?;
        let chunks = Arc::make_mut(&mut self.0);
        Some(&mut Arc::make_mut(&mut chunks[chunk])[place].1)
    }

    /// The rows that pass a test. Chunks without such a row stay shared.
    pub(super) fn rows_mut_where(
        &mut self,
        is_meant: impl Fn(&V) -> bool + Copy,
    ) -> impl Iterator<Item = &mut Arc<V>> {
        Arc::make_mut(&mut self.0)
            .iter_mut()
            .filter(move |chunk| chunk.iter().any(|row| is_meant(&row.1)))
            .flat_map(|chunk| Arc::make_mut(chunk).iter_mut())
            .filter(move |row| is_meant(&row.1))
            .map(|row| &mut row.1)
    }

    pub(super) fn insert(&mut self, key: K, row: Arc<V>) {
        let chunk = self.chunk_of(&key);
        let chunks = Arc::make_mut(&mut self.0);
        if chunks.is_empty() {
            chunks.push(Arc::default());
        }
        let rows = Arc::make_mut(&mut chunks[chunk]);
        match rows.binary_search_by(|other| other.0.cmp(&key)) {
            Ok(place) => rows[place].1 = row,
            Err(place) => rows.insert(place, (key, row)),
        }
        if rows.len() > MOST_ROWS {
            let upper = rows.split_off(MOST_ROWS / 2);
            chunks.insert(chunk + 1, Arc::new(upper));
        }
    }

    pub(super) fn remove(&mut self, key: &K) -> Option<Arc<V>> {
        let (chunk, place) = self.find(key)?;
        let chunks = Arc::make_mut(&mut self.0);
        let (_, row) = Arc::make_mut(&mut chunks[chunk]).remove(place);
        if chunks[chunk].is_empty() {
            chunks.remove(chunk);
        }
        Some(row)
    }
}

impl<K, V> Default for Chunks<K, V> {
    fn default() -> Self {
        Chunks(Arc::default())
    }
}

/// Equal tables look alike, however their rows are divided.
impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for Chunks<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter().map(|(key, row)| (key, row))).finish()
    }
}
