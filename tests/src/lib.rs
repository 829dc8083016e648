//! The harness of the behaviour tests: nodes as real processes, and clients for them.
//!
//! [`Node`] is a `raft-kv` process with its own data folder and port. It can be killed, stopped and
//! restarted on the same folder, and never outlives the test. [`http`], [`grpc`] and [`cli`] reach
//! it without the client library. [`Cluster`] is several nodes, optionally with a [`Proxy`] in each
//! link. A [`WallClock`] skews a node's time, and a [`Resolver`] slows its DNS. [`Load`] writes
//! continuously and verifies the data afterwards. [`History`] checks linearizability, and
//! [`Registers`] are clients that record such a history. [`docs`] runs the examples of the
//! documentation, and [`chaos`] injects random faults. A [`Disk`] can lose power, and a [`BadDisk`]
//! is slow or hangs.
//!
//! The programs are built once for each test process, with the profile of the
//! running test. Environment:
//!
//! | variable | meaning |
//! |---|---|
//! | `RAFTKV_TEST_PLUGIN` | plugin of every node whose test does not give its own |
//! | `RAFTKV_TEST_BINARIES` | folder of programs to test instead of building any |
//! | `RAFTKV_TEST_PREVIOUS` | folder of the previous release's programs, for `make upgrade-test` |
//! | `RAFTKV_TEST_FULL` | `1` for the full size of the tests that are [`sized`], and for loads without a [`Pace`] |
//! | `RAFTKV_TEST_SEED` | seed of the tests that kill at random |

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod bad_disk;
mod binaries;
mod boot_clock;
pub mod chaos;
pub mod cli;
mod cluster;
mod compiled;
mod disk;
pub mod docs;
mod endpoint;
mod etcd;
pub mod files;
pub mod grpc;
mod history;
pub mod http;
mod load;
mod metrics;
mod node;
mod pace;
mod port;
pub mod prefix;
pub mod preload;
mod proxy;
mod registers;
pub mod reruns;
mod resolver;
mod shared;
mod shop;
mod view;
mod wait;
mod wall_clock;
pub mod web;

pub use bad_disk::BadDisk;
pub use binaries::{binary, plugin_builder};
pub use boot_clock::BootClock;
pub use cluster::{Cluster, ClusterOptions};
pub use disk::{Disk, Loss, Lost};
pub use endpoint::MockEndpoint;
pub use etcd::{Etcd, etcdctl};
pub use history::History;
pub use load::{Load, LoadOptions, Tally};
pub use metrics::Metrics;
pub use node::{Node, NodeOptions};
pub use pace::Pace;
pub use port::ReservedPort;
pub use proxy::Proxy;
pub use raft_kv_golden::sized;
pub use registers::Registers;
pub use resolver::Resolver;
pub use rustix::process::Signal;
pub use shared::{SharedNode, shared_node};
pub use shop::shop_module;
pub use view::ClusterView;
pub use wait::{eventually, wait_for};
pub use wall_clock::WallClock;

/// The generator of a test's random choices; its seed is printed, and taken
/// from the environment if it is given there.
///
/// # Panics
/// If `RAFTKV_TEST_SEED` is not a number.
pub fn generator() -> rand::rngs::StdRng {
    let given = std::env::var("RAFTKV_TEST_SEED").ok();
    let seed = given.map_or_else(rand::random, |seed| seed.parse().expect("the seed is a number"));
    println!("to repeat the choices: RAFTKV_TEST_SEED={seed}");
    rand::SeedableRng::seed_from_u64(seed)
}

/// The folder of the workspace.
pub fn workspace() -> &'static std::path::Path {
    let tests = std::path::Path::new(env!("CARGO_MANIFEST_DIR"));
    tests.parent().expect("the crate is in a folder of the workspace")
}

/// Uploads a module of an earlier release, such as `etcd-0.1.0`.
///
/// # Panics
/// If the node refuses it.
pub fn upload_released(node: &Node, name: &str) {
    let module = workspace().join(format!("tests/fixtures/{name}.wasm"));
    let words = ["--timeout=120s", "plugin", "upload", &module.to_string_lossy()];
    let ran = cli::run(&node.endpoint(), words);
    assert_eq!(ran.code, 0, "{ran:?}");
}

/// The newest version of a shipped plugin.
///
/// # Panics
/// If no plugin of this name ships with the node.
pub fn shipped_version(name: &str) -> String {
    let module = std::fs::read(workspace().join(format!("plugins/dist/{name}.wasm"))).unwrap();
    let text = String::from_utf8_lossy(&module);
    text.rsplit_once("\nversion=").unwrap().1.lines().next().unwrap().to_owned()
}
