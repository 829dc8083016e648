//! The README's plugin, which needs a compiler for wasm32.

use std::time::Duration;

use raft_kv_tests::{
    Cluster,
    docs::{PLUGIN_SECTION, Page, run},
};

/// Debian's compiler builds the standard library first.
const WITHIN: Duration = Duration::from_secs(480);

#[test]
#[ignore = "needs other tools: make test-tools"]
fn the_plugin_of_the_readme_is_built_activated_and_called_on_three_nodes() {
    let mut steps = Page::read("README.md").steps();
    steps.retain(|step| step.section == PLUGIN_SECTION);
    let cluster = Cluster::start();
    run(&steps, cluster.node(0).address(), WITHIN);
}
