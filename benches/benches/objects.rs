//! A method call beside the same logic on the byte-level trait: the counters of the two templates, each
//! built as `raft-kv-plugin build` does, and applied as a node does. It needs a compiler for wasm32.

use std::{fs, hint::black_box, path::Path};

use bytes::Bytes;
use raft_kv_benches::{Fixture, PutLog, Row, SLOTS, apply, compare, seconds};
use raft_kv_engine::Query;
use raft_kv_plugin_tool::{
    project::{Template, own_sdk},
    toolchain,
};
use raft_kv_storage::slot_of;
use raft_lite::Command;

const KEYS: u64 = 10_000;
const ROUNDS: usize = 51;
const CALLS: usize = 1280;

struct Counter {
    fixture: Fixture,
    log: PutLog,
    add: &'static str,
}

impl Counter {
    fn new(template: Template, add: &'static str) -> Self {
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{template:?}"));
        // What was compiled stays for the next run.
        let fresh =
            tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a folder can be made");
        let project = fresh.path().join("counter");
        template.make("counter", &project, Some(&own_sdk())).expect("a project can be made");
        fs::create_dir_all(&folder).expect("a folder can be made");
        std::os::unix::fs::symlink(folder, project.join("target")).expect("a link can be made");
        let module = toolchain::build(&project).unwrap_or_else(|error| panic!("{error}"));
        let fixture = Fixture::with_module(&fs::read(module).expect("it was just built"));
        Counter { fixture, log: PutLog::new(KEYS, 0), add }
    }

    fn commands(&mut self, batch: usize) -> f64 {
        let mut entry = || {
            let command = |_| {
                let key = Bytes::from(self.log.next_key());
                let slot = slot_of(&key, SLOTS).0;
                Command { slot, key: Some(key), payload: self.add.into(), ..Command::default() }
            };
            let commands = (0..batch).map(command).collect();
            self.log.entry_of(commands)
        };
        let entries: Vec<_> = (0..CALLS / batch).map(|_| entry()).collect();
        seconds(|| entries.iter().for_each(|entry| apply(&*self.fixture.machine, entry)))
    }

    fn queries(&mut self) -> f64 {
        let query = |_| {
            let key = Bytes::from(self.log.next_key());
            Query {
                slot: slot_of(&key, SLOTS),
                request: "total".into(),
                key: Some(key),
                caller: None,
            }
        };
        let queries: Vec<_> = (0..CALLS).map(query).collect();
        seconds(|| queries.into_iter().for_each(|query| _ = black_box(self.fixture.answer(query))))
    }
}

// The node's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() {
    if !std::env::args().any(|argument| argument == "--bench") {
        return;
    }
    let mut object = Counter::new(Template::Objects, r#"add {"amount":2}"#);
    let mut bytes = Counter::new(Template::Bytes, "add 2");
    let size = (ROUNDS, CALLS);
    let rows = [
        compare("command, batches of 64", size, || object.commands(64), || bytes.commands(64)),
        compare("command, one a batch", size, || object.commands(1), || bytes.commands(1)),
        compare("query", size, || object.queries(), || bytes.queries()),
    ];
    println!("| a counter | object | byte-level trait | ratio |\n|---|---|---|---|");
    for Row { what, plugin, native, ratio } in rows {
        println!("| {what} | {:.2} µs | {:.2} µs | {ratio:.2} |", plugin / 1e3, native / 1e3);
    }
}
