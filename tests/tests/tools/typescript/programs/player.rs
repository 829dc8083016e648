//! Gives a program its inputs on a cluster, each once all that the one before has caused is over.

use std::{
    collections::BTreeMap,
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use raft_kv_client::{Grantee, NewKeyspace, RaftKVClient};
use raft_kv_tests::{
    Cluster, ClusterOptions, NodeOptions, chaos::ENDS_WITHIN, eventually, wait_for,
};
use serde_json::{Value, json};

use super::{
    draw::{Case, Failover, Input},
    gate::Gate,
};

const KEYSPACE: &str = "/ks/programs";
const DAY_MS: u64 = 24 * 3_600_000;
/// Far more than any program awaits.
const MAX_INPUTS: usize = 500;

/// All that can be seen of a program.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// Each input, with the requests that were open before it.
    pub inputs: Vec<(String, Vec<String>)>,
    /// Each run's calls, and then its trace.
    pub lines: BTreeMap<String, Vec<String>>,
    /// The status, the result and the error's name.
    pub end: String,
}

/// A program at rest.
struct Rest {
    open: Vec<String>,
    next_due_ms: Option<u64>,
    awaits_end: bool,
}

pub struct Player {
    pub cluster: Cluster,
    client: RaftKVClient,
    shard: String,
    gate: Gate,
    /// The shard's time when it was last set.
    time_ms: u64,
    pub failovers: u32,
}

impl Player {
    /// With several nodes, it makes the failovers of each script.
    pub async fn start(module: &Path, nodes: usize, settings: &str) -> Self {
        let gate = Gate::start();
        let node = NodeOptions::new().shards(1).config(settings);
        let node = node.arg("--endpoints-file").arg(gate.file());
        let cluster = ClusterOptions::new().nodes(nodes).node(node).start();
        let builder = RaftKVClient::builder().endpoints(cluster.endpoints());
        let client = builder.request_timeout(ENDS_WITHIN).connect().await.unwrap();
        let admin = client.admin();
        admin.set_balancer(false).await.unwrap();
        admin.upload(std::fs::read(module).unwrap()).await.unwrap();
        // With one slot, a listing of the outbox is of one moment.
        let keyspace = NewKeyspace::new("programs").plugin("programs").slots(1).shards(1);
        admin.create_keyspace(keyspace).await.unwrap();
        admin.grant("programs", Grantee::endpoint("api")).await.unwrap();
        let mut shards = admin.cluster().await.unwrap().shards.into_iter();
        let shard = shards.find(|shard| shard.keyspace == "programs").unwrap().shard_id;
        let time_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
        Player { cluster, client, shard, gate, time_ms, failovers: 0 }
    }

    pub async fn play(&mut self, key: &str, case: &Case) -> Outcome {
        self.set_time((self.time_ms / DAY_MS + 2) * DAY_MS).await;
        self.call(key, "begin", &json!({"operations": case.program}));
        let (mut outcome, mut is_cancelled) = (Outcome::default(), false);
        for number in 1..MAX_INPUTS {
            let rest = self.rest(key);
            if rest.awaits_end {
                break;
            }
            let (input, failover) =
                case.script.get(number - 1).copied().unwrap_or_else(|| (rest.needed(number), None));
            let given = self.give(key, (input, number), &rest).await;
            is_cancelled |= input == Input::Cancel;
            // A new leader does not repeat a cancelled run's request, whose outcome is then unknown.
            let may_fail = self.cluster.size() > 1 && (!is_cancelled || rest.open.is_empty());
            if let Some(failover) = failover.filter(|_| may_fail) {
                self.fail_over(failover).await;
            }
            outcome.inputs.push((given, rest.open));
        }
        self.call(key, "give", &json!({"input": "end", "number": MAX_INPUTS}));
        let run = self.ask("GET", &format!("/objects/{key}/workflows/run?wait=20s"), "");
        assert_ne!(run["status"], "running", "{run:#} {outcome:#?}");
        outcome.end = json!([run["status"], run["result"], run["error"]["name"]]).to_string();
        outcome.lines = serde_json::from_value(self.call(key, "show", &json!({}))).unwrap();
        assert_eq!(self.ask("GET", "/outbox", "")["messages"], json!([]), "{outcome:#?}");
        assert_eq!(self.running(), Vec::<Value>::new(), "{outcome:#?}");
        self.gate.assert_each_request_has_one_key();
        outcome
    }

