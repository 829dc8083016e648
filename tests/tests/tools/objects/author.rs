//! `new`, `build`, `dev` and `deploy`, with ordinary crates.

mod in_c;
mod reruns;

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command},
    time::{Duration, SystemTime},
};

use raft_kv_tests::{Cluster, MockEndpoint, NodeOptions, ReservedPort, binary, cli, wait_for};
use serde_json::Value;
use tempfile::TempDir;

use super::{client, tool};
use crate::stdout_of;

const SOURCE: &str = include_str!("diary.rs.txt");
const SHELVES: &str = "const COUNT: usize = 1000_u64 as usize;
pub fn of(number: u64) -> usize { number as usize % COUNT }
/// @scratch
#[allow(dead_code)] static SEEN: std::sync::Mutex<&str> = std::sync::Mutex::new(include_str!(\"../Cargo.toml\"));";
const TABLES: &str = "use std::sync::{LazyLock, OnceLock};
static SQUARES: LazyLock<Vec<u64>> = LazyLock::new(|| (0..1000).map(|n| n * n).collect());
raft_kv_sdk::init!(SQUARES);
static TITLE: OnceLock<String> = OnceLock::new();
raft_kv_sdk::init!(TITLE.get_or_init(|| 7.to_string()));
pub fn built() -> usize { LazyLock::get(&SQUARES).iter().len() + TITLE.get().iter().len() }";
/// Debian's compiler builds the standard library first.
const WITHIN: Duration = Duration::from_secs(900);

fn project() -> (TempDir, PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    stdout_of(&mut tool(folder.path(), "new diary"));
    let project = folder.path().join("diary");
    edit(
        &project,
        "Cargo.toml",
        "[dependencies]",
        "[dependencies]\nrand = \"0.9\"\nserde_json = \"1\"",
    );
    fs::write(project.join("src/lib.rs"), SOURCE).unwrap();
    fs::write(project.join("src/shelves.rs"), SHELVES).unwrap();
    fs::write(project.join("src/tables.rs"), TABLES).unwrap();
    (folder, project)
}

pub fn edit(project: &Path, file: &str, from: &str, to: &str) {
    let text = fs::read_to_string(project.join(file)).unwrap();
    assert!(text.contains(from), "{from}");
    fs::write(project.join(file), text.replacen(from, to, 1)).unwrap();
}

/// The output of a run that has to end with exit code 1.
pub fn refusal(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(1), "{said}");
    said
}

/// A program that runs until it is dropped, with its output in a file.
pub struct Running(Child, PathBuf);

impl Running {
    pub fn start(command: &mut Command, log: PathBuf) -> Self {
        let file = File::create(&log).unwrap();
        Running(command.stdout(file.try_clone().unwrap()).stderr(file).spawn().unwrap(), log)
    }

