//! The rules of the code base that no compiler keeps: who may import whom, and
//! what goes into which program.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use raft_kv_tests::{binary, files::files_below, workspace};
use toml::{Table, Value};

/// The crates, their folders, and which of ours they may depend on, directly or not; tests and
/// benchmarks may depend on all.
const CRATES: &[(&str, &str, &[&str])] = &[
    ("raft-kv-sdk", "sdk", &[]),
    ("raft-kv-formats", "proto/formats", &[]),
    ("raft-kv-proto", "proto", &["raft-kv-formats"]),
    ("raft-lite", "raft-lite", &[]),
    ("raft-kv-topology", "host/topology", &["raft-kv-formats", "raft-lite"]),
    (
        "raft-kv-controller",
        "host/controller",
        &["raft-kv-formats", "raft-kv-topology", "raft-lite"],
    ),
    ("raft-lite-sim", "raft-lite/sim", &["raft-kv-formats", "raft-kv-topology", "raft-lite"]),
    ("raft-kv-client", "client", &["raft-kv-formats", "raft-kv-proto"]),
    ("raft-kv-cli", "client/cli", &["raft-kv-client", "raft-kv-formats", "raft-kv-proto"]),
    ("raft-kv-load", "client/load", &["raft-kv-client", "raft-kv-formats", "raft-kv-proto"]),
    ("raft-kv-common", "host/common", &[]),
    ("raft-kv-sandbox", "host/sandbox", &["raft-kv-common"]),
    (
        "raft-kv-storage",
        "host/storage",
        &["raft-kv-common", "raft-kv-formats", "raft-kv-topology", "raft-lite"],
    ),
    (
        "raft-kv-engine",
        "host/engine",
        &[
            "raft-kv-common",
            "raft-kv-formats",
            "raft-kv-sandbox",
            "raft-kv-storage",
            "raft-kv-topology",
            "raft-lite",
        ],
    ),
    (
        "raft-kv-peer",
        "host/peer",
        &["raft-kv-common", "raft-kv-formats", "raft-kv-proto", "raft-kv-topology", "raft-lite"],
    ),
    (
        "raft-kv-plugin-tool",
        "host/plugin-tool",
        &[
            "raft-kv-client",
            "raft-kv-common",
            "raft-kv-engine",
            "raft-kv-formats",
            "raft-kv-proto",
            "raft-kv-sandbox",
            "raft-kv-storage",
            "raft-kv-topology",
            "raft-lite",
        ],
    ),
    ("raft-kv-plugin-kv", "plugins/kv", &["raft-kv-sdk"]),
    ("raft-kv-plugin-counter", "plugins/counter", &["raft-kv-sdk"]),
    ("raft-kv-plugin-ledger", "plugins/ledger", &["raft-kv-sdk"]),
    ("raft-kv-plugin-lock", "plugins/lock", &["raft-kv-sdk"]),
    ("raft-kv-plugin-queue", "plugins/queue", &["raft-kv-sdk"]),
];

/// The modules of `host/src`, and which others each may import from.
const ROOMS: [(&str, &[&str]); 4] = [
    ("api", &["bounds", "service", "network", "supervisor"]),
    (
        "service",
        &["bounds", "machine", "storage", "wasm", "metrics", "network", "failpoint", "supervisor"],
    ),
    ("logging", &[]),
    ("metrics", &[]),
];

/// The modules of `host/src/service`, and which others each may import from. All may use `caller`
/// and `error`.
const SERVICE_PARTS: [(&str, &[&str]); 10] = [
    ("caller", &[]),
    ("error", &[]),
    ("meta_watch", &[]),
    ("routing", &["meta_watch"]),
    ("admission", &["routing"]),
    ("router", &["meta_watch", "routing", "admission"]),
    ("kv", &["routing", "admission", "router"]),
    ("plugins", &["meta_watch", "admission", "router"]),
    ("agent", &["meta_watch", "routing", "admission", "router"]),
    ("admin", &["meta_watch", "routing", "admission", "router", "plugins", "agent"]),
];