    /// Returns the input in words.
    async fn give(&mut self, key: &str, (input, number): (Input, usize), rest: &Rest) -> String {
        let name = match (input, rest.next_due_ms) {
            (Input::Signal(name), _) => name,
            (Input::Cancel, _) => "cancel",
            (Input::Answer(choice), _) if !rest.open.is_empty() => {
                let path = &rest.open[choice % rest.open.len()];
                self.gate.answer(path);
                return format!("answer {path}");
            }
            (Input::Tick, Some(due_ms)) => {
                self.set_time(due_ms).await;
                return "tick".to_owned();
            }
            (Input::Answer(_) | Input::Tick, _) => return "nothing".to_owned(),
        };
        self.call(key, "give", &json!({"input": name, "number": number}));
        format!("{name} {number}")
    }

    async fn fail_over(&mut self, failover: Failover) {
        let leader = self.cluster.leader_of(&self.shard).await;
        match failover {
            Failover::Transfer => {
                let next = &self.cluster.view().node_ids()[(leader + 1) % self.cluster.size()];
                let admin = self.client.admin();
                eventually("another leader", ENDS_WITHIN, async || {
                    admin.transfer_leader(&self.shard, next).await.ok()
                })
                .await;
            }
            Failover::Kill => {
                self.cluster.kill(leader);
                self.cluster.leader_of(&self.shard).await;
                self.cluster.restart(leader);
                self.cluster.wait_until_ready();
            }
        }
        self.gate.hang_up();
        self.failovers += 1;
    }

    /// Waits until no wait is overdue, and the outbox holds only requests that are open at the gate.
    fn rest(&self, key: &str) -> Rest {
        let waiting = || {
            let runs = self.running().into_iter().map(|run| {
                let name = run["name"].as_str().unwrap();
                let run = self.ask("GET", &format!("/objects/{key}/workflows/{name}"), "");
                assert_ne!(run["error"]["name"], "held", "{run:#}");
                run["steps"].as_array().unwrap().clone()
            });
            Vec::from_iter(runs.flatten().filter(|step| step["status"] == "waiting"))
        };
        let next_due =
            |steps: &[Value]| steps.iter().filter_map(|step| step["due_ms"].as_u64()).min();
        wait_for("the end of a wait", ENDS_WITHIN, || {
            next_due(&waiting()).is_none_or(|due_ms| due_ms > self.time_ms).then_some(())
        });
        let open = wait_for("only open requests in the outbox", ENDS_WITHIN, || {
            let (open, outbox) = (self.gate.open(), self.ask("GET", "/outbox", ""));
            (outbox["messages"].as_array().unwrap().len() == open.len()).then_some(open)
        });
        let steps = waiting();
        let awaits_end = steps.iter().any(|step| step["target"] == "end");
        Rest { open, next_due_ms: next_due(&steps), awaits_end }
    }

    fn running(&self) -> Vec<Value> {
        self.ask("GET", "/workflows?status=running", "")["runs"].as_array().unwrap().clone()
    }

    async fn set_time(&mut self, time_ms: u64) {
        let time = UNIX_EPOCH + Duration::from_millis(time_ms);
        self.client.admin().set_time(&self.shard, Some(time)).await.unwrap();
        self.time_ms = time_ms;
    }

    fn call(&self, key: &str, method: &str, arguments: &Value) -> Value {
        self.ask("POST", &format!("/objects/{key}/{method}"), &arguments.to_string())
    }

    /// Asks again while the shard has no leader. Each of the plugin's commands bears that.
    fn ask(&self, method: &str, path: &str, body: &str) -> Value {
        wait_for(path, ENDS_WITHIN, || {
            let answer = self.cluster.request(0, method, &format!("{KEYSPACE}{path}"), body);
            assert!(matches!(answer.status, 200 | 503 | 504), "{path}: {}", answer.text());
            (answer.status == 200).then(|| answer.json())
        })
    }
}

impl Rest {
    /// An input that leads to the program's end, once its script is over.
    fn needed(&self, number: usize) -> Input {
        match self.next_due_ms {
            _ if !self.open.is_empty() => Input::Answer(number),
            Some(_) => Input::Tick,
            None => Input::Signal(["value", "heard"][number % 2]),
        }
    }
}
