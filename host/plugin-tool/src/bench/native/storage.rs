//! Adapts the shared store to the sandbox's storage trait.

use raft_kv_sandbox::{Outgoing, PluginStorage, RowFn, ScanId, ScanRange, StorageError};

use super::shared::{Store, append, item};

impl PluginStorage for Store {
    fn begin(&mut self, _slot: u32) {
        self.start();
    }

    fn seal(&mut self) {
        self.commit();
    }

    fn discard(&mut self) {
        self.roll_back();
    }

    fn get(&mut self, key: &[u8], read: &mut dyn FnMut(Option<&[u8]>)) -> Result<(), StorageError> {
        read(self.value(key));
        Ok(())
    }

    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StorageError> {
        self.set(key, Some(value));
        Ok(())
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), StorageError> {
        self.set(key, None);
        Ok(())
    }

    fn wake_at(&mut self, time_ms: u64) -> Result<(), StorageError> {
        append(&mut self.trace, item::WAKE, &[&time_ms.to_le_bytes()]);
        Ok(())
    }

    fn send(&mut self, message: Outgoing) -> Result<u32, StorageError> {
        let Outgoing { kind, to, key, payload, from, token, .. } = message;
        let fields = [&u64::from(kind).to_le_bytes(), to.as_bytes(), &key, &payload, &from, &token];
        append(&mut self.trace, item::SEND, &fields);
        Ok(0)
    }

    fn scan_open(&mut self, scan: ScanId, range: ScanRange<'_>) -> Result<usize, StorageError> {
        Ok(self.open(scan.0.into(), range.start, range.end, range.reverse))
    }

    fn scan_next(&mut self, scan: ScanId, row: &mut RowFn<'_>) -> Result<(), StorageError> {
        self.advance(scan.0.into(), row);
        Ok(())
    }

    fn scan_close(&mut self, scan: ScanId) {
        self.close(scan.0.into());
    }
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;

    use raft_kv_sandbox::MemoryStorage;
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    use super::*;

    /// The rows that random commands read, with writes between the pages of their scans.
    fn read_by_commands(storage: &mut dyn PluginStorage) -> Vec<Vec<u8>> {
        let (mut random, mut seen) = (StdRng::seed_from_u64(1), Vec::new());
        let mut byte = || [random.random_range(0..12_u8)];
        for command in 0..500 {
            storage.begin(0);
            for step in 0..10 {
                storage.put(&byte(), &byte()).unwrap();
                storage.delete(&byte()).unwrap();
                storage
                    .get(&byte(), &mut |value| seen.push(value.unwrap_or_default().into()))
                    .unwrap();
                if step == 1 {
                    let (start, end) = (byte(), byte());
                    let end = (command % 5 > 0).then_some(&end[..]);
                    let range = ScanRange { start: &start, end, reverse: command % 2 == 0 };
                    seen.push(vec![storage.scan_open(ScanId(0), range).unwrap() as u8]);
                } else if step > 1 {
                    let full = seen.len() + 2;
                    let mut row = |key: &[u8], value: &[u8]| {
                        if seen.len() == full {
                            return ControlFlow::Break(());
                        }
                        seen.push([key, value].concat());
                        ControlFlow::Continue(())
                    };
                    storage.scan_next(ScanId(0), &mut row).unwrap();
                }
            }
            storage.scan_close(ScanId(0));
            if command % 3 == 0 { storage.discard() } else { storage.seal() }
        }
        seen
    }

    #[test]
    fn the_store_reads_as_the_sandboxs_own() {
        assert_eq!(
            read_by_commands(&mut Store::default()),
            read_by_commands(&mut MemoryStorage::default())
        );
    }
}
