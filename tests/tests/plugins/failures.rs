//! Each way that a command can fail, without affecting other commands.

use std::time::{Duration, Instant};

use futures::future::join_all;
use raft_kv_client::{Error, PluginErrorKind as Kind, RaftKVClient};
use raft_kv_proto::{
    message,
    v1::{
        ApplyRequest, PipelineRequest, QueryRequest, pipeline_request::Request,
        pipeline_response::Result as Answer,
    },
};
use raft_kv_tests::{Node, grpc, sized, wait_for};
use tokio::{sync::mpsc, time::timeout};

use crate::module::{failure, hostile_node, options, reusing_node};

/// Each failing command, its error kind, and text expected in the message.
const FAILING: [(&str, Kind, &str); 21] = [
    ("t", Kind::Trap, "unreachable"),
    ("m", Kind::Trap, "memory"),
    ("d", Kind::Trap, "zero"),
    ("i", Kind::Trap, ""),
    ("l", Kind::OutOfFuel, "fuel"),
    ("r", Kind::CallDepth, "call"),
    ("P", Kind::CallDepth, "call"),
    ("I", Kind::CallDepth, "call"),
    ("z", Kind::OutOfFuel, "fuel"),
    ("s", Kind::OutOfFuel, "fuel"),
    ("G", Kind::OutOfFuel, "fuel"),
    ("S", Kind::BadCall, "16 scans"),
    ("g", Kind::MemoryLimit, "memory"),
    ("o", Kind::BadCall, "outside the memory"),
    ("O", Kind::BadCall, "outside the memory"),
    ("h", Kind::BadCall, "77"),
    ("k", Kind::BadCall, "65600"),
    ("f", Kind::Failed, "no, said the stub"),
    ("a", Kind::Panic, "the plugin fell over"),
    ("u", Kind::Failed, "x"),
    ("R", Kind::Trap, "unreachable"),
];

async fn assert_well(client: &RaftKVClient) {
    assert_eq!(client.apply("well", "echo").await.unwrap(), "echo");
    assert_eq!(client.query("well", "echo").await.unwrap(), "echo");
}

#[tokio::test]
async fn each_failure_is_named_and_the_next_command_works() {
    let node = hostile_node(1);
    let client = node.client().await;
    for (command, expected, words) in FAILING {
        let (kind, code, message) = failure(client.apply("one", command).await);
        assert_eq!(kind, expected, "{command}: {message}");
        assert!(message.contains(words), "{command}: {message:?} does not say {words:?}");
        let own = match command {
            "f" => 77,
            "u" => 1,
            _ => 0,
        };
        assert_eq!(code, own, "{command}");
        assert_well(&client).await;
        // A command that fails fails the same every time.
        let again = failure(client.apply("one", command).await);
        assert_eq!(again, (kind, code, message), "{command}");
    }
}

#[tokio::test]
async fn queries_fail_like_commands_and_may_not_write() {
    let node = hostile_node(1);
    let client = node.client().await;
    for (request, expected, words) in FAILING {
        let (kind, _, message) = failure(client.query("one", request).await);
        // In a query, a write is refused before its buffer is checked.
        let writes = matches!(request, "o" | "k");
        assert_eq!(kind, expected, "{request}: {message}");
        assert!(writes || message.contains(words), "{request}: {message:?} for {words:?}");
        assert_well(&client).await;
    }
    let (kind, _, message) = failure(client.query("one", "wkey").await);
    assert_eq!(kind, Kind::BadCall, "{message}");
    assert!(message.contains("query"), "{message}");
    assert_eq!(client.query("one", "qkey").await.unwrap(), "");
    assert_well(&client).await;
}

#[tokio::test]
async fn what_a_failed_command_wrote_is_dropped() {
    let node = hostile_node(1);
    let client = node.client().await;
    for command in ["Fkey", "Tkey", "Lkey"] {
        failure(client.apply("dropped", command).await);
        assert_eq!(client.query("dropped", "qkey").await.unwrap(), "", "{command}");
    }
    client.apply("dropped", "pkey").await.unwrap();
    for command in ["Fkey", "Tkey"] {
        failure(client.apply("dropped", command).await);
        assert_eq!(client.query("dropped", "qkey").await.unwrap(), "key", "{command}");
    }
}

#[tokio::test]
async fn a_command_may_use_nearly_all_of_its_fuel() {
    let node = hostile_node(1);
    let client = node.client().await;
    for _ in 0..2 {
        assert_eq!(client.apply("burn", "b").await.unwrap(), "b");
        assert_eq!(client.query("burn", "b").await.unwrap(), "b");
    }
    assert_eq!(count(&client, "burn").await, 1);
}

