//! Reads the SDK's index of held workflow runs. `docs/plugin-abi.md` has the formats of the rows.
//!
//! A run is named here by its type, key and name, encoded as in the keys of those rows.

use std::ops::ControlFlow;

use raft_kv_storage::{ScanBounds, Slot, data_key};

use super::{
    QueryError, ShardReader,
    activation::sdk_rows::{MARKER_KEY, Marker},
};

/// The first bytes of the keys of summaries and of the index.
const SUMMARIES: u8 = 11;
const INDEX: u8 = 13;
/// A held run's journal has the mark within its first bytes.
const MARK: &[u8] = br#""held":"#;
const HEAD_BYTES: usize = 512;
const STRING_END: [u8; 2] = [0, 1];

/// A row of the index.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct HeldRun {
    pub run: Vec<u8>,
    /// Whether a module of an older SDK has advanced or deleted the run since.
    pub is_stale: bool,
}

impl ShardReader {
    /// Up to `most` of a slot's held runs that follow `after`, which is empty for the first ones.
    pub fn held_runs(
        &self,
        slot: Slot,
        after: &[u8],
        most: usize,
    ) -> Result<Vec<HeldRun>, QueryError> {
        let (start, mut runs) = ([&[INDEX], after, &[0]].concat(), Vec::new());
        let bounds = ScanBounds::new(slot, &start, Some(&[INDEX + 1]), false);
        let prefix_len = data_key(slot, &[INDEX]).len();
        self.view.scan(&bounds, &mut |key, _| {
            if runs.len() == most {
                return ControlFlow::Break(());
            }
            runs.push(HeldRun { run: key[prefix_len..].to_vec(), is_stale: true });
            ControlFlow::Continue(())
        })?;
        for held in &mut runs {
            let Some(key) = journal_key(&held.run) else { continue };
            let head = self.head_of_row(slot, &key, HEAD_BYTES)?;
            held.is_stale = !head.windows(MARK.len()).any(|part| part == MARK);
        }
        self.check_present()?;
        Ok(runs)
    }

    /// Reads the stored summary of a run. The result is empty if the run does not exist.
    pub fn run_summary(&self, slot: Slot, run: &[u8]) -> Result<Vec<u8>, QueryError> {
        let marker = self.head_of_row(slot, MARKER_KEY, usize::MAX)?;
        let summary = self.head_of_row(slot, &[&[SUMMARIES], run].concat(), usize::MAX)?;
        Ok(Marker::untagged(&marker, &summary).to_vec())
    }

    fn head_of_row(&self, slot: Slot, key: &[u8], bytes: usize) -> Result<Vec<u8>, QueryError> {
        let (end, mut head) = ([key, &[0]].concat(), Vec::new());
        self.view.scan(&ScanBounds::new(slot, key, Some(&end), false), &mut |_, value| {
            head.extend_from_slice(&value[..value.len().min(bytes)]);
            ControlFlow::Break(())
        })?;
        Ok(head)
    }
}

fn journal_key(run: &[u8]) -> Option<Vec<u8>> {
    let split = |bytes: &[u8]| Some(bytes.windows(2).position(|pair| pair == STRING_END)? + 2);
    let (added, rest) = run.split_at(split(run)?);
    let (object, name) = rest.split_at(split(rest)?);
    let tables = if added == STRING_END { vec![6] } else { [&[10], added].concat() };
    Some([&tables, object, b"\x01raftkv:workflows\0\x01", name].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_leads_to_the_journal_in_its_types_table() {
        let main = journal_key(b"\0\x01a\0\xff\0\x01run\0\x01").unwrap();
        assert_eq!(main, b"\x06a\0\xff\0\x01\x01raftkv:workflows\0\x01run\0\x01");
        let added = journal_key(b"Job\0\x01a\0\x01run\0\x01").unwrap();
        assert_eq!(added, b"\x0aJob\0\x01a\0\x01\x01raftkv:workflows\0\x01run\0\x01");
        assert_eq!(journal_key(b"Job\0\x01a"), None);
    }
}
