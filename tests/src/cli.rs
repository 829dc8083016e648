//! Runs the command-line programs.

use std::{
    ffi::OsStr,
    io::Write,
    path::Path,
    process::{Command, Stdio},
    thread,
};

use serde_json::Value;

use crate::binaries::binary;

/// The exit code and output of a run.
#[derive(Clone, Debug)]
pub struct Ran {
    pub code: i32,
    pub stdout: Vec<u8>,
    pub stderr: String,
}

impl Ran {
    /// Runs a program to its end.
    ///
    /// # Panics
    /// If it cannot be run or is ended by a signal.
    pub fn of(program: &mut Command) -> Self {
        let output = program.output().expect("the program can be run");
        Ran {
            code: output.status.code().expect("no signal ended the program"),
            stdout: output.stdout,
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    /// Its stdout as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }

    /// Each line of stdout as JSON.
    ///
    /// # Panics
    /// If one is not JSON.
    pub fn json(&self) -> Vec<Value> {
        let text = self.text();
        let parse = |line| {
            serde_json::from_str(line).unwrap_or_else(|error| panic!("not JSON ({error}): {line}"))
        };
        text.lines().map(parse).collect()
    }
}

/// Runs `raft-kv-client` against an endpoint, with nothing on stdin.
///
/// # Panics
/// If it cannot be run or is ended by a signal.
pub fn run<A: AsRef<OsStr>>(endpoint: &str, arguments: impl IntoIterator<Item = A>) -> Ran {
    run_with_stdin(endpoint, arguments, b"")
}

/// Runs `raft-kv check` or `raft-kv recover` on a data folder.
///
/// # Panics
/// If it cannot be run or is ended by a signal.
pub fn offline(command: &str, data_dir: &Path, arguments: &[&str]) -> Ran {
    let mut program = Command::new(binary("raft-kv"));
    Ran::of(program.arg(command).arg("--data-dir").arg(data_dir).args(arguments))
}

/// Runs `raft-kv-client` with these bytes on stdin.
///
/// # Panics
/// If it cannot be run or is ended by a signal.
pub fn run_with_stdin<A: AsRef<OsStr>>(
    endpoint: &str,
    arguments: impl IntoIterator<Item = A>,
    stdin: &[u8],
) -> Ran {
    let mut child = Command::new(binary("raft-kv-client"))
        .env("RAFT_KV_ENDPOINTS", endpoint)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the program can be run");
    let mut input = child.stdin.take().expect("stdin is piped");
    let output = thread::scope(|scope| {
        // The program may exit without reading all input.
        scope.spawn(move || input.write_all(stdin));
        child.wait_with_output().expect("a child can be waited for")
    });
    Ran {
        code: output.status.code().expect("no signal ended the program"),
        stdout: output.stdout,
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}
