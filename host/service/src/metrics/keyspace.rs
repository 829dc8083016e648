//! The metrics of keyspaces: fourteen lines for each, one for each shard outside `default`, and three for each
//! method that has a label.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use raft_kv_proto::{keyspace::DEFAULT_KEYSPACE, v1::KeyspaceBacklog};
use raft_kv_sandbox::MethodUse;

use super::page::Page;

/// A keyspace's operations on this node, by the decision of its quotas.
#[derive(Debug, Default)]
pub struct KeyspaceCounts {
    pub(crate) admitted: AtomicU64,
    pub(crate) over_rate: AtomicU64,
    pub(crate) over_bytes: AtomicU64,
    /// The time up to which a follower has copied it, in milliseconds since 1970.
    pub(crate) followed_ms: AtomicU64,
}

/// A keyspace at the time of a scrape.
#[derive(Debug, Default)]
pub struct KeyspaceFigures {
    pub(crate) name: Arc<str>,
    pub(crate) counts: Arc<KeyspaceCounts>,
    pub(crate) shards: Vec<Arc<str>>,
    /// Size of the replicas on this node.
    pub(crate) bytes: u64,
    pub(crate) max_bytes: u64,
    pub(crate) is_full: bool,
    /// The age of the oldest due wake in the shards that this node leads.
    pub(crate) wake_lateness_ms: u64,
    /// The outboxes of those shards.
    pub(crate) backlog: KeyspaceBacklog,
    /// Their locked slots.
    pub(crate) locks: u64,
    pub(crate) oldest_lock_ms: u64,
    /// The use of its objects' methods on this node, by label.
    pub(crate) methods: Vec<(String, MethodUse)>,
}

pub(super) fn write(page: &mut Page, keyspaces: &[KeyspaceFigures]) {
    let help = "Operations that this node received for a keyspace, by the decision of its quotas";
    let mut family = page.counter("raftkv_keyspace_operations_total", help);
    for KeyspaceFigures { name, counts, .. } in keyspaces {
        for (result, count) in [
            ("admitted", &counts.admitted),
            ("over_bytes", &counts.over_bytes),
            ("over_rate", &counts.over_rate),
        ] {
            family.sample(&[("keyspace", name), ("result", result)], count.load(Relaxed));
        }
    }
    let mut gauge = |name, help, value: fn(&KeyspaceFigures) -> u64| {
        let mut family = page.gauge(name, help);
        keyspaces.iter().for_each(|one| family.sample(&[("keyspace", &one.name)], value(one)));
    };
    let help = "Estimated size of a keyspace's replicas on this node";
    gauge("raftkv_keyspace_bytes", help, |one| one.bytes);
    gauge("raftkv_keyspace_max_bytes", "A keyspace's byte quota; 0 for none", |one| one.max_bytes);
    let help = "1 if a keyspace refuses writes because of its byte quota";
    gauge("raftkv_keyspace_full", help, |one| one.is_full.into());
    let help = "Time up to which backup follow has copied a keyspace; 0 if this node knows of none";
    gauge("raftkv_keyspace_followed_timestamp_seconds", help, |one| {
        one.counts.followed_ms.load(Relaxed) / 1000
    });
    let help = "A keyspace's waiting messages in the shards that this node leads";
    gauge("raftkv_outbox_waiting_messages", help, |one| one.backlog.waiting);
    let help = "A keyspace's dead letters in the shards that this node leads";
    gauge("raftkv_outbox_dead_letters", help, |one| one.backlog.dead);
    let help = "A keyspace's held workflow runs in the shards that this node leads";
    gauge("raftkv_workflow_held_runs", help, |one| one.backlog.held_runs);
    let help = "A keyspace's locked slots in the shards that this node leads";
    gauge("raftkv_transaction_locks", help, |one| one.locks);
    let help = "Age of a keyspace's oldest lock in the shards that this node leads";
    let mut family = page.gauge("raftkv_transaction_oldest_lock_age_seconds", help);
    for one in keyspaces {
        family.sample(&[("keyspace", &one.name)], one.oldest_lock_ms as f64 / 1000.0);
    }
    let help = "Age of a keyspace's oldest waiting message in the shards that this node leads";
    let mut family = page.gauge("raftkv_outbox_oldest_age_seconds", help);
    for one in keyspaces {
        family.sample(&[("keyspace", &one.name)], one.backlog.oldest_age_ms as f64 / 1000.0);
    }
    let help = "Age of a keyspace's oldest due timer in the shards that this node leads";
    let mut family = page.gauge("raftkv_timer_lateness_seconds", help);
    for one in keyspaces {
        family.sample(&[("keyspace", &one.name)], one.wake_lateness_ms as f64 / 1000.0);
    }
    let help = "Always 1; the labels name the keyspace of a shard that is not in default";
    let mut family = page.gauge("raftkv_keyspace_shard_info", help);
    for one in keyspaces.iter().filter(|one| &*one.name != DEFAULT_KEYSPACE) {
        for shard in &one.shards {
            family.sample(&[("keyspace", &one.name), ("shard", shard)], 1);
        }
    }
    write_methods(page, keyspaces);
}

fn write_methods(page: &mut Page, keyspaces: &[KeyspaceFigures]) {
    let mut counter = |name, help, value: fn(&MethodUse) -> u64| {
        let mut family = page.counter(name, help);
        for one in keyspaces {
            for (method, used) in &one.methods {
                family.sample(&[("keyspace", &one.name), ("method", method)], value(used));
            }
        }
    };
    let help = "Calls of an object's method that ran on this node";
    counter("raftkv_method_calls_total", help, |used| used.calls);
    let help =
        "Calls of a method that trapped, panicked, exceeded a limit or could not read their data";
    counter("raftkv_method_faults_total", help, |used| used.faults);
    counter("raftkv_method_fuel_total", "Fuel used by a method on this node", |used| used.fuel);
}
