//! Runs the scripts in `tests/golden/shards` against the production state machine.

use std::{collections::BTreeMap, fs, io, path::PathBuf};

use raft_kv_golden::{Subject, run_all};
use raft_kv_topology::Surroundings;

use super::*;

/// The files of a folder at one moment, although a compaction may be running.
pub(super) fn image_of(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let read = || -> io::Result<BTreeMap<PathBuf, Vec<u8>>> {
        let paths = fs::read_dir(folder)?.map(|file| file.unwrap().path());
        paths.map(|path| Ok((path.clone(), fs::read(path)?))).collect()
    };
    let steady = |_| read().ok().filter(|image| read().is_ok_and(|again| again == *image));
    (0..10_000).find_map(steady).expect("compactions end")
}

impl Subject for Fixture {
    fn new(mut record: ShardRecord) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let (machine, plugins) = open(folder.path());
        record.shard.plugin = plugins.add(DEFAULT_PLUGIN, Path::new("embedded")).unwrap();
        machine.create(vec![record], None).unwrap();
        Fixture { machine, folder }
    }

    fn machine(&self) -> &dyn StateMachine {
        &*self.machine
    }

    fn crash(self) -> Self {
        let Fixture { machine, folder } = self;
        // RocksDB flushes when it is closed: its files are put back as they were before.
        let state = folder.path().join("state");
        let image = image_of(&state);
        drop(machine);
        fs::remove_dir_all(&state).unwrap();
        fs::create_dir(&state).unwrap();
        image.iter().for_each(|(path, bytes)| fs::write(path, bytes).unwrap());
        let (machine, _) = open(folder.path());
        Fixture { machine, folder }
    }

    fn replicas(&self) -> Vec<(ShardRecord, ApplyState)> {
        let replicas = self.machine.replicas().into_iter();
        replicas.map(|shard| (shard.record().clone(), shard.applied())).collect()
    }

    fn put(&self, slot: u32) -> Command {
        put(slot, "key", "value")
    }

    fn has_data(&self, slot: u32) -> bool {
        let slots = vec![SlotRange { start: Slot(slot), end: Slot(slot + 1) }];
        let record = ShardDescriptor { slots, ..ShardDescriptor::default() };
        !Surroundings::is_empty(&*self.machine, &record).unwrap()
    }

    fn snapshot(&self, group: GroupId, to: &Self) -> (SnapshotMeta, Vec<u8>) {
        let snapshot = Fixture::snapshot(self, group);
        let files = fetched(self.send(&snapshot, &to.machine));
        (snapshot, files.to_vec())
    }
}

#[test]
fn shards_change_as_the_scripts_say() {
    run_all::<Fixture>();
}