#[tokio::test]
async fn commands_that_were_expensive_do_not_share_an_entry() {
    // With reuse this command runs twice, and fills an entry. From a clean image two of them do.
    for (node, commands) in [(reusing_node(), 3), (hostile_node(1), 5)] {
        let applied = || node.status()["shards"][0]["applied_index"].as_u64().unwrap();
        node.client().await.apply("burn", "b").await.unwrap();
        let before = applied();
        let answers = pipeline(&node, &vec!["b"; commands]).await;
        assert!(answers.iter().all(|answer| matches!(answer, Answer::Apply(_))), "{answers:?}");
        assert!(applied() >= before + 3);
    }
}

/// Adds one to the counter of a key's slot.
async fn count(client: &RaftKVClient, key: &str) -> u64 {
    let response = client.apply(key, "c").await.unwrap();
    u64::from_le_bytes(response[..].try_into().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_beside_failing_ones_succeed_in_full() {
    const ROUNDS: u64 = 40;
    let node = hostile_node(1);
    // Commands that exhaust their fuel run one at a time, hence the long timeout.
    let builder = RaftKVClient::builder().endpoints([node.endpoint()]);
    let client = builder.request_timeout(Duration::from_secs(60)).connect().await.unwrap();
    // All in one slot of one shard, so that they share entries and batches.
    let counting = (0..ROUNDS).map(|_| count(&client, "{beside}"));
    let quick = FAILING.iter().filter(|(command, ..)| !matches!(*command, "l" | "g"));
    let failing = quick.flat_map(|(command, kind, _)| {
        let client = client.clone();
        (0..4).map(move |_| {
            let client = client.clone();
            async move {
                let (found, ..) = failure(client.apply("{beside}", *command).await);
                assert_eq!(found, *kind, "{command}");
            }
        })
    });
    let slow = (0..2).map(|_| async {
        let (kind, ..) = failure(client.apply("{beside}", "l").await);
        assert_eq!(kind, Kind::OutOfFuel);
    });
    let all = async { tokio::join!(join_all(counting), join_all(failing), join_all(slow)) };
    let (mut counts, ..) = timeout(Duration::from_secs(60), all).await.expect("all are answered");
    counts.sort_unstable();
    assert_eq!(counts, (1..=ROUNDS).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_entry_of_good_and_bad_commands_has_the_right_answer_for_each() {
    let node = hostile_node(1);
    let commands = ["c", "t", "c", "f", "e1", "a", "c", "Tx", "r", "px", "c", "o", "h", "e2", "c"];
    let answers = pipeline(&node, &commands).await;
    let text = |answer: &Answer| match answer {
        Answer::Apply(applied) => Ok(applied.response.to_vec()),
        Answer::Error(error) => Err(error.message.clone()),
        other => panic!("nobody asked for {other:?}"),
    };
    for (command, answer) in commands.iter().zip(&answers) {
        let answer = text(answer);
        match *command {
            "e1" | "e2" => assert_eq!(answer, Ok(command.as_bytes().to_vec())),
            "c" => assert_eq!(answer.map(|bytes| bytes.len()), Ok(8)),
            "px" => assert_eq!(answer, Ok(Vec::new())),
            _ => assert!(answer.is_err(), "{command}: {answer:?}"),
        }
    }
    assert_eq!(count(&node.client().await, "{pipeline}").await, 6);
}

/// Sends commands on one stream at once; gives their answers in this order.
async fn pipeline(node: &Node, commands: &[&'static str]) -> Vec<Answer> {
    let requests: Vec<PipelineRequest> = commands
        .iter()
        .zip(0..)
        .map(|(command, tag)| {
            message!(PipelineRequest {
                tag,
                request: Some(Request::Apply(message!(ApplyRequest {
                    key: "{pipeline}".into(),
                    command: (*command).into(),
                    once: None,
                }))),
                timeout_ms: 0,
            })
        })
        .collect();
    let mut machine = grpc::state_machine(node.channel().await);
    let stream = machine.pipeline(tokio_stream::iter(requests)).await;
    let mut stream = stream.unwrap().into_inner();
    let mut answers = vec![None; commands.len()];
    while let Some(answer) = stream.message().await.unwrap() {
        answers[usize::try_from(answer.tag).unwrap()] = answer.result;
    }
    answers.into_iter().map(|answer| answer.expect("each request has an answer")).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn endless_loops_hold_up_nobody_for_good() {
    let node = hostile_node(2);
    let client = node.client().await;
    let loops = (0..6).map(|n| {
        let client = client.clone();
        tokio::spawn(async move {
            let key = format!("loop {n}");
            match n % 2 {
                0 => client.apply(key, "l").await,
                _ => client.query(key, "l").await,
            }
        })
    });
    let loops: Vec<_> = loops.collect();
    let echoes = (0..100).map(|n| {
        let client = client.clone();
        async move { client.apply(format!("echo {n}"), "echo").await }
    });
    for echo in join_all(echoes).await {
        assert_eq!(echo.unwrap(), "echo");
    }
    for ended in loops {
        let (kind, ..) = failure(ended.await.unwrap());
        assert_eq!(kind, Kind::OutOfFuel);
    }
    assert_well(&client).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shard_at_the_highest_fuel_is_repaired_while_endless_commands_keep_coming() {
    const WITHIN: Duration = Duration::from_secs(60);
    let node = hostile_node(1);
    let activate = |fuel: u64| {
        let target = "/admin/plugin/hostile/activate?timeout=60";
        let body = serde_json::json!({"version": "1.0.0", "shards": "all", "fuel": fuel});
        let answer = node.http().request("POST", target, body.to_string().as_bytes()).unwrap();
        assert_eq!(answer.status, 200, "{}", answer.text());
        assert_eq!(answer.json()["state"], "done", "{}", answer.text());
    };
    activate(4_000_000_000);
    let builder = RaftKVClient::builder().endpoints([node.endpoint()]);
    let client = builder.request_timeout(WITHIN).connect().await.unwrap();
    let (sender, mut failures) = mpsc::channel(1024);
    let callers = [(); 2].map(|()| {
        let (client, sender) = (client.clone(), sender.clone());
        tokio::spawn(async move {
            loop {
                // On a loaded machine a command may also time out.
                if let Err(Error::Plugin { message, .. }) = client.apply("endless", "E").await {
                    sender.send(message).await.unwrap();
                }
            }
        })
    });
    let mut runs_out_of = async |fuel: u64| {
        let words = format!("its {fuel} units of fuel");
        let ran_out = async { while !failures.recv().await.unwrap().contains(&words) {} };
        timeout(WITHIN, ran_out).await.expect("a command runs out of the shard's fuel");
    };
    runs_out_of(4_000_000_000).await;
    activate(1_000_000);
    runs_out_of(1_000_000).await;
    assert_well(&client).await;
    for caller in callers {
        caller.abort();
    }
}

#[tokio::test]
async fn hostile_memory_use_does_not_stay_with_the_node() {
    const LIMIT: u64 = 200 << 20;
    let node = hostile_node(2);
    let client = node.client().await;
    for n in 0..40 {
        let (kind, ..) = failure(client.apply(format!("grow {n}"), "g").await);
        assert_eq!(kind, Kind::MemoryLimit);
        let (kind, ..) = failure(client.query(format!("grow {n}"), "g").await);
        assert_eq!(kind, Kind::MemoryLimit);
    }
    let bytes = node.resident_bytes();
    println!("after 80 commands that took all memory: {} MiB", bytes >> 20);
    assert!(bytes < LIMIT, "the node takes {} MiB", bytes >> 20);
}

#[tokio::test]
async fn commands_that_fail_cannot_flood_the_log() {
    const A_SECOND: usize = 100;
    let node = hostile_node(2);
    let client = node.client().await;
    let started = Instant::now();
    for n in 0..sized(6, 20) {
        let (kind, ..) = failure(client.apply(format!("log {n}"), "G").await);
        assert_eq!(kind, Kind::OutOfFuel);
    }
    let seconds = started.elapsed().as_secs() as usize + 2;
    let log = wait_for("the log to say that lines are dropped", Duration::from_secs(20), || {
        let log = node.stderr();
        log.contains("the plugin logs too much").then_some(log)
    });
    let lines = log.lines().filter(|line| line.contains("no, said the stub")).count();
    assert!((1..=A_SECOND * seconds).contains(&lines), "{lines} lines in {seconds} s");
}

#[tokio::test]
async fn a_command_that_is_empty_or_too_large_for_the_guest_fails_alone() {
    let node = hostile_node(1);
    let client = node.client().await;
    // With an empty command, the plugin reads whichever byte is in its buffer. The result is
    // unspecified but must be harmless.
    let empty = client.apply("sizes", "").await;
    assert!(matches!(empty, Ok(_) | Err(Error::Plugin { .. })), "{empty:?}");
    // The guest takes the size for granted and never offers a larger buffer.
    let large = client.apply("sizes", vec![b'e'; 100_000]).await;
    assert!(matches!(large, Ok(_) | Err(Error::Plugin { .. })), "{large:?}");
    assert_well(&client).await;
}

#[tokio::test]
async fn a_query_that_scans_for_longer_than_scan_time_ms_is_refused_by_that_name() {
    let node = options().shards(1).config("[limits]\nscan-time-ms = 1\n").start();
    let client = node.client().await;
    assert_well(&client).await;
    // The query opens some 50,000 scans before its fuel ends.
    let query = message!(QueryRequest { key: "one".into(), request: "s".into() });
    let refused = grpc::state_machine(node.channel().await).query(query).await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::ResourceExhausted, "{refused}");
    assert!(refused.message().contains("scan-time-ms"), "{refused}");
    assert_well(&client).await;
}
