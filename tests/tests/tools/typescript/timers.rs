//! An object's failing and growing timers, with a canary, a restore and a full quota.

use std::time::Duration;

use raft_kv_tests::{NodeOptions, cli, wait_for};

use super::Project;
use crate::stdout_of;

const WITHIN: Duration = Duration::from_secs(60);

#[test]
#[ignore = "needs other tools: make test-tools"]
fn timers_that_fail_or_lack_room_wait_alone() {
    let (node, project) = (NodeOptions::new().shards(1).start(), Project::new("diary"));
    let endpoint = node.endpoint();
    let run =
        |words: &str| cli::run(&endpoint, format!("--keyspace diary {words}").split(' ')).text();
    let counts = || serde_json::from_str::<[u64; 2]>(&run("object call a counts")).unwrap();
    let listed = |part: &str| wait_for(part, WITHIN, || run("timer list").find(part));
    let deploy = format!("deploy --endpoints {endpoint} --canary-time 3s");
    project.write(include_str!("timers.ts"));
    stdout_of(&mut project.tool(&deploy));

    run("object call a doom count=300");
    listed("300 failing timers");
    assert!(run("object show a").contains("a is sold"));
    project.edit("package.json", "0.1.0", "0.2.0");
    std::thread::scope(|scope| {
        let deploying = scope.spawn(|| stdout_of(&mut project.tool(&deploy)));
        wait_for("a canary beside old failures", 3 * WITHIN, || {
            run("timer retry a --name doomed0");
            deploying.is_finished().then_some(())
        });
    });
    let backup = node.folder().join("backup");
    run(&format!("backup create {}", backup.display()));
    run("keyspace delete diary --force");
    run(&format!("restore {}", backup.display()));
    listed("300 failing timers");

    run("keyspace quota diary --max-bytes 1MiB");
    run("object call a tick");
    run("object call a write");
    listed("it adds data, and the keyspace is over its byte quota");
    let [rung, written] = counts();
    wait_for("the other timer", WITHIN, || (counts()[0] > rung + 30).then_some(()));
    assert_eq!(counts()[1], written);
    assert_eq!(run("timer drop a --name doomed7"), "1 failing timer dropped\n");
    assert!(!run("object show a --limit 400").contains("\"doomed7\""));
    run("keyspace quota diary --max-bytes 0");
    wait_for("the timer that waited", WITHIN, || (counts()[1] > written).then_some(()));
    run("keyspace quota diary --max-bytes 1MiB");
    listed("it adds data");
    assert_eq!(run("timer drop --all"), "299 failing timers dropped\n");
    assert_eq!(run("object call a halt"), "true\n");
}
