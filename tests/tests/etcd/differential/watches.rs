//! Watches that resume behind long revisions and other keys' changes.

use etcd_client::{DeleteOptions, WatchFilterType, WatchOptions};
use raft_kv_tests::Etcd;

use crate::{
    support::*,
    watches::{fill, watch_prefix},
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other tools: scripts/test-etcd.sh"]
async fn resumed_watches_get_the_events_of_etcd_in_whole_revisions() {
    const LAST_KEY: &str = "a0000120";
    let (etcd, node) = (Etcd::start(), node());
    let mut seen = [Vec::new(), Vec::new()];
    for (address, seen) in [etcd.address(), etcd_address(&node)].into_iter().zip(&mut seen) {
        let mut client = connect(address).await;
        for (prefix, count, bytes) in [("a", 9000, 200), ("b", 300, 9000), ("a", 150, 9000)] {
            fill(&mut client, prefix, count, bytes).await;
        }
        client.delete("a", Some(DeleteOptions::new().with_prefix())).await.unwrap();
        fill(&mut client, "a", 300, 1).await;
        let last = client.delete(LAST_KEY, None).await.unwrap().header().unwrap().revision();
        let from = |start| WatchOptions::new().with_start_revision(start);
        for prefix in ["a", "a0000", "a00001", LAST_KEY] {
            for options in
                [from(1), from(90).with_prev_key(), from(3).with_filters([WatchFilterType::NoPut])]
            {
                let (mut stream, mut reached) = (watch_prefix(&client, prefix, options).await, 0);
                while reached < last {
                    let before = reached;
                    for event in next(&mut stream).await.events() {
                        reached = event.kv().unwrap().mod_revision();
                        assert!(reached > before, "revision {reached} is in two responses");
                        seen.push([event.kv(), event.prev_kv()].map(|kv| {
                            kv.map(|kv| {
                                (
                                    kv.key().to_vec(),
                                    kv.mod_revision(),
                                    kv.version(),
                                    kv.value().len(),
                                )
                            })
                        }));
                    }
                }
            }
        }
    }
    let [theirs, ours] = seen;
    assert_eq!(ours.iter().zip(&theirs).find(|(ours, theirs)| ours != theirs), None);
    assert_eq!(ours.len(), theirs.len());
}
