//! What programs expect of serializable reads at a follower, because etcd does it.

use etcd_client::GetOptions;

use crate::support::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_serializable_read_finds_its_nodes_writes_and_any_revision_and_needs_no_leader() {
    let mut cluster = cluster(|_| String::new());
    let leader = cluster.leader_of("one.0").await;
    let [near, far] = [1, 2].map(|step| (leader + step) % cluster.size());
    let mut writer = connect(etcd_address(cluster.node(near))).await;
    let mut other = connect(etcd_address(cluster.node(far))).await;
    let at = |revision| Some(GetOptions::new().with_serializable().with_revision(revision));
    for round in 0..40 {
        let put = writer.put("key", round.to_string(), None).await.unwrap();
        let found = match round % 2 {
            0 => writer.get("key", at(0)).await,
            _ => other.get("key", at(put.header().unwrap().revision())).await,
        };
        assert_eq!(found.unwrap().kvs()[0].value(), round.to_string().as_bytes());
    }
    cluster.kill(leader);
    cluster.kill(far);
    assert_eq!(writer.get("key", at(0)).await.unwrap().count(), 1);
    assert!(refusal(writer.get("key", at(1000)).await).1.contains("future revision"));
}
