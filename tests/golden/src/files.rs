//! Compares with golden files, or rewrites them if `UPDATE_GOLDEN=1`.

use std::{collections::BTreeMap, env, fs, path::Path};

use raft_kv_formats::{PROTOCOL, STORED_FORMAT};

/// Encoded values by their names.
pub type Samples = BTreeMap<&'static str, Vec<u8>>;

fn is_updating() -> bool {
    env::var("UPDATE_GOLDEN").is_ok_and(|update| update == "1")
}

/// Runs a script, and panics if its output differs from the expected one.
pub fn check_script(runner: &mut impl goldenscript::Runner, path: &Path) {
    println!("{}", path.display());
    if is_updating() {
        let script = fs::read_to_string(path).unwrap();
        fs::write(path, goldenscript::generate(runner, &script).unwrap()).unwrap();
    } else {
        goldenscript::run(runner, path).unwrap();
    }
}

/// Compares samples of what nodes store with the file `formats/{name}`.
#[track_caller]
pub fn check_stored(name: &str, samples: &Samples) {
    check_bytes(name, STORED_FORMAT, samples);
}

/// Compares samples of what nodes send each other with the file `formats/{name}`.
#[track_caller]
pub fn check_sent(name: &str, samples: &Samples) {
    check_bytes(name, PROTOCOL, samples);
}

/// Bytes that are on file change only together with the format's number, even in an update.
#[track_caller]
fn check_bytes(name: &str, number: u32, samples: &Samples) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("formats").join(name);
    let line = |(name, bytes): (&&str, &Vec<u8>)| format!("{name} {}\n", hex::encode(bytes));
    let now = format!("format {number}\n{}", samples.iter().map(line).collect::<String>());
    let before = fs::read_to_string(&path).unwrap_or_default();
    if before.lines().next() == now.lines().next() {
        let changed = before.lines().find(|line| !now.lines().any(|now| now == *line));
        assert_eq!(changed, None, "these bytes changed: that takes a new number of the format");
    }
    if is_updating() {
        fs::write(&path, now).unwrap();
    } else {
        assert_eq!(before, now, "run it with UPDATE_GOLDEN=1, and look at what changed");
    }
}
