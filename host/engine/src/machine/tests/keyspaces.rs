//! Shards of a keyspace in the highest slots: their plugin's view, their size, and the reuse of the slots.

use std::time::Instant;

use raft_kv_topology::{Keyspace, KeyspaceId};

use super::*;

const FIRST: u32 = MAX_SLOTS - 4;

/// Answers with its slot, whether the command is a key of that slot, and its configuration. Commands and
/// `migrate` store that answer.
const TELLS: &str = r#"(module
    (@custom "raftkv" "name=tells\nversion=LAYOUT.0.0\nabi=1.1\nlayout=LAYOUT\n")
    (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
    (import "raftkv_v1" "context" (func $context (param i32 i32) (result i64)))
    (import "raftkv_v1" "in_slot" (func $in_slot (param i32 i32) (result i32)))
    (import "raftkv_v1" "config" (func $config (param i32 i32) (result i64)))
    (import "raftkv_v1" "put" (func $put (param i32 i32 i32 i32)))
    (import "raftkv_v1" "respond" (func $respond (param i32 i32)))
    (memory (export "memory") 1)
    (func $tell (result i32) (local $n i32)
        (local.set $n (i32.wrap_i64 (call $next (i32.const 8192) (i32.const 4096))))
        (if (i32.lt_s (local.get $n) (i32.const 0)) (then (return (i32.const 0))))
        (drop (call $context (i32.const 0) (i32.const 64)))
        (i32.store8 (i32.const 18) (call $in_slot (i32.const 8192) (local.get $n)))
        (local.set $n (i32.add (i32.const 3) (i32.wrap_i64 (call $config (i32.const 19) (i32.const 4096)))))
        (call $respond (i32.const 16) (local.get $n))
        (local.get $n))
    (func $store (export "apply") (local $n i32)
        (if (local.tee $n (call $tell))
            (then (call $put (i32.const 0) (i32.const 0) (i32.const 16) (local.get $n)))))
    (func (export "query") (drop (call $tell)))
    (func (export "migrate") (local $i i32) (call $store) MORE))"#;

/// That module with a layout number, and more instructions for `migrate`.
fn tells(layout: u32, more: &str) -> Vec<u8> {
    wat::parse_str(TELLS.replace("LAYOUT", &layout.to_string()).replace("MORE", more)).unwrap()
}

/// The only shard of a keyspace of four slots.
struct Space<'a> {
    machine: &'a Arc<Machine>,
    group: GroupId,
}

impl<'a> Space<'a> {
    fn create(Fixture { machine, .. }: &'a Fixture, id: u64, module: &[u8]) -> Self {
        let keyspace = Keyspace { id: KeyspaceId(id), first: Slot(FIRST), slots: 4 };
        let space = Space { machine, group: GroupId(10 + id) };
        let shard = ShardDescriptor {
            group: space.group,
            keyspace,
            slots: vec![keyspace.range()],
            plugin: space.add(module),
            config: "one".into(),
            ..machine.shard(GROUP).unwrap().record.shard.clone()
        };
        machine.found_shard(shard.into_record(ReplicaId(1)), 0).unwrap();
        space
    }

    fn add(&self, module: &[u8]) -> PluginId {
        self.machine.plugins().add(module, Path::new("test")).unwrap()
    }

    fn shard(&self) -> Arc<Shard> {
        self.machine.shard(self.group).unwrap()
    }

    fn apply(&self, mut entry: Entry) -> Bytes {
        entry.position.index = self.shard().applied().applied.index.next();
        entry.epoch = self.shard().record.epoch.0;
        let (batch, mut effects) =
            (GroupEntries { group: self.group, entries: vec![entry] }, Effects::default());
        self.machine.apply(&[batch], &mut effects).unwrap();
        match effects.outcomes.remove(0) {
            CommandOutcome::Applied(answer) => answer,
            other => panic!("{other:?}"),
        }
    }

    fn send(&self, slot: u32, payload: impl Into<Bytes>) -> Bytes {
        let command = Command { slot: FIRST + slot, payload: payload.into(), ..Command::default() };
        self.apply(entry(0, 1, vec![command]))
    }

    fn activate(&self, module: &[u8], config: &'static str) {
        let (plugin, allowance, config) = (self.add(module), Allowance::default(), config.into());
        let change =
            ShardChange::Activate { plugin, allowance, config, force: false, restores: None };
        let (kind, structural) = (EntryKind::Structural as i32, change.encode());
        self.apply(Entry { kind, structural, ..entry(0, 1, Vec::new()) });
    }

    fn trial(&self, module: &[u8], config: &'static str) -> Trial {
        let (plugin, allowance) = (self.add(module), Allowance::default());
        self.machine.try_switch(self.group, &plugin, allowance, config.into(), false).unwrap()
    }

    fn reader(&self) -> ShardReader {
        self.machine.reader(self.group, Freshness::Latest).unwrap()
    }
}

fn ask(reader: &ShardReader, slot: u32, request: impl Into<Bytes>) -> Bytes {
    let query =
        Query { slot: Slot(FIRST + slot), request: request.into(), key: None, caller: None };
    match reader.query(&[query], false).unwrap().replies.remove(0) {
        QueryReply::Done(Ok(answer)) => answer,
        other => panic!("{other:?}"),
    }
}

