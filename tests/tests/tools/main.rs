//! Tests that need other tools than cargo. `make test-tools` installs the tools, puts them on the
//! PATH and runs these tests; a missing tool is a failure.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod certificates;
mod etcd;
mod go;
mod grpc_clients;
mod guarantees;
mod load;
mod machines;
mod objects;
mod openapi;
mod packages;
mod prometheus;
mod providers;
mod proxies;
mod readme;
mod s3;
mod seats;
mod shop_chaos;
mod templates;
mod terminal;
mod typescript;
mod unity;
mod volumes;

use std::process::Command;

/// The stdout of a command that has to succeed.
fn stdout_of(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let stdout = String::from_utf8(output.stdout).unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {}\n{stdout}{stderr}", output.status);
    stdout
}
