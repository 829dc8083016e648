//! Examples that need other tools: the README's plugin, the tutorials, and the HTTP page's Python and TypeScript.

use std::{fs, process::Command, time::Duration};

use raft_kv_tests::{
    Node, ReservedPort,
    docs::{Page, Step, run},
    workspace,
};

use crate::stdout_of;

/// Debian's compiler builds the standard library first, and other tests' builds share its folder.
const WITHIN: Duration = Duration::from_secs(900);

#[test]
#[ignore = "needs other tools: make test-tools"]
fn the_plugin_of_the_readme_is_measured_called_with_grpcurl_and_swapped() {
    let mut steps = ["README.md", "docs/objects.md"].map(|path| Page::read(path).steps());
    // The README's project takes the place of the second one, so the SDK is compiled once.
    assert_eq!(steps[1][0].command, "raft-kv-plugin new counter && cd counter");
    steps[1][0].command = r#"sed -i 's/^name = "visits"/name = "counter"/' Cargo.toml"#.to_owned();
    let steps: Vec<Step> = steps.into_iter().flatten().collect();
    let node = Node::start();
    run(&steps, node.address(), WITHIN);
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn the_tutorial_deploys_upgrades_and_rolls_back_seat_booking() {
    let pages = ["docs/write-a-plugin.md", "docs/live-plugins.md"].map(Page::read);
    let steps: Vec<Step> = pages.iter().flat_map(Page::steps).collect();
    let node = Node::start();
    run(&steps, node.address(), WITHIN);
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn the_page_on_shadow_trials_stops_a_bug_in_typescript() {
    let node = Node::start();
    run(&Page::read("docs/shadow.md").steps(), node.address(), WITHIN);
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn the_page_on_debugging_replays_and_mends_a_fault_in_typescript() {
    let node = Node::start();
    run(&Page::read("docs/debugging.md").steps(), node.address(), WITHIN);
}

/// Runs a command that keeps its terminal in the background, and waits until `ready` succeeds or the
/// command ends. Its output is in the file `$log`.
fn in_another_terminal(steps: &mut [Step], command: &str, options: &str, ready: &str) {
    let step = steps.iter_mut().find(|step| step.command == command).expect(command);
    step.command = format!(
        "log=../terminal.log; : >$log; {command} {options} >>$log 2>&1 &
         until {ready} || ! kill -0 $!; do sleep 0.1; done; cat $log; kill -0 $!"
    );
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn the_tutorial_for_newcomers_starts_a_node_and_upgrades_an_object() {
    let pages = ["node", "keys", "object"].map(|name| Page::read(format!("docs/start/{name}.md")));
    let mut steps: Vec<Step> = pages.iter().flat_map(Page::steps).collect();
    in_another_terminal(&mut steps, "raft-kv", "--port 5001", "curl -sf 127.0.0.1:5001/readyz");
    let port = ReservedPort::take();
    run(&steps, port.address(), WITHIN);
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn the_tutorial_for_newcomers_serves_the_chat_to_an_end_user() {
    // `run` replaces the ports from 5001 on with free ones.
    let path = "docs/start/application.md";
    let text = fs::read_to_string(workspace().join(path)).unwrap().replace(":8000", ":5002");
    let mut steps = Page::parse(path, &text).steps();
    let built = "grep -qE 'serving the page|not built|not swapped' $log";
    in_another_terminal(&mut steps, "raft-kv-plugin dev", "--port 5001 --page-port 5002", built);
    let port = ReservedPort::take();
    run(&steps, port.address(), WITHIN);
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn the_page_on_workflows_charges_for_an_order_and_ships_it() {
    // `run` replaces the ports from 5001 on with free ones.
    let path = "docs/workflows.md";
    let text = fs::read_to_string(workspace().join(path)).unwrap().replace("9000", "5002");
    let mut steps = Page::parse(path, &text).steps();
    let dev = "raft-kv-plugin dev --endpoint payments=http://127.0.0.1:5002";
    let built = "grep -qE 'serving keyspace|not built|not swapped' $log";
    in_another_terminal(&mut steps, dev, "--port 5001", built);
    let port = ReservedPort::take();
    run(&steps, port.address(), WITHIN);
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
