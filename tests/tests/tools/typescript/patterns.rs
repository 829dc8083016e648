//! Common patterns of workflows, and the bug reports of other systems: their behaviour in the test kit, and
//! their sizes on a node with default settings. `RAFTKV_TEST_FULL=1` makes the longest run 10,000 steps and 50 MB.

use std::{collections::BTreeSet, fs, thread, time::Instant};

use raft_kv_sdk::http::{Request, Response};
use raft_kv_tests::{
    MockEndpoint, Node, NodeOptions, chaos::ENDS_WITHIN, sized, wait_for, workspace,
};
use serde_json::{Value, json};

use super::Project;
use crate::{objects::client, stdout_of};

const LARGEST_ANSWER: usize = 256 << 10;
const ROW: &str = r#"{"id":1000,"name":"customer number","ok":true}"#;
const TOOL_RESULT_BYTES: usize = 20_000;
/// The agent's last request has all results, and nearly the size of the largest message.
const TOOL_CALLS: usize = 12;

fn project() -> Project {
    let project = Project::new("patterns");
    project.npm("install --no-audit --prefer-offline croner@11.2.3 p-limit@7.3.3");
    let sources = workspace().join("tests/tests/tools/typescript/patterns");
    let read = |name: &str| fs::read_to_string(sources.join(name)).unwrap();
    let write = |file: &str, text: String| fs::write(project.folder.join(file), text).unwrap();
    project.write(&read("plugin.ts"));
    for name in ["coordination.ts", "cron.ts", "lengths.ts", "payments.ts"] {
        write(&format!("src/{name}"), read(name));
    }
    fs::remove_file(project.folder.join("tests/counter.test.ts")).unwrap();
    for name in [
        "cancels.test.ts",
        "cancels.ts",
        "drawn.test.ts",
        "drawn.ts",
        "patterns.test.ts",
        "reports.test.ts",
        "reports.ts",
        "shapes.test.ts",
        "shapes.ts",
        "stage.ts",
    ] {
        write(&format!("tests/{name}"), read(name));
    }
    for (first, next) in [("reports.ts", "tests/next.ts"), ("drawn.ts", "tests/redrawn.ts")] {
        write(next, read(first).replace("boolean = false", "boolean = true"));
    }
    project
}

fn serve(request: &Request) -> Option<Response> {
    let path = request.path.split('?').next()?;
    let (name, number) = path[1..].split_once('/').unwrap_or((&path[1..], "0"));
    let number: usize = number.parse().ok()?;
    let body = match name {
        "square" => (number * number).to_string(),
        "text" => "x".repeat(number),
        "rows" => format!("[{}]", vec![ROW; number / (ROW.len() + 1)].join(",")),
        _ => {
            let messages: Vec<Value> = serde_json::from_slice(&request.body).ok()?;
            let tool = format!("/text/{TOOL_RESULT_BYTES}");
            let wants_more = messages.len() <= 2 * TOOL_CALLS;
            json!({"text": "let me see", "tool": wants_more.then_some(tool)}).to_string()
        }
    };
    Some(Response::new(200).with_body(body))
}

struct Deployed {
    node: Node,
    api: MockEndpoint,
}

impl Deployed {
    fn start(project: &Project) -> Self {
        let api = MockEndpoint::start(serve);
        let options = NodeOptions::new().shards(1).arg("--endpoints-file").arg(api.file("api", ""));
        let node = options.start();
        let endpoint = node.endpoint();
        stdout_of(
            &mut project.tool(&format!("deploy target/patterns.wasm --endpoints {endpoint}")),
        );
        client(&endpoint, "keyspace grant patterns --endpoint api");
        Deployed { node, api }
    }

    fn call(&self, key: &str, method: &str, arguments: &Value) {
        let (path, body) = (format!("/ks/patterns/objects/{key}/{method}"), arguments.to_string());
        let answer = self.node.http().request("POST", &path, body.as_bytes()).unwrap();
        assert_eq!(answer.status, 200, "{path}: {}", answer.text());
    }

