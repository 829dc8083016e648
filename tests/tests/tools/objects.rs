//! Objects on real nodes, with modules that `raft-kv-plugin` builds.

mod author;
mod serving;
#[path = "../../../proto/interface/tests/stubs/seats.rs"]
mod stub;

use std::{path::Path, process::Command};

use raft_kv_tests::{binary, cli};

use crate::stdout_of;

/// `raft-kv-plugin` with these words, in a folder.
fn tool(folder: &Path, words: &str) -> Command {
    let mut command = Command::new(binary("raft-kv-plugin"));
    command.current_dir(folder).args(words.split(' '));
    command
}

/// The output of `raft-kv-client` with these words, which has to succeed.
fn client(endpoint: &str, words: &str) -> String {
    let ran = cli::run(endpoint, words.split(' '));
    assert_eq!(ran.code, 0, "{words}: {}", ran.stderr);
    ran.text()
}

/// Deploys the example `seats` to the keyspace `seats`.
fn deploy_seats(endpoint: &str) {
    let folder = raft_kv_tests::workspace().join("plugins/seats");
    stdout_of(&mut tool(&folder, &format!("deploy --endpoints {endpoint}")));
}
