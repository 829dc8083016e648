//! The runs that commit 667976ef left asleep in `tests/fixtures/level-4.tar.xz` finish on each kind of module.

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

/// The recorded modules' source, built anew.
struct Version {
    number: &'static str,
    has_new_rules: bool,
    /// It fails after its sleep.
    has_bug: bool,
}

const VERSIONS: [Version; 4] = [
    Version { number: "0.2.0", has_new_rules: false, has_bug: false },
    Version { number: "0.2.1", has_new_rules: false, has_bug: true },
    Version { number: "0.3.0", has_new_rules: true, has_bug: false },
    Version { number: "0.3.1", has_new_rules: true, has_bug: true },
];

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
    fn start(plugin: &'static str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let archive = workspace().join("tests/fixtures/level-4.tar.xz");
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

    /// `build` gives the module of a version.
    async fn assert_all_finish(&self, build: impl Fn(&Version) -> Vec<u8>) {
        self.restore("old");
        self.set_hours_later("old", 2).await;
        self.assert_runs_finish_once("old");
        for version in &VERSIONS {
            let (plugin, number) = (self.plugin, version.number);
            let keyspace = &format!("v{}", number.replace('.', "-"));
            let module = self.folder.path().join("module.wasm");
            fs::write(&module, build(version)).unwrap();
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
        project.npm(match version.has_new_rules {
            true => "pkg set raftkv.workflows=2 --json",
            false => "pkg delete raftkv.workflows",
        });
        stdout_of(&mut project.tool("build"));
        fs::read(project.folder.join("target/seats-ts.wasm")).unwrap()
    };
    Record::start("seats-ts").assert_all_finish(build).await;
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
        let rules = if version.has_new_rules { "workflows = 2, " } else { "" };
        let seats = seats.replacen("#[object(", "#[object(with(Order), ", 1);
        let seats = seats.replace("#[object(", &format!("#[object({rules}"));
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
    Record::start("seats").assert_all_finish(build).await;
}
