//! Compiles a Rust project into a program for this machine, for [`crate::bench::native`].
//!
//! Natively the SDK's macros export nothing, and the plugin's type may be private. So a wrapper of rustc
//! swaps the SDK's sources for a copy whose macro also exports a `main`. Cargo builds the project as it
//! is, with its lock file, features and workspace.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use serde_json::Value;

use super::{
    BuildError, CheckedCopy, Crate, DEBIAN_RUSTC, ENTROPY, PROFILE, Toolchain, gather,
    has_package_settings, lock, project_in, read_crate, source_hash, unreadable, work_folder,
};
use crate::{bench::native::PROGRAM, slips};

/// A line of the macro behind `plugin!`, in every SDK from 0.2.0 on.
const ANCHOR: &str = "const _: () = is_a_state_machine::<$machine>();";
const MAIN: &str = r#"
    #[unsafe(export_name = "main")]
    extern "C" fn raftkv_main() -> ::core::ffi::c_int {
        $crate::native_program::main::<$machine>(|| RAFTKV_LAYOUT)
    }"#;
const MODULE: &str = "\n#[allow(warnings)]\npub mod native_program;\n";

const WRAPPER: &str = r#"#!/bin/sh
case "$*" in *" --crate-name raft_kv_sdk "*" --target "*)
    for argument; do
        shift
        case $argument in *src/lib.rs) argument=${0%/*}/sdk/lib.rs ;; esac
        set -- "$@" "$argument"
    done
esac
exec "$@"
"#;

/// Builds the project in `folder` into the file `program`, with the compiler and the settings of its module.
///
/// # Errors
/// If there is no compiler, or the project does not compile for this machine.
pub fn build(folder: &Path, program: &Path) -> Result<(), BuildError> {
    let folder = project_in(folder)?;
    let Crate { library, root, .. } = read_crate(&folder.join("Cargo.toml"))?;
    let toolchain = Toolchain::find().ok_or(BuildError::NoToolchain)?;
    let rustc = if toolchain.is_debian { DEBIAN_RUSTC } else { "rustc" };
    let cargo = || {
        let mut command = Command::new(&toolchain.cargo);
        command.current_dir(&folder).env("RUSTC", rustc).env_remove("RUSTUP_TOOLCHAIN");
        // As in the module's build, or each of the two would compile the macros again.
        command.envs(toolchain.is_debian.then_some(("RUSTC_BOOTSTRAP", "1")));
        command
    };
    let host = output(Command::new(rustc).args(["--print", "host-tuple"]))?;
    let (host, work, _lock) = (host.trim(), work_folder(&folder), lock(&folder)?);

    let metadata =
        output(cargo().args(["metadata", "--format-version=1", "--filter-platform", host]))?;
    let metadata: Value = serde_json::from_str(&metadata).unwrap_or_default();
    let packages = metadata["packages"].as_array().map_or(&[][..], Vec::as_slice);
    let sdk = sdk_sources(packages).ok_or_else(|| BuildError::Read {
        path: folder.join("Cargo.toml").display().to_string(),
        problem: "a native build requires the dependency raft-kv-sdk, in one version".to_owned(),
    })?;
    copy_sdk(&sdk, &work.join("native/sdk"))?;
    let wrapper = work.join("native/rustc");
    update(&wrapper, WRAPPER.as_bytes())?;
    fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755))
        .map_err(|source| BuildError::Write { path: wrapper.display().to_string(), source })?;

    // With a target, the flags do not reach macros and build scripts, which the module's build has compiled.
    let mut compile = cargo();
    compile.args(["rustc", "--lib", "--release", "--target", host]);
    if !has_package_settings(&folder) {
        compile.args(toolchain.package_settings());
    }
    // Without an rlib, it gets link-time optimisation as the module does.
    compile.args(["--crate-type", "staticlib"]);
    compile.arg("--target-dir").arg(&work).env("RUSTC_WRAPPER", wrapper);
    compile.envs(PROFILE.map(|(key, value)| (format!("CARGO_PROFILE_RELEASE_{key}"), value)));
    // A panic fails one call, as in the module.
    compile.env("CARGO_PROFILE_RELEASE_PANIC", "unwind").env("CARGO_ENCODED_RUSTFLAGS", ENTROPY);
    let _copy = CheckedCopy::attach(&mut compile, &folder, &slips::read(&root), "build")?;
    output(compile.env("RAFTKV_SOURCE_HASH", source_hash(&folder)?))?;

    let archive = work.join(host).join(format!("release/lib{library}.a"));
    output(Command::new("cc").arg(archive).args(["-lpthread", "-ldl", "-lm", "-o"]).arg(program))
        .map(drop)
}

/// The standard output of a command that succeeds. Its errors go to the user.
fn output(command: &mut Command) -> Result<String, BuildError> {
    let program = command.get_program().display().to_string();
    let ran = command
        .stderr(Stdio::inherit())
        .output()
        .map_err(|source| BuildError::Run { program, source })?;
    let text = String::from_utf8_lossy(&ran.stdout).into_owned();
    ran.status.success().then_some(text).ok_or(BuildError::Failed)
}

fn sdk_sources(packages: &[Value]) -> Option<PathBuf> {
    let mut sdks = packages.iter().filter(|one| one["name"] == "raft-kv-sdk");
    let (Some(sdk), None) = (sdks.next(), sdks.next()) else { return None };
    Some(Path::new(sdk["manifest_path"].as_str()?).with_file_name("src"))
}

fn copy_sdk(from: &Path, to: &Path) -> Result<(), BuildError> {
    let read = |file: &Path| fs::read(file).map_err(|error| unreadable(file, &error));
    let macros = fs::read_to_string(from.join("module.rs")).unwrap_or_default();
    if !macros.contains(ANCHOR) || !from.join("mail.rs").is_file() {
        return Err(BuildError::Read {
            path: from.display().to_string(),
            problem: "a native build requires the SDK of 0.2.0 or later: `raft-kv-plugin sdk DIR` writes one".to_owned(),
        });
    }
    let mut files = Vec::new();
    gather(from, &mut files)?;
    for file in files {
        let path = file.strip_prefix(from).expect("it was found there");
        let content = match path.to_str() {
            Some("module.rs") => macros.replace(ANCHOR, &format!("{ANCHOR}{MAIN}")).into(),
            Some("lib.rs") => [&read(&file)?, MODULE.as_bytes()].concat(),
            _ => read(&file)?,
        };
        update(&to.join(path), &content)?;
    }
    PROGRAM.iter().try_for_each(|(path, text)| update(&to.join(path), text.as_bytes()))
}

/// Leaves an equal file alone, so that cargo does not compile it again.
fn update(path: &Path, content: &[u8]) -> Result<(), BuildError> {
    if fs::read(path).is_ok_and(|old| old == content) {
        return Ok(());
    }
    let made = path.parent().map_or(Ok(()), fs::create_dir_all);
    made.and_then(|()| fs::write(path, content))
        .map_err(|source| BuildError::Write { path: path.display().to_string(), source })
}
