//! Plugins in C, built by the command of the manual.

use std::{fs, path::Path, process::Command};

use raft_kv_tests::{
    Cluster,
    reruns::{
        Checks, LITTLE_FUEL, Trial, assert_logged_stack, assert_tested_stack, lower_fuel, post,
    },
    workspace,
};

use crate::{objects::tool, stdout_of};

const FLAGS: &str = "--target=wasm32 -O2 -mbulk-memory -ffreestanding -nostdlib -I sdk/c \
                     -Wl,--no-entry -Wl,-z,stack-size=65536 -Wl,--stack-first";

fn compile(source: &str, module: &Path) {
    let mut clang = Command::new("clang");
    stdout_of(
        clang.current_dir(workspace()).args(FLAGS.split(' ')).arg(source).arg("-o").arg(module),
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other tools: make test-tools"]
async fn faults_in_c_name_their_functions_and_the_counter_agrees_with_itself() {
    let (folder, cluster) = (tempfile::tempdir().unwrap(), Cluster::start());
    cluster.stop_balancer();
    let (folder, node) = (folder.path(), cluster.node(0));
    let deploy =
        |module: &str| tool(folder, &format!("deploy {module} --endpoints {}", node.endpoint()));
    compile("tests/tests/tools/objects/author/faults.c", &folder.join("faults.wasm"));
    compile("plugins/c-counter/counter.c", &folder.join("counter.wasm"));
    stdout_of(&mut deploy("faults.wasm"));
    lower_fuel(node, "faults");
    stdout_of(&mut deploy("counter.wasm"));

    let mut checks = Checks::default();
    checks.run("a copy of a struct", || assert_eq!(post(node, "faults/apply/k", "copy"), "copy"));
    checks.run("the counter's trial", || {
        Trial::of_itself(&mut deploy("counter.wasm"), &["(command)", "(query)"], |round| {
            post(node, "c-counter/apply/visits", "1");
            assert_eq!(post(node, "c-counter/query/visits", ""), (round + 1).to_string());
        });
    });
    for (command, function) in [("trap", "unit_price"), ("fuel", "spin"), ("memory", "hoard")] {
        let stack = [function, "checkout"];
        checks.run(&format!("{command} in test"), || {
            fs::write(folder.join("commands.txt"), command).unwrap();
            assert_tested_stack(
                &mut tool(folder, &format!("test faults.wasm {LITTLE_FUEL}")),
                &stack,
            );
        });
        checks.run(&format!("{command} in plugin logs"), || {
            assert_logged_stack(node, "faults", &format!("call k {command}"), &stack);
        });
    }
    cluster.assert_replicas_identical().await;
}
