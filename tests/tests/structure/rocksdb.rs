//! How `scripts/rocksdb.sh` chooses a library. It runs in a folder of its own, for a version that no system
//! has, with stand-ins for the tools that download and compile.

use std::{env, fs, os::unix::fs::PermissionsExt, process::Command};

use raft_kv_tests::workspace;
use tempfile::TempDir;

/// Installs a shared library whose `rocksdb_open` runs the C code in `$OPEN`; its fifth argument is the prefix.
const INSTALL: &str = r#"mkdir -p "$5/lib" && cd "$5/lib" && ln -s librocksdb.so.0.1.2 librocksdb.so
echo "void rocksdb_options_create() {} void rocksdb_options_set_create_if_missing() {}
void rocksdb_options_set_compression() {} void rocksdb_close() {}
void rocksdb_open(void *options, char *folder, char **error) { $OPEN; }" |
cc -shared -fPIC -x c -o librocksdb.so.0.1.2 -"#;
const COMPILE: &str = r#"mkdir -p compiled && touch compiled/librocksdb.a
echo '{"reason":"build-script-executed","package_id":"librocksdb-sys@1","out_dir":"'"$PWD"'/compiled"}'"#;

struct Checkout(TempDir);

impl Checkout {
    /// Of the three installers only `mamba` does anything: it runs `mamba`.
    fn new(mamba: &str) -> Self {
        let folder = TempDir::with_prefix("a checkout ").unwrap();
        let root = folder.path();
        for part in ["scripts", ".cargo", "bin"] {
            fs::create_dir(root.join(part)).unwrap();
        }
        for file in
            ["Cargo.toml", "scripts/rocksdb.sh", "scripts/rocksdb-probe.c", "scripts/helpers.sh"]
        {
            fs::copy(workspace().join(file), root.join(file)).unwrap();
        }
        fs::write(root.join("Cargo.lock"), "name = \"librocksdb-sys\"\nversion = \"1+0.1.2\"\n")
            .unwrap();
        for (tool, code) in
            [("micromamba", "false"), ("mamba", mamba), ("conda", "false"), ("cargo", COMPILE)]
        {
            let path = root.join("bin").join(tool);
            fs::write(&path, format!("#!/bin/sh\n{code}\n")).unwrap();
            fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
        }
        Checkout(folder)
    }

    /// Returns the script's messages.
    fn choose(&self, mode: &str, expected_code: i32) -> String {
        let root = self.0.path();
        let output = Command::new("bash")
            .args(["scripts/rocksdb.sh", mode])
            .current_dir(root)
            .env_clear()
            .env("HOME", root)
            .env("PATH", format!("{}/bin:{}", root.display(), env::var("PATH").unwrap()))
            .output()
            .unwrap();
        let messages = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(expected_code), "{messages}");
        messages
    }

    /// Whether cargo is told to link the compiled library. The one it is told to link has to exist.
    fn is_static(&self) -> bool {
        let record = fs::read_to_string(self.0.path().join(".cargo/rocksdb.toml")).unwrap();
        let variables = &record.parse::<toml::Table>().unwrap()["env"];
        let is_static = variables.get("ROCKSDB_STATIC").is_some();
        let folder = variables["ROCKSDB_LIB_DIR"].as_str().unwrap();
        let library = format!("{folder}/librocksdb.{}", if is_static { "a" } else { "so" });
        assert!(fs::exists(&library).unwrap(), "{library}");
        is_static
    }
}

#[test]
fn a_library_is_fetched_once_and_again_when_it_is_gone() {
    let checkout = Checkout::new(INSTALL);
    for _ in 0..2 {
        assert!(checkout.choose("auto", 0).contains("with mamba"));
        assert_eq!(checkout.choose("auto", 0), "");
        assert!(!checkout.is_static());
        fs::remove_dir_all(checkout.0.path().join(".cache")).unwrap();
    }
}

#[test]
fn without_a_working_library_it_compiles_and_says_so() {
    let without_lz4 = format!("OPEN='*error = \"no LZ4\"'\n{INSTALL}");
    for mamba in ["false", &without_lz4, &INSTALL.replace("0.1.2", "0.1.3")] {
        let checkout = Checkout::new(mamba);
        assert!(checkout.choose("prebuilt", 3).contains("no prebuilt RocksDB 0.1.2"));
        assert!(checkout.choose("auto", 0).contains("compiling RocksDB 0.1.2"));
        assert!(checkout.is_static());
    }
}

#[test]
fn a_failed_probe_leaves_the_library_that_built_programs_load() {
    let checkout = Checkout::new(INSTALL);
    checkout.choose("auto", 0);
    let tools = checkout.0.path().join("bin");
    fs::copy(tools.join("conda"), tools.join("cc")).unwrap();
    assert!(checkout.choose("prebuilt", 3).contains("to fetch it again, delete"));
    assert!(!checkout.is_static());
}

#[test]
fn a_choice_holds_until_another_is_made() {
    let checkout = Checkout::new(INSTALL);
    for (mode, code, is_static) in [
        ("source", 0, true),
        ("auto", 0, true),
        ("prebuilt", 0, false),
        ("archive", 0, false),
        ("sorce", 2, false),
    ] {
        checkout.choose(mode, code);
        assert_eq!(checkout.is_static(), is_static, "after {mode}");
    }
}
