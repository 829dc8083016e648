//! Libraries that stand in for parts of libc in a program under test.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
};

use crate::workspace;

/// Compiles `tests/fixtures/NAME.c` into this folder, for `LD_PRELOAD`.
pub fn compile(name: &str, folder: &Path) -> PathBuf {
    let library = folder.join(format!("{name}.so"));
    let compiler = env::var_os("CC").unwrap_or_else(|| "cc".into());
    let mut command = Command::new(compiler);
    command.args(["-shared", "-fPIC", "-O1", "-o"]).arg(&library);
    command.arg(workspace().join(format!("tests/fixtures/{name}.c"))).arg("-ldl");
    let status = command.status().expect("there is a C compiler");
    assert!(status.success(), "the library does not compile");
    library
}

/// Sets a command's variables. Several values of `LD_PRELOAD` are joined.
pub(crate) fn set_environment(
    command: &mut Command,
    variables: impl Iterator<Item = (&'static str, String)>,
) {
    let mut libraries = Vec::new();
    for (name, mut value) in variables {
        if name == "LD_PRELOAD" {
            libraries.push(value);
            value = libraries.join(":");
        }
        command.env(name, value);
    }
}