/// The names that `host/src/lib.rs` gives to the crates below it, or to their modules.
const ALIASES: [&str; 8] =
    ["author", "bounds", "failpoint", "machine", "network", "storage", "supervisor", "wasm"];

/// The crates that have such a name. Using a crate's own name counts as using its alias.
const ALIASED: [(&str, &str); 5] = [
    ("raft_kv_engine", "machine"),
    ("raft_kv_peer", "network"),
    ("raft_kv_plugin_tool", "author"),
    ("raft_kv_sandbox", "wasm"),
    ("raft_kv_storage", "storage"),
];

fn manifest(folder: &str) -> Table {
    let file = workspace().join(folder).join("Cargo.toml");
    fs::read_to_string(file).unwrap().parse().unwrap()
}

/// The names of a crate's dependencies, for tests left out.
fn dependencies(manifest: &Table) -> BTreeSet<String> {
    let names = |table: &Table| {
        let tables = ["dependencies", "build-dependencies"].into_iter();
        let tables = tables.filter_map(|name| table.get(name)?.as_table());
        tables.flat_map(|table| table.keys().cloned()).collect::<Vec<_>>()
    };
    let mut found: BTreeSet<String> = names(manifest).into_iter().collect();
    if let Some(targets) = manifest.get("target").and_then(Value::as_table) {
        found.extend(targets.values().filter_map(Value::as_table).flat_map(names));
    }
    found
}

/// The names of our own crates.
fn ours() -> BTreeSet<String> {
    let root = manifest(".");
    let members = root["workspace"]["members"].as_array().unwrap();
    let name = |member: &Value| {
        let manifest = manifest(member.as_str().unwrap());
        manifest["package"]["name"].as_str().unwrap().to_owned()
    };
    members.iter().map(name).collect()
}

#[test]
fn crates_depend_only_on_those_they_may() {
    let ours = ours();
    for &(name, folder, allowed) in CRATES {
        let manifest = manifest(folder);
        assert_eq!(manifest["package"]["name"].as_str(), Some(name));
        let tree = cargo_tree(&["-p", name, "-e", "no-dev", "--prefix", "none"]);
        let names = tree.lines().skip(1).filter_map(|line| line.split(' ').next());
        let dependencies: BTreeSet<String> = names.map(str::to_owned).collect();
        let wrong: Vec<&String> = dependencies
            .intersection(&ours)
            .filter(|dependency| !allowed.contains(&dependency.as_str()))
            .collect();
        assert!(wrong.is_empty(), "{name} may not depend on {wrong:?}");
    }
    for name in ["tonic", "tokio", "rocksdb", "wasmtime"] {
        assert!(!dependencies(&manifest("raft-lite")).contains(name), "raft-lite and {name}");
    }
}

#[test]
fn rocksdb_and_wasmtime_each_belong_to_one_crate() {
    let (ours, packages) = (ours(), locked());
    for (library, owner) in [
        ("rocksdb", "raft-kv-storage"),
        ("wasmtime", "raft-kv-sandbox"),
        ("wasmparser", "raft-kv-sandbox"),
        ("wasm-encoder", "raft-kv-sandbox"),
    ] {
        let users = ours.iter().filter(|name| packages[name.as_str()].1.contains(library));
        assert_eq!(users.collect::<Vec<_>>(), [owner], "{library}");
    }
}

/// Names that a piece of code takes from the root of its crate: what follows
/// `crate::`, also within braces, and as many `super::` as lead there.
fn taken_from_root(code: &str, depth: usize) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for root in ["crate::".to_owned(), "super::".repeat(depth)] {
        for (place, _) in code.match_indices(&root) {
            let before = code[..place].chars().next_back();
            let begins = !before.is_some_and(|c| c == ':' || c == '_' || c.is_alphanumeric());
            // `$crate` in a macro and longer chains of `super` are no roots of ours.
            if begins && before != Some('$') {
                found.extend(first_names(&code[place + root.len()..]));
            }
        }
    }
    // One step further up than the root is where a test module's chain begins.
    found.remove("super");
    found
}