    pub fn wait_for(&mut self, text: &str, count: usize) -> String {
        wait_for(text, WITHIN, || {
            let said = fs::read_to_string(&self.1).unwrap();
            assert!(self.0.try_wait().unwrap().is_none(), "{said}");
            Some(said).filter(|said| said.matches(text).count() >= count)
        })
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        _ = self.0.kill();
        _ = self.0.wait();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other tools: make test-tools"]
async fn crates_use_the_logs_time_and_entropy_and_deploy_stops_a_version_that_breaks() {
    let (cluster, (_folder, project)) = (Cluster::start(), project());
    let endpoint = cluster.node(0).endpoint();
    let deploy = |more: &str| {
        tool(&project, &format!("deploy --endpoints {endpoint} --canary-time 1s{more}"))
    };
    let said = stdout_of(&mut deploy(""));
    assert!(
        said.ends_with("the new keyspace diary runs diary 0.1.0\n") && !said.contains("warning"),
        "{said}"
    );
    let mut follow = Command::new(binary("raft-kv-client"));
    follow.args(["--endpoints", &endpoint, "--keyspace", "diary", "plugin", "logs", "-f"]);
    let mut logs = Running::start(&mut follow, project.join("logs"));

    let call = |words: &str| {
        cli::run(
            &endpoint,
            format!("--output json --keyspace diary object call {words}").split(' '),
        )
    };
    let [first, second] = [(); 2].map(|()| call("mine write note=1").json().remove(0));
    assert!(first[0] != second[0] && first[1] != second[1], "{first} {second}");
    let time: raft_kv_sdk::prelude::DateTime<raft_kv_sdk::prelude::Utc> =
        first[2].as_str().unwrap().parse().unwrap();
    assert!(SystemTime::from(time).elapsed().unwrap_or_default() < WITHIN);
    cluster.assert_replicas_identical().await;
    assert_eq!(call("empty tear").code, 3);
    let said =
        logs.wait_for("key \"empty\", method tear, at src/lib.rs:21:9: attempt to subtract", 1);
    // The panic's backtrace follows a moment later.
    let lines = said.lines().filter(|line| !line.contains("backtrace: "));
    assert!(lines.count() == 3 && !said.contains('\x1b'), "{said}");

    assert_eq!(call("mine image kib=500").text(), "[2,0]\n");
    let module = fs::read(project.join("target/diary.wasm")).unwrap();
    let has = |text: &str| module.windows(text.len()).any(|bytes| bytes == text.as_bytes());
    // A function's mangled name has the length of each part.
    assert_eq!(["4tear", ".debug_info", project.to_str().unwrap()].map(has), [true, false, false]);

    assert_eq!(call("mine shelf number=4000000123").text(), "123\n");
    for (words, problem) in [
        ("mine token page=1", "a query has no random numbers"),
        ("mine shelf number=5000000123", "at src/shelves.rs:2:36: `as usize` would drop bits"),
    ] {
        assert_eq!(call(words).code, 3, "{words}");
        logs.wait_for(problem, 1);
    }

    assert!(stdout_of(&mut deploy("")).ends_with("0.1.0 already\n"));
    edit(&project, "src/lib.rs", "allow(deprecated)", "allow(unused)");
    edit(&project, "src/shelves.rs", "@scratch", "@lasting");
    let said = refusal(&mut deploy(""));
    assert!(said.contains("src/lib.rs:34:9: error: this edit is lost"), "{said}");
    assert!(said.contains("src/shelves.rs:4:28: error: the static `SEEN` is reset"), "{said}");
    edit(&project, "src/lib.rs", "allow(unused)", "allow(deprecated)");
    edit(&project, "src/shelves.rs", "@lasting", "@scratch");
    edit(&project, "src/lib.rs", "pages: u32", "pages: std::num::Wrapping<i8>");
    edit(&project, "src/lib.rs", "(1001, self.pages)", "(1001, 0)");
    assert!(refusal(&mut deploy("")).contains("Cargo.toml"));
    edit(&project, "Cargo.toml", "0.1.0", "0.2.0");
    let said = refusal(&mut deploy(""));
    assert!(
        said.contains("from 0.1.0: the stored field pages has changed, and the layout is still 1"),
        "{said}"
    );

    // This value fits the old type alone, and only deploy's own probes read it during the canary.
    (0..130).for_each(|_| assert_eq!(call("long write note=1").code, 0));
    let said = refusal(&mut deploy(" --allow-breaking"));
    assert!(said.contains("rolled back"), "{said}");
    assert_eq!(call("long edition").text(), "[1001,130]\n");

    edit(
        &project,
        "Cargo.toml",
        "default-features = false",
        "features = [\"wasmbind\"], default-features = false",
    );
    assert!(
        refusal(&mut tool(&project, "build"))
            .contains("chrono: its default features call JavaScript")
    );
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn a_plugin_that_decides_by_the_caller_shows_its_data_only_to_backups_and_admins() {
    let (_folder, project) = project();
    let file = project.join("users.toml").display().to_string();
    let add = |words: &str| {
        client("127.0.0.1:1", &format!("user --auth-file {file} add {words}")).trim().to_owned()
    };
    let [root, eve, reader, auditor] = [
        "root --admin",
        "eve --keyspace diary --write=",
        "reader --keyspace diary --read=",
        "auditor --keyspace diary --read= --backup",
    ]
    .map(add);
    let node = NodeOptions::new().arg("--auth-file").arg(&file).start();
    stdout_of(&mut tool(
        &project,
        &format!("deploy --endpoints {} --token {root}", node.endpoint()),
    ));
    for (words, codes) in [
        ("object call mine write note=1", [0, 4, 5, 5]),
        ("object call mine edition", [0, 0, 0, 0]),
        ("object list", [0, 5, 5, 0]),
        ("object show mine", [0, 5, 5, 0]),
        ("plugin rows", [0, 5, 5, 0]),
        ("plugin logs", [0, 5, 5, 5]),
        ("call mine $list{} --query", [4, 4, 4, 4]),
    ] {
        let run = |token| {
            cli::run(
                &node.endpoint(),
                format!("--keyspace diary --token {token} {words}").split(' '),
            )
            .code
        };
        assert_eq!([&root, &eve, &reader, &auditor].map(run), codes, "{words}");
    }
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn deep_nesting_is_refused_without_a_panic() {
    let ((_folder, project), node) = (project(), NodeOptions::new().start());
    stdout_of(&mut tool(&project, &format!("deploy --endpoints {}", node.endpoint())));
    for (depth, status) in [(100, 200), (1000, 400), (30_000, 400)] {
        let body = format!(r#"{{"note":{}{}}}"#, "[".repeat(depth), "]".repeat(depth));
        let path = "/ks/diary/objects/mine/write";
        let answer = node.http().request("POST", path, body.as_bytes()).unwrap();
        // The node gives this name to a fault.
        let is_fault = answer.text().contains("input_too_large");
        assert_eq!((answer.status, is_fault), (status, false), "{}", answer.text());
    }
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn dev_swaps_after_each_save_and_keeps_the_data_through_errors_and_restarts() {
    let ((_folder, project), port) = (project(), ReservedPort::take());
    let (number, endpoint) = (port.number(), format!("127.0.0.1:{}", port.number()));
    let payments = MockEndpoint::start(|_| None);
    let words = format!("dev --port {number} --endpoint payments={}", payments.url());
    let start = || Running::start(&mut tool(&project, &words), project.join("log"));
    let call =
        |words: &str| client(&endpoint, &format!("--keyspace diary object call mine {words}"));
    let mut dev = start();
    dev.wait_for("serving keyspace diary", 1);
    call("write note=1");
    dev.wait_for("page 1", 1);
    let mut http = raft_kv_tests::http::Connection::open(port.address()).unwrap();
    for path in ["/admin/keyspace/diary/grants", "/metrics"] {
        assert!(http.get(path).unwrap().text().contains("\"payments\""), "{path}");
    }

    edit(&project, "src/lib.rs", "(1001, self.pages)", "(1002, self.pages,, )");
    dev.wait_for("not swapped: the plugin does not compile", 1);
    assert_eq!(call("edition"), "[1001,1]\n");
    edit(&project, "src/lib.rs", ",, ", "");
    dev.wait_for("serving", 2);
    assert_eq!(call("edition"), "[1002,1]\n");
    for edition in 3..6 {
        edit(&project, "src/lib.rs", &format!("(100{}", edition - 1), &format!("(100{edition}"));
        dev.wait_for("serving", edition);
    }
    let plugins = cli::run(&endpoint, ["--output", "json", "plugin", "list"]).json();
    assert_eq!(plugins.iter().filter(|one: &&Value| one["name"] == "diary").count(), 3);

    drop(dev);
    let mut dev = start();
    dev.wait_for("serving", 1);
    assert_eq!(call("edition"), "[1005,1]\n");

    let change = |from: &str, to: &str| edit(&project, "src/tables.rs", from, to);
    change("n * n", "n ^ rand::random::<u64>()");
    dev.wait_for("without storage, configuration, time or random numbers", 1);
    change("n ^ rand::random::<u64>()", "(0..1 << 20).fold(n, |_, k| std::hint::black_box(k))");
    dev.wait_for("No setting raises this limit", 1);
    assert_eq!(call("image kib=1"), "[2,0]\n");
    let source = TABLES.replace("raft_kv_sdk::init!(SQUARES);", "");
    let reads_a_file = r#"{ std::fs::read("title").map_or(0, |text| text.len()) + LazyLock::get"#;
    fs::write(project.join("src/tables.rs"), source.replace("{ LazyLock::get", reads_a_file))
        .unwrap();
    let said = dev.wait_for("serving", 2);
    assert!(
        said.contains("src/tables.rs:2:8: warning: the static `SQUARES` is built again"),
        "{said}"
    );
    assert!(said.contains("do that work\n  - the crate diary, in `"), "{said}");
    assert_eq!(call("image kib=1"), "[1,0]\n");
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn the_template_passes_its_tests_and_compile_errors_point_at_their_lines() {
    let folder = tempfile::tempdir().unwrap();
    super::new_project(folder.path(), "fresh");
    let project = folder.path().join("fresh");
    assert!(!stdout_of(&mut tool(&project, "build")).contains("warning"));
    assert!(
        stdout_of(&mut tool(&project, "test target/fresh.wasm")).contains("5000 is more than 1000")
    );
    assert!(
        stdout_of(&mut tool(&project, "test target/fresh.wasm --compare"))
            .contains("the same results")
    );
    let source = fs::read_to_string(project.join("src/lib.rs")).unwrap();
    for (from, to, expected) in [
        ("total: u64,", "total: u64, file: Vec<std::fs::File>,", "cannot be a field of an object"),
        ("amount: u64", "amount: u64, file: std::fs::File", "cannot be stored or passed"),
        ("total(&self)", "total(&self, cx: &Cx)", "a query cannot write"),
        (
            "pub fn total(",
            r#"fn go(&mut self, cx: &Cx, n: u8) { cx.timer("t").after(seconds(1)).go(n); } pub fn total("#,
            "a timer cannot call this method",
        ),
        (
            "#[object(workflows",
            "#[stored] #[derive(PartialEq, PartialOrd)] enum Rank { Low, High } \
             impl raft_kv_sdk::object::Sortable for Rank {} \
             #[object(added)] struct Jobs { #[object(index(self: Rank))] jobs: Table<u8, Rank> } #[object(workflows",
            "orders this enum by its variants' names",
        ),
        ("#[object(workflows", "#[object(layuot", "the options are"),
    ] {
        fs::write(project.join("src/lib.rs"), source.replace(from, to)).unwrap();
        let line = 1 + source.lines().position(|line| line.contains(from)).unwrap();
        let said = refusal(&mut tool(&project, "build"));
        let first: Vec<_> =
            said.lines().skip_while(|line| !line.starts_with("error")).take(2).collect();
        assert!(
            first[0].contains(expected) && first[1].contains(&format!("src/lib.rs:{line}:")),
            "{said}"
        );
    }
}
