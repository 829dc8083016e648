//! A method call in native code, in a Rust plugin and in a TypeScript plugin, and beside the same logic on the
//! byte-level trait. Modules are built as `raft-kv-plugin build` does, and applied as a node does. It needs a
//! compiler for wasm32, and Node.js.

use std::{fs, hint::black_box, path::Path};

use bytes::Bytes;
use raft_kv_benches::{Fixture, PutLog, Row, SLOTS, apply, compare, seconds, stand_in};
use raft_kv_engine::Query;
use raft_kv_plugin_tool::{
    project::{Template, own_sdk},
    toolchain,
};
use raft_kv_sandbox::{PluginEngine, PluginModule, StandIn};
use raft_kv_sdk::object::Objects;
use raft_kv_storage::slot_of;
use raft_lite::Command;

#[path = "../../host/plugin-tool/src/template/objects/lib.rs.txt"]
mod counter;
#[path = "../../plugins/seats/src/lib.rs"]
mod seats;

const KEYS: u64 = 10_000;
/// Rounds, and the calls of each run.
const SIZE: (usize, usize) = (51, 256);

/// An object whose query fills a vector.
const FILLER: &str = "use raft_kv_sdk::prelude::*;
#[object]
pub struct Filler { unused: u8 }
#[methods]
impl Filler {
    pub fn fill(&self, kib: u32) -> usize { std::hint::black_box(Vec::from_iter(0..kib * 256)).len() }
}";

/// A plugin's command, in which `#` stands for a new number, and its query.
type Calls = (&'static str, &'static str);

struct Subject {
    fixture: Fixture,
    log: PutLog,
    calls: Calls,
    sent: u64,
}

impl Subject {
    fn new(fixture: Fixture, calls: Calls) -> Self {
        Subject { fixture, log: PutLog::new(KEYS, 0), calls, sent: 0 }
    }

    fn commands(&mut self, batch: usize) -> f64 {
        let mut entry = || {
            let command = |_| {
                let key = Bytes::from(self.log.next_key());
                let slot = slot_of(&key, SLOTS).0;
                self.sent += 1;
                let payload = self.calls.0.replace('#', &self.sent.to_string()).into();
                Command { slot, key: Some(key), payload, ..Command::default() }
            };
            let commands = (0..batch).map(command).collect();
            self.log.entry_of(commands)
        };
        let entries: Vec<_> = (0..SIZE.1 / batch).map(|_| entry()).collect();
        seconds(|| entries.iter().for_each(|entry| apply(&*self.fixture.machine, entry)))
    }

    fn queries(&mut self) -> f64 {
        let query = |_| {
            let key = Bytes::from(self.log.next_key());
            let (slot, request) = (slot_of(&key, SLOTS), self.calls.1.into());
            Query { slot, request, key: Some(key), caller: None }
        };
        let queries: Vec<_> = (0..SIZE.1).map(query).collect();
        seconds(|| queries.into_iter().for_each(|query| _ = black_box(self.fixture.answer(query))))
    }

    fn against(&mut self, other: &mut Self) -> [Row; 3] {
        [
            compare("command, batches of 64", SIZE, || self.commands(64), || other.commands(64)),
            compare("command, one a batch", SIZE, || self.commands(1), || other.commands(1)),
            compare("query", SIZE, || self.queries(), || other.queries()),
        ]
    }
}

fn built(project: &Path) -> Vec<u8> {
    let module = toolchain::build(project).unwrap_or_else(|error| panic!("{error}"));
    fs::read(module).expect("it was just built")
}

fn counter_of(template: Template) -> Vec<u8> {
    module_of(template, None)
}

/// The module of a new project, with another `src/lib.rs` if one is given.
fn module_of(template: Template, source: Option<&str>) -> Vec<u8> {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{template:?}"));
    let fresh = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a folder can be made");
    let project = fresh.path().join("counter");
    template.make("counter", &project, Some(&own_sdk())).expect("a project can be made");
    if let Some(source) = source {
        fs::write(project.join("src/lib.rs"), source).expect("a source can be written");
    }
    if !project.join("target").exists() {
        // Keeps the build artifacts for the next run.
        fs::create_dir_all(&folder).expect("a folder can be made");
        std::os::unix::fs::symlink(folder, project.join("target")).expect("a link can be made");
    }
    built(&project)
}