/// The first name of a path, or of each path in braces.
fn first_names(path: &str) -> Vec<String> {
    let name = |text: &str| {
        let text = text.trim_start();
        let end = text.find(|c: char| c != '_' && !c.is_alphanumeric()).unwrap_or(text.len());
        text[..end].to_owned()
    };
    let Some(braces) = path.strip_prefix('{') else {
        return vec![name(path)];
    };
    let mut names = vec![name(braces)];
    let mut depth = 0;
    for (place, character) in braces.char_indices() {
        match character {
            '{' => depth += 1,
            '}' if depth == 0 => break,
            '}' => depth -= 1,
            ',' if depth == 0 => names.push(name(&braces[place + 1..])),
            _ => {}
        }
    }
    names
}

/// A file without the lines that are comments.
fn code_of(file: &Path) -> String {
    let text = fs::read_to_string(file).unwrap();
    let lines = text.lines().filter(|line| !line.trim_start().starts_with("//"));
    lines.collect::<Vec<_>>().join("\n")
}

#[test]
fn rooms_of_the_host_import_only_from_those_they_may() {
    let source = workspace().join("host/src");
    let files = files_below(&source).into_iter();
    let files: Vec<PathBuf> =
        files.filter(|file| file.extension() == Some("rs".as_ref())).collect();
    let mut rooms: BTreeSet<String> = files.iter().map(|file| room_of(file)).collect();
    rooms.extend(ALIASES.map(str::to_owned));
    let mut wrong = Vec::new();
    for file in &files {
        let room = room_of(file);
        let Some((_, allowed)) = ROOMS.iter().find(|(name, _)| *name == room) else {
            assert!(["lib", "bin", "node"].contains(&room.as_str()), "a new room: {room}");
            continue;
        };
        let depth = file.components().count();
        let code = code_of(&source.join(file));
        let mut imports = taken_from_root(&code, depth);
        let direct = ALIASED.iter().filter(|(name, _)| code.contains(name));
        imports.extend(direct.map(|&(_, alias)| alias.to_owned()));
        for taken in imports {
            let other = taken != room && rooms.contains(&taken);
            if other && !allowed.contains(&taken.as_str()) {
                wrong.push(format!("{} imports from {taken}", file.display()));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// The modules that are in a cycle of imports, or import from one.
fn in_cycles(mut imports: BTreeMap<String, BTreeSet<String>>) -> Vec<String> {
    loop {
        let left: BTreeSet<String> = imports.keys().cloned().collect();
        imports.retain(|_, imported| !imported.is_disjoint(&left));
        if imports.len() == left.len() {
            return left.into_iter().collect();
        }
    }
}

#[test]
fn a_cycle_of_imports_is_found() {
    let imports = |pairs: [(&str, &str); 3]| {
        BTreeMap::from(pairs.map(|(from, to)| (from.to_owned(), BTreeSet::from([to.to_owned()]))))
    };
    assert!(in_cycles(imports([("a", "b"), ("b", "c"), ("c", "d")])).is_empty());
    assert_eq!(in_cycles(imports([("a", "b"), ("b", "a"), ("c", "d")])), ["a", "b"]);
}

#[test]
fn modules_of_the_client_library_form_no_cycle() {
    let source = workspace().join("client/src");
    let mut files = files_below(&source);
    files.retain(|file| file.extension() == Some("rs".as_ref()));
    let modules: BTreeSet<String> = files.iter().map(|file| room_of(file)).collect();
    let mut imports: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for file in &files {
        let (module, code) = (room_of(file), code_of(&source.join(file)));
        let before_tests = code.split("#[cfg(test)]\nmod tests {").next().unwrap();
        let mut taken = taken_from_root(before_tests, file.components().count());
        // A trailing comma in braces gives an empty name.
        taken.retain(|name| !name.is_empty() && *name != module);
        // A re-export of `lib.rs` would hide the module that it comes from.
        assert!(taken.is_subset(&modules), "{} must import by module: {taken:?}", file.display());
        imports.entry(module).or_default().extend(taken);
    }
    assert!(imports["client"].contains("call"), "no imports are found");
    let cycles = in_cycles(imports);
    assert!(cycles.is_empty(), "in a cycle, or importing from one: {cycles:?}");
}

/// The part of the service that a name in its root stands for: the part itself, or one of its exports.
fn part_named(name: &str, root: &str) -> Option<&'static str> {
    let exports = |part: &str| {
        let statement = format!("pub use {part}::");
        let path = root.split_once(&statement).map(|(_, path)| path);
        path.is_some_and(|path| first_names(path).iter().any(|export| export == name))
    };
    let mut parts = SERVICE_PARTS.iter().map(|(part, _)| *part);
    parts.find(|part| !name.is_empty() && (*part == name || exports(part)))
}

#[test]
fn parts_of_the_service_depend_on_each_other_in_one_direction() {
    let source = workspace().join("host/src/service");
    let root = code_of(&source.with_extension("rs"));
    assert_eq!(part_named("AdminFront", &root), Some("admin"));
    let mut wrong = Vec::new();
    for file in files_below(&source) {
        let own = room_of(&file);
        let known = SERVICE_PARTS.iter().find(|(part, _)| *part == own);
        let (_, allowed) = known.unwrap_or_else(|| panic!("a new part: {own}"));
        let code = code_of(&source.join(&file));
        let mut taken = taken_from_root(&code, file.components().count());
        taken.extend(code.split("service::").skip(1).flat_map(first_names));
        for part in taken.iter().filter_map(|name| part_named(name, &root)) {
            if ![own.as_str(), "caller", "error"].contains(&part) && !allowed.contains(&part) {
                wrong.push(format!("{} imports from {part}", file.display()));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn the_rules_of_shards_have_no_clock_and_no_input_or_output() {
    let source = workspace().join("host/topology/src");
    for file in files_below(&source) {
        let code = code_of(&source.join(&file));
        for word in
            ["Instant", "SystemTime", "fs::", "net::", "thread", "async ", "Mutex", "rand::"]
        {
            assert!(!code.contains(word), "{}: {word}", file.display());
        }
    }
}

#[test]
fn the_controller_reads_no_clock_and_has_no_input_or_output_of_its_own() {
    let source = workspace().join("host/controller/src");
    // Tests need one instant to count from.
    let is_test = |file: &PathBuf| file.starts_with("tests") || file.ends_with("tests.rs");
    for file in files_below(&source).into_iter().filter(|file| !is_test(file)) {
        let code = code_of(&source.join(&file));
        let code = code.split("#[cfg(test)]\nmod tests {").next().unwrap();
        for word in [
            "Instant::now",
            "elapsed",
            "SystemTime",
            "fs::",
            "net::",
            "thread",
            "rand::",
            "HashMap",
            "HashSet",
            "async ",
            ".await",
            "Future",
        ] {
            assert!(!code.contains(word), "{}: {word}", file.display());
        }
    }
}

/// The top module that a file belongs to.
fn room_of(file: &Path) -> String {
    let first = file.components().next().unwrap().as_os_str();
    Path::new(first).file_stem().unwrap().to_str().unwrap().to_owned()
}

#[test]
fn imports_are_found_in_every_form() {
    let code = "use crate::{a::{b, c}, d, e::f};\nuse super::super::g;\ncrate::h::i();\n\
                use super::j;\nuse $crate::k;\nuse super::super::super::l;\nmy_crate::m;";
    let found = taken_from_root(code, 2);
    assert_eq!(found, ["a", "d", "e", "g", "h"].map(str::to_owned).into());
}

#[test]
fn only_the_programs_and_the_tests_use_anyhow() {
    for (name, folder, _) in CRATES {
        assert!(!dependencies(&manifest(folder)).contains("anyhow"), "{name} and anyhow");
    }
}

/// Each package of the lock file: its versions, and the names it depends on.
fn locked() -> BTreeMap<String, (Vec<String>, BTreeSet<String>)> {
    let lock: Table = fs::read_to_string(workspace().join("Cargo.lock")).unwrap().parse().unwrap();
    let mut packages: BTreeMap<String, (Vec<String>, BTreeSet<String>)> = BTreeMap::new();
    for package in lock["package"].as_array().unwrap() {
        let name = package["name"].as_str().unwrap().to_owned();
        let (versions, needs) = packages.entry(name).or_default();
        versions.push(package["version"].as_str().unwrap().to_owned());
        if let Some(dependencies) = package.get("dependencies").and_then(Value::as_array) {
            let names = dependencies.iter().map(|d| d.as_str().unwrap());
            // A version follows the name where there is more than one.
            needs.extend(names.map(|d| d.split(' ').next().unwrap().to_owned()));
        }
    }
    packages
}

#[test]
fn the_large_dependencies_come_in_one_version() {
    let packages = locked();
    for name in [
        "wasmtime",
        "wasmtime-environ",
        "tonic",
        "prost",
        "hyper",
        "h2",
        "http",
        "axum",
        "tower",
        "tokio",
        "bytes",
        "rocksdb",
        "raft",
        "raft-engine",
        "protobuf",
    ] {
        let (versions, _) = packages.get(name).unwrap_or_else(|| panic!("no {name}"));
        assert_eq!(versions.len(), 1, "{name}: {versions:?}");
    }
}

/// All that a package depends on, directly or not; what only its own tests need
/// is among it.
fn closure(
    packages: &BTreeMap<String, (Vec<String>, BTreeSet<String>)>,
    name: &str,
) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut open = vec![name.to_owned()];
    while let Some(next) = open.pop() {
        for need in &packages[&next].1 {
            if found.insert(need.clone()) {
                open.push(need.clone());
            }
        }
    }
    found
}

#[test]
fn light_crates_link_no_heavy_ones() {
    let packages = locked();
    let host = closure(&packages, "raft-kv");
    for (name, heavy) in [
        (
            "raft-kv-client",
            ["rocksdb", "librocksdb-sys", "wasmtime", "raft-engine", "raft"].as_slice(),
        ),
        ("raft-kv-proto", &["rocksdb", "wasmtime", "raft"]),
        ("raft-kv-formats", &["rocksdb", "wasmtime", "tokio", "tonic", "raft"]),
        ("raft-kv-topology", &["rocksdb", "librocksdb-sys", "wasmtime", "tokio", "tonic"]),
        ("raft-kv-common", &["rocksdb", "wasmtime", "tonic", "raft"]),
        ("raft-kv-sandbox", &["rocksdb", "tonic", "raft"]),
        ("raft-kv-storage", &["wasmtime", "tonic"]),
        ("raft-kv-engine", &["tonic", "axum"]),
        ("raft-kv-peer", &["rocksdb", "wasmtime"]),
        ("raft-kv-controller", &["rocksdb", "librocksdb-sys", "wasmtime", "tokio", "tonic"]),
        ("raft-kv-sdk", &["rocksdb", "wasmtime", "tokio", "tonic"]),
        ("raft-lite", &["rocksdb", "librocksdb-sys", "wasmtime", "tonic", "tokio", "axum"]),
        ("raft-lite-sim", &["rocksdb", "librocksdb-sys", "wasmtime", "tonic", "tokio", "axum"]),
    ] {
        let all = closure(&packages, name);
        for heavy in heavy {
            assert!(host.contains(*heavy), "nobody has {heavy}");
            assert!(!all.contains(*heavy), "{name} depends on {heavy}");
        }
    }
}

/// What `cargo tree` prints.
fn cargo_tree(arguments: &[&str]) -> String {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut tree = std::process::Command::new(cargo);
    tree.current_dir(workspace()).args(["tree", "--locked", "--offline"]);
    let output = tree.args(arguments).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Whether crates that are built together get a feature of the simulator.
fn have_simulation(selection: &[&str]) -> bool {
    cargo_tree(&[&["-e", "features"], selection].concat()).contains("feature \"simulation\"")
}

#[test]
fn no_node_has_bugs_that_can_be_planted() {
    assert!(have_simulation(&["-p", "raft-lite-sim"]));
    assert!(!have_simulation(&["--workspace", "--exclude", "raft-lite-sim"]));
    // What `cargo run` and `cargo build` go by.
    assert!(!have_simulation(&[]));
}

#[test]
fn only_the_simulator_is_left_out_of_what_cargo_builds_by_default() {
    let workspace = manifest(".").remove("workspace").unwrap();
    let folders = |key: &str| -> BTreeSet<String> {
        let folders = workspace[key].as_array().unwrap().iter();
        folders.map(|folder| folder.as_str().unwrap().to_owned()).collect()
    };
    let (all, usual) = (folders("members"), folders("default-members"));
    assert_eq!(all.difference(&usual).collect::<Vec<_>>(), ["raft-lite/sim"]);
}

/// However the program came to be that the other tests run.
#[test]
fn the_node_under_test_has_no_bugs_that_can_be_planted() {
    let program = fs::read(binary("raft-kv")).unwrap();
    let holds = |text: &str| program.windows(text.len()).any(|part| part == text.as_bytes());
    assert!(holds("the change was cancelled"), "the rules' texts are not found");
    assert!(!holds("absorb after cancel"), "it was built with the feature `simulation`");
}

#[test]
fn the_client_library_needs_neither_protoc_nor_the_crates_of_the_programs() {
    let tree = cargo_tree(&["-p", "raft-kv-client", "-e", "no-dev", "--prefix", "none"]);
    let names: BTreeSet<&str> = tree.lines().filter_map(|line| line.split(' ').next()).collect();
    assert!(names.contains("protox"), "{tree}");
    for name in ["etcd-client", "clap", "hdrhistogram", "mimalloc", "serde_json"] {
        assert!(!names.contains(name), "the library depends on {name}");
    }
    // Of the code generators' entry points, `compile_protos` runs protoc and `compile_fds` does not.
    for script in ["proto/build.rs", "proto/formats/build.rs"] {
        let code = code_of(&workspace().join(script));
        assert!(code.contains("compile_fds") && !code.contains("compile_protos"), "{script}");
    }
}

/// `cargo run` looks among the default members for one `default-run`, or for one program of the
/// name given.
#[test]
fn cargo_run_finds_each_program_from_the_root() {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = std::process::Command::new(cargo)
        .current_dir(workspace())
        .args(["metadata", "--offline", "--no-deps", "--format-version", "1"])
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let members = metadata["workspace_default_members"].as_array().unwrap();
    let (mut defaults, mut programs) = (Vec::new(), Vec::new());
    let packages = metadata["packages"].as_array().unwrap();
    for package in packages.iter().filter(|package| members.contains(&package["id"])) {
        defaults.extend(package["default_run"].as_str());
        for target in package["targets"].as_array().unwrap() {
            if target["kind"][0] == "bin" && target["required-features"].is_null() {
                programs.push(target["name"].as_str().unwrap());
            }
        }
    }
    assert_eq!(defaults, ["raft-kv"]);
    for name in ["raft-kv", "raft-kv-client", "raft-kv-benchmark", "raft-kv-plugin"] {
        let count = programs.iter().filter(|program| **program == name).count();
        assert_eq!(count, 1, "{name} among {programs:?}");
    }
}
