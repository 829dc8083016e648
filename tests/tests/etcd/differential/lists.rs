//! Random ranges and transactions on values so large that their responses are read while they are sent.

use raft_kv_tests::{Etcd, generator, http::Connection};
use serde_json::json;

use super::{Both, KEYS, Requests};
use crate::support::*;

#[test]
#[ignore = "needs other tools: scripts/test-etcd.sh"]
fn long_responses_equal_those_of_etcd() {
    let (etcd, node) = (Etcd::start(), node());
    let mut both =
        Both([etcd.address(), etcd_address(&node)].map(|one| Connection::open(one).unwrap()));
    let mut requests = Requests { random: generator(), revision: 1, compacted: 0 };
    let all = json!({ "request_range": { "key": base64(b"\0"), "range_end": base64(b"\0") } });
    for _ in 0..8 {
        for key in KEYS {
            let value =
                requests.one_of(&["x", "y", "z"]).repeat(requests.one_of(&[60_000, 60_003]));
            requests.revision = both
                .revision_after("kv/put", &json!({ "key": base64(key), "value": base64(value) }));
        }
        for _ in 0..15 {
            both.call("kv/range", &requests.range());
        }
        for _ in 0..5 {
            both.call("kv/txn", &json!({ "success": [all, { "request_txn": requests.txn(1) }] }));
        }
    }
}
