//! Locks and elections.

use raft_kv_tests::{Etcd, http::Connection};
use serde_json::json;

use super::Both;
use crate::{recipes::observed_election, support::*};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other tools: scripts/test-etcd.sh"]
async fn locks_and_elections_answer_as_in_etcd() {
    let (etcd, node) = (Etcd::start(), node());
    let addresses = [etcd.address(), etcd_address(&node)];
    let theirs = observed_election(connect(addresses[0]).await).await;
    assert_eq!(observed_election(connect(addresses[1]).await).await, theirs);

    let mut both = Both(addresses.map(|address| Connection::open(address).unwrap()));
    for (name, lease) in [(&b"a"[..], 255), (b"", -4), (b"\xff/\0", i64::MAX)] {
        let request =
            |value| json!({ "name": base64(name), "lease": lease, "value": base64(value) });
        for path in ["lock/lock", "election/campaign", "election/leader"] {
            assert_eq!(both.call(path, &request("x"))["code"], 2);
        }
        both.call("lease/grant", &json!({ "ID": lease, "TTL": 3600 }));
        let key = json!({ "key": both.call("lock/lock", &request(""))["key"] });
        for path in ["kv/range", "lock/unlock", "lock/unlock", "kv/range"] {
            both.call(path, &key);
        }
        let leader = both.call("election/campaign", &request("x"))["leader"].take();
        both.call("election/campaign", &request("y"));
        let proclamation = json!({ "leader": leader, "value": base64("z") });
        for path in ["election/proclaim", "election/resign"].repeat(2) {
            both.call(path, &proclamation);
            both.call("election/leader", &request(""));
        }
    }
    for path in ["lock/unlock", "election/proclaim", "election/resign"] {
        both.call(path, &json!({}));
    }
}