    fn result(&self, key: &str, class: &str) -> Value {
        let path = format!("/ks/patterns/objects/{key}/workflows/run?type={class}");
        let mut awaited = wait_for(key, sized(2, 15) * ENDS_WITHIN, || {
            let run = self.node.http().get(&format!("{path}&wait=20s")).unwrap().json();
            assert!(run["error"].is_null(), "{key}: {}", run["error"]);
            (run["status"] == "done").then_some(run)
        });
        let shown = self.node.http().get(&path).unwrap().json();
        assert!(awaited == shown, "{key}: the wait gave another run, or other steps");
        awaited["result"].take()
    }

    fn run(&self, key: &str, method: &str, arguments: &Value) -> Value {
        let began = Instant::now();
        self.call(key, method, arguments);
        let result = self.result(key, method.split_once('.').unwrap().0);
        println!("{key}: {:.1?}", began.elapsed());
        result
    }

    fn assert_wide_runs_finish(&self) {
        let squares: usize = (0..1000).map(|n| n * n).sum();
        assert_eq!(self.run("fan-out", "Fan.begin", &json!({"count": 1000})), squares);
        let names = Vec::from_iter((0..120).map(|n| format!("child {n}")));
        let greetings = Value::from_iter(names.iter().map(|name| format!("hello {name}")));
        assert_eq!(self.run("children", "Family.begin", &json!({"names": names})), greetings);

        self.call("burst", "Inbox.begin", &json!({"count": 300}));
        for item in 0..150 {
            self.call("burst", "Inbox.send", &json!({"items": [item]}));
        }
        self.call("burst", "Inbox.send", &json!({"items": Vec::from_iter(150..300)}));
        assert_eq!(self.result("burst", "Inbox"), Value::from_iter(0..300));
    }

    fn assert_large_answers_arrive(&self) {
        // A response's status and headers count too.
        let body = LARGEST_ANSWER - 100;
        let pages = json!({"pages": 3, "bytes": body});
        assert_eq!(self.run("answers", "Reader.countBytes", &pages), 3 * body);
        // In a list of JSON, each line takes three more bytes, and the list one.
        for length in [LARGEST_ANSWER / 8 - 3; 7].into_iter().chain([LARGEST_ANSWER / 8 - 4]) {
            self.call("history", "Session.say", &json!({"text": "x".repeat(length)}));
        }
        assert_eq!(self.run("history", "Session.begin", &json!({})), LARGEST_ANSWER);
        assert_eq!(self.run("agent", "Agent.begin", &json!({})), 2 * TOOL_CALLS + 2);
        for (pages, bytes) in [(100, 16_000), (8, 250_000)] {
            let (key, arguments) =
                (format!("json-{bytes}"), json!({"pages": pages, "bytes": bytes}));
            let rows = pages * (bytes / (ROW.len() + 1));
            assert_eq!(self.run(&key, "Reader.countRows", &arguments), rows);
        }
    }

    fn assert_a_long_run_finishes(&self) {
        let (pages, bytes) = (sized(500, 10_000), 5000);
        let arguments = json!({"pages": pages, "bytes": bytes});
        assert_eq!(self.run("long", "Reader.countBytes", &arguments), pages * bytes);
        let requests = self.api.requests();
        let pages_read = requests.iter().filter(|request| request.path.starts_with("/text/5000?"));
        let keys = BTreeSet::from_iter(pages_read.map(|request| request.header("idempotency-key")));
        assert_eq!(keys.len(), pages);
    }
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn common_patterns_work_as_first_written_and_at_real_sizes() {
    let project = project();
    let built = project.tool("build").output().unwrap();
    let said = String::from_utf8_lossy(&built.stderr);
    assert!(built.status.success() && !said.contains("warning"), "{said}");
    thread::scope(|scope| {
        scope.spawn(|| stdout_of(&mut project.tool("test")));
        let deployed = Deployed::start(&project);
        deployed.assert_wide_runs_finish();
        deployed.assert_large_answers_arrive();
        deployed.assert_a_long_run_finishes();
    });
}
