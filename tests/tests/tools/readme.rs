//! Examples that need other tools: the README's plugin, the tutorial, and the HTTP page's Python and TypeScript.

use std::{fs, process::Command, time::Duration};

use raft_kv_tests::{
    Node,
    docs::{Page, run},
};

use crate::stdout_of;

/// Debian's compiler builds the standard library first, and other tests' builds share its folder.
const WITHIN: Duration = Duration::from_secs(900);

#[test]
#[ignore = "needs other tools: make test-tools"]
fn the_plugin_of_the_readme_runs_beside_the_key_of_the_quick_start() {
    let node = Node::start();
    run(&Page::read("README.md").steps(), node.address(), WITHIN);
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn the_tutorial_deploys_upgrades_and_rolls_back_seat_booking() {
    let node = Node::start();
    run(&Page::read("docs/write-a-plugin.md").steps(), node.address(), WITHIN);
}

/// The HTTP page's only block in a language, with the node's address in place of the default one.
fn example(language: &str, node: &Node) -> String {
    let mut blocks = Page::read("docs/http.md").blocks;
    blocks.retain(|block| block.language == language);
    assert_eq!(blocks.len(), 1, "docs/http.md has one block of {language}");
    blocks[0].lines.join("\n").replace("127.0.0.1:5001", &node.address().to_string())
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn the_python_of_the_http_page_reads_what_it_wrote() {
    let node = Node::start();
    let mut python = Command::new("python3");
    python.env("no_proxy", "127.0.0.1").arg("-c").arg(example("python", &node));
    assert_eq!(stdout_of(&mut python), "Ada\n");
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn the_typescript_of_the_http_page_compiles_and_reads_what_it_wrote() {
    let node = Node::start();
    let folder = tempfile::tempdir().unwrap();
    // Only a module may use `await` at its top level.
    fs::write(folder.path().join("example.mts"), example("typescript", &node)).unwrap();
    let options = "--strict --skipLibCheck --target es2022 --module node16 example.mts";
    stdout_of(Command::new("tsc").current_dir(folder.path()).args(options.split(' ')));
    assert_eq!(stdout_of(Command::new("node").arg(folder.path().join("example.mjs"))), "Ada\n");
}
