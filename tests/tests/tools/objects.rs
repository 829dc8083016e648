//! Objects on real nodes, with modules that `raft-kv-plugin` builds.

mod author;
mod messages;
mod serving;
#[path = "../../../libs/interface/tests/stubs/seats.rs"]
pub mod stub;
mod transactions;
mod types;
mod upgrades;
mod workflows;

use std::{path::Path, process::Command};

use raft_kv_tests::{binary, cli};

pub use self::author::{Running, edit, refusal};
use crate::{stdout_of, typescript};

/// `raft-kv-plugin` with these words, in a folder.
pub fn tool(folder: &Path, words: &str) -> Command {
    let mut command = Command::new(binary("raft-kv-plugin"));
    command.current_dir(folder).args(words.split(' '));
    command
}

/// Makes a project on the workspace's SDK, so that such projects compile it only once.
fn new_project(folder: &Path, name: &str) {
    let sdk = raft_kv_tests::workspace().join("sdk");
    stdout_of(tool(folder, &format!("new {name} --sdk")).arg(sdk));
}

/// The output of `raft-kv-client` with these words, which has to succeed.
pub fn client(endpoint: &str, words: &str) -> String {
    let ran = cli::run(endpoint, words.split(' '));
    assert_eq!(ran.code, 0, "{words}: {}", ran.stderr);
    ran.text()
}

/// The example `seats` exists in both.
#[derive(Clone, Copy)]
pub enum Language {
    Rust,
    TypeScript,
}

/// `raft-kv-plugin` with these words, and the example as its last argument.
fn with_seats(language: Language, words: &str) -> Command {
    let mut command = tool(&raft_kv_tests::workspace().join("plugins/seats"), words);
    if matches!(language, Language::TypeScript) {
        command.arg(typescript::seats_module());
    }
    command
}

/// Deploys the example to the keyspace `seats`.
pub fn deploy_seats(language: Language, endpoint: &str) {
    stdout_of(&mut with_seats(language, &format!("deploy --endpoints {endpoint}")));
}
