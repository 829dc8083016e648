//! Batches of end users.

use raft_kv_tests::web::{WebFile, token};

use super::{PAGE, Site, assert_refused, open_to_page};
use crate::batches::{answers, statuses};

const BATCH: &str = "POST /ks/default/batch";

#[test]
fn an_end_users_batch_reaches_only_the_marked_methods() {
    let (site, ada) = (Site::start(open_to_page()), token("ada", 600));
    let origin = [("origin", PAGE)];
    assert_eq!(site.send("OPTIONS /ks/default/batch", &origin, b"").status, 204);
    let calls = "POST /objects/hall/say 0\nPOST /objects/hall/purge 0\nPOST /apply/hall 0\n\
                 GET /objects/hall 0\nPOST /live 0\nPOST /batch 0\nGET /ks/a/objects/hall/count 0";
    let answer = site.call(&ada, BATCH, &origin, calls);
    assert_eq!(statuses(&answer), [200, 403, 403, 403, 400, 400, 400]);
    assert!(answers(&answer)[0].contains(r#""id":"ada""#), "{}", answer.text());
    assert_eq!(answer.header("access-control-allow-origin"), Some(PAGE));
    assert_refused(&site.call(&token("ada", -1), BATCH, &origin, calls), 401, "has expired");
    assert_refused(&site.call(&ada, BATCH, &origin, &calls.repeat(500)), 413, "65536 bytes");
}

#[test]
fn each_call_counts_against_an_end_users_rate() {
    let site = Site::start(WebFile::open_to("default", "rate = 1"));
    let calls = "GET /objects/hall/count 0\n".repeat(50);
    let found = statuses(&site.call(&token("ada", 600), BATCH, &[], &calls));
    assert!(found[0] == 200 && found.contains(&429), "{found:?}");
}
