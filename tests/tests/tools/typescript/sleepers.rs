//! The runs that releases left asleep under the first rules of workflows finish on each kind of module.

use std::{
    fs,
    path::Path,
    process::Command,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use raft_kv_tests::{Node, NodeOptions, WallClock, chaos::ENDS_WITHIN, wait_for, workspace};
use serde_json::Value;
use tempfile::TempDir;

use super::Project;
use crate::{
    objects::{client, edit, tool},
    stdout_of,
};

const KEYS: [&str; 2] = ["flushed", "replayed"];
/// The recordings of 0.2.0 and 0.3.0.
const ARCHIVES: [&str; 2] = ["level-4.tar.xz", "level-5.tar.xz"];

/// The recorded modules' source, built anew.
struct Version {
    number: &'static str,
    /// It fails after its sleep.
    has_bug: bool,
}

const VERSIONS: [Version; 2] =
    [Version { number: "0.3.0", has_bug: false }, Version { number: "0.3.1", has_bug: true }];

fn source(path: &str) -> String {
    fs::read_to_string(workspace().join(path)).unwrap()
}

/// A node at the time of the recording.
struct Record {
    folder: TempDir,
    node: Node,
    time: SystemTime,
    plugin: &'static str,
}

impl Record {
    fn start(archive: &str, plugin: &'static str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let archive = workspace().join("tests/fixtures").join(archive);
        stdout_of(Command::new("tar").arg("-xf").arg(archive).current_dir(folder.path()));
        let seconds = fs::read_to_string(folder.path().join("time")).unwrap();
        let time = Duration::from_secs(seconds.trim().parse::<u64>().unwrap() + 1);
        let mut node = NodeOptions::new().default_plugin().shards(1).create();
        let now = UNIX_EPOCH.elapsed().unwrap();
        WallClock::of(&mut node).set_ahead(time.as_millis() as i64 - now.as_millis() as i64);
        node.launch();
        node.wait_until_ready();
        Record { folder, node, time: UNIX_EPOCH + time, plugin }
    }

    fn run(&self, keyspace: &str, words: &str) -> String {
        client(&self.node.endpoint(), &format!("--timeout 5m --keyspace {keyspace} {words}"))
    }

    fn restore(&self, keyspace: &str) {
        let backup = self.folder.path().join("data-backup").join(self.plugin);
        self.run(keyspace, &format!("restore {}", backup.display()));
        self.wait_for_runs(keyspace, |run| run["steps"][1]["status"] == "waiting");
    }

    async fn set_hours_later(&self, keyspace: &str, hours: u64) {
        let admin = self.node.client().await.admin();
        let time = self.time + Duration::from_hours(hours);
        for shard in admin.cluster().await.unwrap().shards {
            if shard.keyspace == keyspace {
                admin.set_time(&shard.shard_id, Some(time)).await.unwrap();
            }
        }
    }

    fn wait_for_runs(&self, keyspace: &str, condition: impl Fn(&Value) -> bool) -> [Value; 2] {
        KEYS.map(|key| {
            let path = format!("/ks/{keyspace}/objects/{key}/workflows/checkout?type=Order");
            wait_for(&path, ENDS_WITHIN, || {
                Some(self.node.http().get(&path).unwrap().json()).filter(&condition)
            })
        })
    }

    fn assert_runs_finish_once(&self, keyspace: &str) {
        for run in self.wait_for_runs(keyspace, |run| run["status"] != "running") {
            assert_eq!(run["result"], "began and woke", "{keyspace}: {run}");
            let key = run["key"].as_str().unwrap();
            let notes = self.run(keyspace, &format!("object call {key} Order.history"));
            assert_eq!(["began", "woke"].map(|note| notes.matches(note).count()), [1, 1]);
        }
    }

    async fn assert_all_finish(&self, modules: &[Vec<u8>]) {
        self.restore("old");
        self.set_hours_later("old", 2).await;
        self.assert_runs_finish_once("old");
        for (version, bytes) in VERSIONS.iter().zip(modules) {
            let (plugin, number) = (self.plugin, version.number);
            let keyspace = &format!("v{}", number.replace('.', "-"));
            let module = self.folder.path().join("module.wasm");
            fs::write(&module, bytes).unwrap();
            self.restore(keyspace);
            self.run(keyspace, &format!("plugin upload {}", module.display()));
            self.run(keyspace, &format!("plugin activate {plugin} {number}"));
            self.set_hours_later(keyspace, 2).await;
            if version.has_bug {
                for run in self.wait_for_runs(keyspace, |run| !run["error"].is_null()) {
                    assert!(run["status"] == "running" && run["error"]["name"] == "held", "{run}");
                }
                self.run(keyspace, &format!("plugin rollback {plugin}"));
                self.set_hours_later(keyspace, 3).await;
            }
            self.assert_runs_finish_once(keyspace);
        }
    }
}

/// `build` gives the module of a version.
async fn assert_all_finish(plugin: &'static str, build: impl Fn(&Version) -> Vec<u8>) {
    let modules = VERSIONS.each_ref().map(build);
    for archive in ARCHIVES {
        Record::start(archive, plugin).assert_all_finish(&modules).await;
    }
}

fn add_bug(folder: &Path, file: &str, sleep: &str, bug: &str) {
    edit(folder, file, sleep, &format!("{sleep} {bug}"));
}

#[tokio::test]
#[ignore = "needs other tools: make test-tools"]
async fn typescript_runs_finish_on_their_module_on_new_ones_and_after_a_bad_one() {
    let project = Project::seats();
    project.npm("pkg set name=seats-ts");
    let types = "import { Order } from './orders.js';\nexport const types = { Order };\n";
    project.write(&(source("plugins/seats-ts/src/index.ts") + types));
    let build = |version: &Version| {
        fs::write(project.folder.join("src/orders.ts"), source("tests/fixtures/orders.ts"))
            .unwrap();
        if version.has_bug {
            let bug = "console.log((JSON.parse('null') as string).length);";
            add_bug(&project.folder, "src/orders.ts", "await wf.sleep(minutes(60));", bug);
        }
        project.npm(&format!("pkg set version={}", version.number));
        stdout_of(&mut project.tool("build"));
        fs::read(project.folder.join("target/seats-ts.wasm")).unwrap()
    };
    assert_all_finish("seats-ts", build).await;
}

#[tokio::test]
#[ignore = "needs other tools: make test-tools"]
async fn rust_runs_finish_on_their_module_on_new_ones_and_after_a_bad_one() {
    let parent = tempfile::tempdir().unwrap();
    stdout_of(tool(parent.path(), "new seats --sdk").arg(workspace().join("sdk")));
    let project = parent.path().join("seats");
    let manifest = fs::read_to_string(project.join("Cargo.toml")).unwrap();
    let build = |version: &Version| {
        let seats = source("plugins/seats/src/lib.rs") + &source("tests/fixtures/orders.rs");
        let seats = seats.replacen("#[object(", "#[object(with(Order), workflows = 2, ", 1);
        fs::write(project.join("src/lib.rs"), seats).unwrap();
        if version.has_bug {
            let bug = "assert!(wf.key().is_empty());";
            add_bug(&project, "src/lib.rs", "wf.sleep(minutes(60)).await?;", bug);
        }
        fs::write(project.join("Cargo.toml"), manifest.replacen("0.1.0", version.number, 1))
            .unwrap();
        stdout_of(&mut tool(&project, "build"));
        fs::read(project.join("target/seats.wasm")).unwrap()
    };
    assert_all_finish("seats", build).await;
}
