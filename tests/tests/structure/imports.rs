//! Which module may import from which, within a crate.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use raft_kv_tests::{files::files_below, workspace};

use crate::support::code_of;

/// The modules of `host/src` and `host/service/src`, and which others each may import from.
const ROOMS: [(&str, &[&str]); 5] = [
    ("api", &["bounds", "service", "network", "supervisor", "logging", "systemd"]),
    (
        "service",
        &["bounds", "machine", "storage", "wasm", "metrics", "network", "failpoint", "supervisor"],
    ),
    ("logging", &[]),
    ("metrics", &[]),
    ("systemd", &[]),
];

/// The modules of `host/service/src/service`, and which others each may import from. All may use `access`,
/// `caller` and `error`.
const SERVICE_PARTS: [(&str, &[&str]); 11] = [
    ("access", &[]),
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
const ALIASES: [&str; 10] = [
    "author",
    "bounds",
    "failpoint",
    "machine",
    "metrics",
    "network",
    "service",
    "storage",
    "supervisor",
    "wasm",
];

/// The crates that have such a name. Using a crate's own name counts as using its alias.
const ALIASED: [(&str, &str); 7] = [
    ("raft_kv_engine", "machine"),
    ("raft_kv_peer", "network"),
    ("raft_kv_plugin_tool", "author"),
    ("raft_kv_sandbox", "wasm"),
    ("raft_kv_service", "service"),
    ("raft_kv_service::metrics", "metrics"),
    ("raft_kv_storage", "storage"),
];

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
fn rooms_of_the_host_import_only_from_those_they_may() {
    assert_rooms_import_only_from_those_they_may("host/src");
    assert_rooms_import_only_from_those_they_may("host/service/src");
}

fn assert_rooms_import_only_from_those_they_may(folder: &str) {
    let source = workspace().join(folder);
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
    let source = workspace().join("host/service/src/service");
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
            if ![own.as_str(), "access", "caller", "error"].contains(&part)
                && !allowed.contains(&part)
            {
                wrong.push(format!("{} imports from {part}", file.display()));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
