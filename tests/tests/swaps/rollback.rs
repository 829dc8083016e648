//! A rollback names its versions, and never goes forward.

use crate::{
    module::Version,
    support::{activated, active_as, three_nodes, upload},
};

#[test]
fn a_rollback_names_both_versions_and_never_goes_forward() {
    let (one, two) = (Version::new(1), Version::new(2));
    let cluster = three_nodes(&one, 2);
    let roll_back = |status, words: &str| {
        let answer = cluster.request(0, "POST", "/admin/plugin/vers/rollback", "{}");
        assert!(answer.status == status && answer.text().contains(words), "{}", answer.text());
        active_as(&cluster, 0, 1);
    };
    upload(&cluster, 0, &two);
    activated(&cluster, 0, &two);
    roll_back(200, "rolled back: vers 0.2.0 to vers 0.1.0 on shard_0 from index");
    roll_back(409, "vers 0.1.0, or was rolled back to it already");
    activated(&cluster, 0, &two);
    activated(&cluster, 0, &one);
    roll_back(409, "runs vers 0.1.0 and ran the newer 0.2.0 before");
}
