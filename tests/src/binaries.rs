//! The programs under test.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
    sync::OnceLock,
};

use crate::workspace;

/// Prefixes of the environment variables that describe the running test's package.
const PACKAGE_VARIABLES: [&str; 3] = ["CARGO_MANIFEST_", "CARGO_PKG_", "OUT_DIR"];

/// The program of this name, built with the profile of the running test.
///
/// # Panics
/// If it cannot be built.
pub fn binary(name: &str) -> PathBuf {
    static FOLDER: OnceLock<PathBuf> = OnceLock::new();
    let folder = FOLDER.get_or_init(|| match env::var_os("RAFTKV_TEST_BINARIES") {
        Some(folder) => folder.into(),
        None => build(),
    });
    let path = folder.join(name);
    assert!(path.is_file(), "there is no program {}", path.display());
    path
}

/// `raft-kv-plugin build`, with one folder for the compiled dependencies of all projects. These may
/// include the standard library.
pub fn plugin_builder() -> Command {
    let mut command = Command::new(binary("raft-kv-plugin"));
    command.arg("build").env("CARGO_TARGET_DIR", profile_and_target().1);
    command
}

/// The folder of the running test's profile, and the target folder around it.
pub(crate) fn profile_and_target() -> (PathBuf, PathBuf) {
    let test = env::current_exe().expect("the system knows the running program");
    // The test is in TARGET/PROFILE/build/PACKAGE/HASH/out.
    let [folder, target, ..] = test.ancestors().skip(5).collect::<Vec<&Path>>()[..] else {
        panic!("{} is not in a target folder", test.display());
    };
    (folder.to_owned(), target.to_owned())
}

/// Builds all programs and gives their folder.
///
/// The selection is the whole workspace's, so that cargo resolves features as it
/// does for a build of everything, and compiles no dependency a second time.
fn build() -> PathBuf {
    let (folder, target) = profile_and_target();
    let profile = match folder.file_name().and_then(|name| name.to_str()) {
        Some("debug") => "dev",
        Some(profile) => profile,
        None => panic!("{} is not the folder of a profile", folder.display()),
    };
    let cargo = env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    // Cargo sets these for a test. Build scripts watch them (ring's does), so with them each
    // build would discard the one before it.
    for (name, _) in env::vars_os() {
        if PACKAGE_VARIABLES.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    let status = command
        .current_dir(workspace())
        .args(["build", "--quiet", "--workspace", "--exclude", "raft-lite-sim"])
        .args(["--profile", profile])
        .args(["--bin", "raft-kv", "--bin", "raft-kv-client", "--bin", "raft-kv-plugin"])
        .args(["--bin", "raft-kv-benchmark"])
        .arg("--target-dir")
        .arg(target)
        .status()
        .expect("cargo can be run");
    assert!(status.success(), "the programs under test do not build");
    folder
}
