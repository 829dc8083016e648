//! Sorts more records than fit into memory.
//!
//! Records are held until they reach a bound, and then go as one sorted *run* into a temporary file that has no name.
//! The merge holds the next key and a small buffer of each run.

use std::{
    cmp::Reverse,
    collections::BinaryHeap,
    fs::File,
    io::{self, BufRead, BufReader, Cursor, Read},
    os::unix::fs::FileExt,
    rc::Rc,
};

use crate::{Failure, Result};

const RUN_BYTES: usize = 16 << 20;
/// The memory of a record besides its key and value.
const RECORD_OVERHEAD: usize = 80;

/// A key and a value, each shorter than 4 GiB.
type Record = (Vec<u8>, Vec<u8>);

pub struct Sorter {
    run_bytes: usize,
    held: Vec<Record>,
    held_bytes: usize,
    file: Option<Rc<File>>,
    file_bytes: u64,
    /// Each has keys and values in turn, with their lengths before them.
    runs: Vec<Box<dyn BufRead>>,
}

/// The records in the byte order of their keys. Equal keys come in any order.
pub struct Sorted {
    runs: Vec<Box<dyn BufRead>>,
    /// The next key of each run, and the run's place. The key's value is not read yet.
    heads: BinaryHeap<Reverse<(Vec<u8>, usize)>>,
}

/// Reads the shared file from a position of its own.
struct Reader {
    file: Rc<File>,
    position: u64,
}

impl Default for Sorter {
    fn default() -> Self {
        let (held, runs) = (Vec::new(), Vec::new());
        Sorter { run_bytes: RUN_BYTES, held, held_bytes: 0, file: None, file_bytes: 0, runs }
    }
}

impl Sorter {
    pub fn push(&mut self, key: Vec<u8>, value: Vec<u8>) -> Result {
        self.held_bytes += RECORD_OVERHEAD + key.len() + value.len();
        self.held.push((key, value));
        if self.held_bytes >= self.run_bytes {
            self.spill().map_err(Failure::TemporaryFile)?;
        }
        Ok(())
    }

    pub fn finish(mut self) -> Result<Sorted> {
        let last = self.take_run();
        self.runs.push(Box::new(Cursor::new(last)));
        let mut sorted = Sorted { runs: self.runs, heads: BinaryHeap::new() };
        for place in 0..sorted.runs.len() {
            sorted.advance(place).map_err(Failure::TemporaryFile)?;
        }
        Ok(sorted)
    }

    fn spill(&mut self) -> io::Result<()> {
        let file = match self.file.take() {
            Some(file) => file,
            None => Rc::new(tempfile::tempfile()?),
        };
        self.file = Some(Rc::clone(&file));
        let (run, position) = (self.take_run(), self.file_bytes);
        file.write_all_at(&run, position)?;
        self.file_bytes += run.len() as u64;
        let reader = Reader { file, position }.take(run.len() as u64);
        self.runs.push(Box::new(BufReader::new(reader)));
        Ok(())
    }

    fn take_run(&mut self) -> Vec<u8> {
        self.held.sort_unstable_by(|one, other| one.0.cmp(&other.0));
        let mut run = Vec::new();
        for field in self.held.drain(..).flat_map(|(key, value)| [key, value]) {
            run.extend_from_slice(&(field.len() as u32).to_le_bytes());
            run.extend_from_slice(&field);
        }
        self.held_bytes = 0;
        run
    }
}

impl Sorted {
    /// Takes the record with the lowest key.
    pub fn pop(&mut self) -> Result<Option<Record>> {
        let Some(Reverse((key, place))) = self.heads.pop() else { return Ok(None) };
        let value = read_field(&mut self.runs[place]).map_err(Failure::TemporaryFile)?;
        self.advance(place).map_err(Failure::TemporaryFile)?;
        Ok(Some((key, value)))
    }

    /// The key of the record that [`Sorted::pop`] takes next.
    pub fn next_key(&self) -> Option<&[u8]> {
        self.heads.peek().map(|Reverse((key, _))| key.as_slice())
    }

    fn advance(&mut self, place: usize) -> io::Result<()> {
        let run = &mut self.runs[place];
        if !run.fill_buf()?.is_empty() {
            self.heads.push(Reverse((read_field(run)?, place)));
        }
        Ok(())
    }
}

fn read_field(run: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    run.read_exact(&mut length)?;
    let mut field = vec![0; u32::from_le_bytes(length) as usize];
    run.read_exact(&mut field)?;
    Ok(field)
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(buffer, self.position)?;
        self.position += count as u64;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;

    #[test]
    fn every_record_comes_once_and_in_order_however_many_runs_there_are() {
        let record = |number: u32| {
            let random = xxh3_64(&number.to_le_bytes()).to_le_bytes();
            let (key, value) = (usize::from(random[7] % 4), usize::from(random[6]) * 50);
            (random[..key].to_vec(), vec![random[5]; value])
        };
        for (count, run_bytes) in [(0, 1), (1, 1), (500, 1), (500, 100_000), (500, RUN_BYTES)] {
            let mut records = Vec::from_iter((0..count).map(record));
            let mut sorter = Sorter { run_bytes, ..Sorter::default() };
            for (key, value) in records.clone() {
                sorter.push(key, value).unwrap();
                assert!(sorter.held_bytes < run_bytes);
            }
            let (mut sorted, mut found) = (sorter.finish().unwrap(), Vec::new());
            while let Some(record) = sorted.pop().unwrap() {
                assert!(sorted.next_key().is_none_or(|next| next >= record.0.as_slice()));
                found.push(record);
            }
            records.sort();
            found.sort();
            assert!(found == records, "{count} records in runs of {run_bytes} bytes");
        }
    }
}
