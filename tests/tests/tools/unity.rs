//! `scripts/unity/c++`, called as RocksDB's build script calls it, on a small library.

use std::{env, fs, process::Command};

use raft_kv_tests::workspace;

use crate::stdout_of;

/// One full unit, and three files of the next.
const FILES: usize = 60;

#[test]
#[ignore = "needs other tools: make test-tools"]
fn each_source_file_is_compiled_once_as_part_of_a_unit() {
    let folder = tempfile::tempdir().unwrap();
    let path =
        format!("{}:{}", workspace().join("scripts/unity").display(), env::var("PATH").unwrap());
    let run = |program: &str, arguments: &[&str]| {
        stdout_of(
            Command::new(program)
                .args(arguments)
                .current_dir(&folder)
                .env("NUM_JOBS", "1")
                .env("PATH", &path),
        )
    };
    // Returns how many functions the object of a file with one function has.
    let compile = |name: &str| {
        run("c++", &["-o", "object.o", "-c", &format!("rocksdb/{name}.cc")]);
        run("nm", &["object.o"]).matches(" T ").count()
    };
    let names: Vec<_> = (0..FILES).map(|number| format!("file{number}")).collect();
    fs::create_dir(folder.path().join("rocksdb")).unwrap();
    for name in names.iter().map(String::as_str).chain(["unlisted"]) {
        fs::write(folder.path().join(format!("rocksdb/{name}.cc")), format!("void {name}() {{}}"))
            .unwrap();
    }
    // The build script never asks for this one, so it must not be the last of a unit.
    let list = format!("{}.cc\nutil/build_version.cc\n", names.join(".cc\n"));
    fs::write(folder.path().join("rocksdb_lib_sources.txt"), list).unwrap();

    let units: Vec<_> = names.iter().map(|name| compile(name)).filter(|count| *count > 0).collect();
    assert_eq!(units, [57, 3]);
    assert_eq!(compile("unlisted"), 1);
}
