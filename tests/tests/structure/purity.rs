//! Crates that have no clock and no input or output of their own.

use std::path::PathBuf;

use raft_kv_tests::{files::files_below, workspace};

use crate::support::code_of;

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