#[track_caller]
fn wait_for_size(machine: &Machine, shard: &Shard, bytes: u64) {
    let began = Instant::now();
    while let found = machine.data_bytes(shard, true)
        && found != Some(bytes)
    {
        assert!(began.elapsed() < Duration::from_secs(60), "{found:?} bytes, not {bytes}");
        std::thread::park_timeout(Duration::from_millis(10));
    }
}

#[test]
fn commands_and_queries_see_the_slots_of_their_keyspace() {
    let fixture = fixture();
    let space = Space::create(&fixture, 1, &tells(1, ""));
    for key in ["a", "b", "c"] {
        for slot in 0..4 {
            let is_inside = raft_kv_storage::slot_of(key.as_bytes(), 4) == Slot(slot);
            let expected = [slot as u8, 0, is_inside.into(), b'o', b'n', b'e'];
            assert_eq!(space.send(slot, key), expected[..]);
            assert_eq!(ask(&space.reader(), slot, key), expected[..]);
        }
    }
}

#[test]
fn a_new_configuration_migrates_nothing_and_spares_an_earlier_snapshot() {
    let (fixture, module) = (fixture(), tells(1, "unreachable"));
    let space = Space::create(&fixture, 1, &module);
    space.send(3, "a");
    let before = space.reader();
    space.activate(&module, "two");
    assert_eq!(ask(&before, 3, "a").slice(3..), "one");
    assert_eq!(ask(&space.reader(), 3, "a").slice(3..), "two");
    assert_eq!(space.send(3, "a").slice(3..), "two");
}

#[test]
fn migrate_sees_a_relative_slot_and_the_configuration_of_its_own_version() {
    let (fixture, old, new) = (fixture(), tells(1, ""), tells(2, ""));
    let space = Space::create(&fixture, 1, &old);
    space.send(3, "a");
    let assert_writes = |trial: Trial, config| {
        let [RowSample { slot: 3, after: Some(row), .. }] = &trial.samples[..] else {
            panic!("{trial:?}")
        };
        assert!(row.starts_with(r"\x03\x00") && row.ends_with(config), "{row}");
    };
    assert_writes(space.trial(&new, "two"), "two");
    space.activate(&new, "two");
    space.activate(&new, "three");
    assert_writes(space.trial(&old, "one"), "three");
}

#[test]
fn a_split_is_advised_only_if_no_slot_is_too_large_by_itself() {
    let fixture = fixture();
    let space = Space::create(&fixture, 1, &tells(1, ""));
    space.send(2, "a");
    space.send(3, "a");
    let refusal = |rows: u32| {
        let more = format!(
            "(loop $rows (i32.store (i32.const 0) (local.tee $i (i32.add (local.get $i) (i32.const 1))))
               (call $put (i32.const 0) (i32.const 4) (i32.const 0) (i32.const 0))
               (br_if $rows (i32.lt_u (local.get $i) (i32.const {rows}))))"
        );
        space.trial(&tells(2, &more), "").outcome.unwrap_err().to_string()
    };
    assert!(refusal(250_000).contains("split the shard first"));
    let said = refusal(500_000);
    assert!(said.contains("in slot 2 alone") && !said.contains("split the shard"), "{said}");
}

#[test]
fn reused_slots_have_no_rows_sessions_or_size_of_their_last_keyspace() {
    let fixture = fixture();
    let get = |space: &Space<'_>| ask(&space.reader(), 3, KvQuery::Get { key: b"k" }.encode());
    for (id, value) in [(1, "old"), (2, "new")] {
        let space = Space::create(&fixture, id, DEFAULT_PLUGIN);
        assert_eq!(fixture.machine.data_bytes(&space.shard(), false), Some(0));
        assert_eq!(get(&space), "");
        let command =
            Command { session: 7, sequence: 1, not_after_ms: 1000, ..put(FIRST + 3, "k", value) };
        space.apply(entry(0, 1, vec![command]));
        assert!(get(&space).ends_with(value.as_bytes()));
        wait_for_size(&fixture.machine, &space.shard(), 1 + 8 + 3);
        fixture.machine.destroy_replica(space.group, ReplicaId(1)).unwrap();
    }
}

#[test]
fn the_size_follows_writes_and_deletes_without_a_flush_or_a_compaction() {
    let fixture = fixture();
    let (machine, shard) = (&fixture.machine, fixture.machine.shard(GROUP).unwrap());
    fixture.apply(vec![entry(6, 1, vec![put(1, "a", &"x".repeat(1 << 20)), put(9, "b", "")])]);
    wait_for_size(machine, &shard, (1 << 20) + 2 * 9);
    machine.storage().flush().unwrap();
    let payload = KvCommand::Delete { key: b"a", expected: None }.encode().into();
    fixture.apply(vec![entry(7, 1, vec![Command { slot: 1, payload, ..Command::default() }])]);
    wait_for_size(machine, &shard, 9);
    assert_eq!(machine.data_bytes(&shard, false), Some(9), "also without a quota");
}
