//! Disks that fill up or fail, and the space that a node gives back.

mod failures;
mod fit;
mod folders;
mod reclaim;

use std::time::Duration;

use raft_kv_tests::{Metrics, Node, wait_for};
use rand::{Rng, SeedableRng, rngs::SmallRng};

const WITHIN: Duration = Duration::from_secs(120);
const MIB: u64 = 1 << 20;
const VALUES_PER_MIB: u64 = 4;

/// A value that does not compress.
fn value(number: u64) -> Vec<u8> {
    let mut value = vec![0; (MIB / VALUES_PER_MIB) as usize];
    SmallRng::seed_from_u64(number).fill_bytes(&mut value);
    value
}

/// The status of a request for a numbered key. It is repeated while a shard changes its leader.
fn send(node: &Node, method: &str, number: u64, body: &[u8]) -> u16 {
    wait_for("a shard to answer", WITHIN, || {
        let status = node.http().request(method, &format!("/kv/k{number}"), body).unwrap().status;
        (!matches!(status, 503 | 504)).then_some(status)
    })
}

fn put_all(node: &Node, numbers: impl Iterator<Item = u64>) {
    numbers.for_each(|number| assert_eq!(send(node, "PUT", number, &value(number)), 200));
}

fn delete_all(node: &Node, numbers: impl Iterator<Item = u64>) {
    for number in numbers {
        let status = send(node, "DELETE", number, b"");
        assert!(matches!(status, 200 | 404), "k{number}: {status}");
    }
}

fn assert_all_there(node: &Node, numbers: impl Iterator<Item = u64>) {
    for number in numbers {
        let answer = node.http().get(&format!("/kv/k{number}")).unwrap();
        assert!(answer.body == value(number), "k{number}: {}", answer.status);
    }
}

fn metric(node: &Node, name: &str) -> u64 {
    Metrics::of(node).sum(name, &[]) as u64
}

fn wait_until_nearly_full(node: &Node, is_full: bool) {
    wait_for(format!("nearly full to be {is_full}"), WITHIN, || {
        (metric(node, "raftkv_storage_disk_nearly_full") == u64::from(is_full)).then_some(())
    });
}