/// Prints the rows of one plugin.
fn languages(name: &str, native: StandIn, [rust, script]: [&[u8]; 2], calls: Calls) {
    let subject = |module| Subject::new(Fixture::with_module(module), calls);
    let mut native = Subject::new(Fixture::with_stand_in(rust, native), calls);
    let (first, second) =
        (subject(rust).against(&mut native), subject(script).against(&mut subject(rust)));
    for (rust, script) in first.into_iter().zip(second) {
        let [native, in_rust, in_script] =
            [rust.native, rust.plugin, script.plugin].map(|ns| ns / 1e3);
        let (what, ratio) = (rust.what, script.ratio);
        println!(
            "| {name}: {what} | {native:.1} µs | {in_rust:.1} µs | {in_script:.1} µs | {ratio:.1} |"
        );
    }
    let [in_rust, in_script] = [rust, script].map(|module| module.len() as f64 / 1e3);
    let ratio = in_script / in_rust;
    println!("| {name}: module | | {in_rust:.0} kB | {in_script:.0} kB | {ratio:.1} |");
    // A node's share of an upload. The transfer and meta's entry take milliseconds.
    let engine = PluginEngine::for_compiling().expect("the engine can be set up");
    let upload =
        |module| PluginModule::compile(&engine, module).and_then(|module| module.artifact());
    let [in_rust, in_script] =
        [rust, script].map(|module| seconds(|| _ = upload(module).expect("it is valid")));
    let ratio = in_script / in_rust;
    println!(
        "| {name}: upload (check and compile) | | {in_rust:.2} s | {in_script:.2} s | {ratio:.1} |"
    );
}

/// Prints the time of calls that allocate, beside one that does not. A call that grows the memory is much slower.
fn allocations() {
    let module = module_of(Template::Objects, Some(FILLER));
    let subject = |query| Subject::new(Fixture::with_module(&module), ("", query));
    let mut empty = subject(r#"fill {"kib":0}"#);
    println!("\n| a Rust call that allocates | time | without the allocation |\n|---|---|---|");
    for (size, query) in [
        ("48 KiB", r#"fill {"kib":48}"#),
        ("64 KiB", r#"fill {"kib":64}"#),
        ("512 KiB", r#"fill {"kib":512}"#),
    ] {
        let mut filler = subject(query);
        let row = compare(size, SIZE, || filler.queries(), || empty.queries());
        println!("| {size} | {:.1} µs | {:.1} µs |", row.plugin / 1e3, row.native / 1e3);
    }
}

// The node's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() {
    if !std::env::args().any(|argument| argument == "--bench") {
        return;
    }
    let [object, bytes, script] =
        [Template::Objects, Template::Bytes, Template::TypeScript].map(counter_of);
    let [shows, scripted_shows] = ["plugins/seats", "plugins/seats-ts"]
        .map(|folder| built(&own_sdk().with_file_name(folder)));

    let add = (r#"add {"amount":2}"#, "total");
    let mut on_bytes = Subject::new(Fixture::with_module(&bytes), ("add 2", "total"));
    println!("| a counter | object | byte-level trait | ratio |\n|---|---|---|---|");
    for row in Subject::new(Fixture::with_module(&object), add).against(&mut on_bytes) {
        let Row { what, plugin, native, ratio } = row;
        println!("| {what} | {:.2} µs | {:.2} µs | {ratio:.2} |", plugin / 1e3, native / 1e3);
    }

    allocations();

    println!("\n| | native | Rust | TypeScript | TypeScript / Rust |\n|---|---|---|---|---|");
    languages("counter", stand_in::of::<Objects<counter::Counter>>(), [&object, &script], add);
    let hold = (r##"hold {"seat":"#","who":"ada"}"##, r#"guest {"seat":"1"}"#);
    languages("seats", stand_in::of::<Objects<seats::Show>>(), [&shows, &scripted_shows], hold);
}
