//! The fault mix ("climate") of a run. It varies by seed, because faults can mask each other when
//! all are enabled (Groce et al., "Swarm Testing", 2012).

use raft_kv_topology::meta::FeatureLevel;
use rand::rngs::SmallRng;

use crate::pick;

/// The per-step probability of each event, and the run's settings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Climate {
    /// Nodes that have a replica at the beginning.
    pub(crate) founders: u64,
    pub(crate) propose: f64,
    pub(crate) read: f64,
    pub(crate) change_members: f64,
    pub(crate) transfer: f64,
    /// An operation begins: a shard is split, merged, deleted, or created from unowned slots.
    pub(crate) split: f64,
    pub(crate) merge: f64,
    pub(crate) delete: f64,
    pub(crate) create: f64,
    /// A keyspace is created or deleted.
    pub(crate) keyspaces: f64,
    /// A plugin is activated on a shard, or its time is set.
    pub(crate) activate: f64,
    pub(crate) set_time: f64,
    /// A replica fails permanently.
    pub(crate) fail_replica: f64,
    /// A node loses its disk, and comes back with an empty one.
    pub(crate) wipe: f64,
    /// A command gets a deadline and is retried.
    pub(crate) send_again: f64,
    /// A node runs its background duties.
    pub(crate) duties: f64,
    /// The controllers run.
    pub(crate) control: f64,
    /// Meta's leader is replaced although it is healthy.
    pub(crate) control_deposed: f64,
    /// A deposed controller gets meta's newest state.
    pub(crate) control_reads: f64,
    /// The operator cancels an operation.
    pub(crate) control_cancels: f64,
    /// How likely the leader of a frozen shard is to end its merge at once.
    pub(crate) control_wavers: f64,
    /// How likely a controller's call is to be reported as lost, and to take effect later.
    pub(crate) control_late: f64,
    /// A change from a finished operation is proposed again, at the shard's current epoch.
    pub(crate) order_late: f64,
    /// A change sent to a shard's leader is delivered again much later.
    pub(crate) orders_again: f64,
    /// A node goes down, and stays there for a while.
    pub(crate) crash: f64,
    /// A node goes down and comes up at once.
    pub(crate) reboot: f64,
    /// A node reboots just before a vote request reaches it.
    pub(crate) reboot_asked: f64,
    pub(crate) cut: f64,
    pub(crate) mend: f64,
    /// A leader suffers a fault soon after its election.
    pub(crate) strike_elected: f64,
    pub(crate) pause: f64,
    /// Enables lease reads. Without them, a node's boot clock stops while the node is paused, as in
    /// a live migration of a VM.
    pub(crate) lease_reads: bool,
    /// Nodes whose wall clocks jump: those with the lowest numbers.
    pub(crate) lying_clocks: u64,
    pub(crate) disturb: f64,
    /// The probability that a slow node runs its deferred work in a step.
    pub(crate) slowest_aside: f64,
    /// The highest message loss rate.
    pub(crate) loss: f64,
    /// The highest probability of a crash at each crash point of a round.
    pub(crate) crash_in_round: f64,
    /// Bytes of entries in one message, unless a single one has more.
    pub(crate) max_message_bytes: u64,
    /// Bytes of entries under way to a follower.
    pub(crate) max_in_flight_bytes: u64,
    /// The limit of each byte budget that a node's groups share.
    pub(crate) node_bytes: u64,
    /// Ticks after which an idle group quiesces; 0 for never.
    pub(crate) quiesce_after_ticks: usize,
    pub(crate) log_bytes_for_snapshots: usize,
    /// How likely a message is to come after several election timeouts.
    pub(crate) late: f64,
    /// An applier stalls for a while.
    pub(crate) rest_applier: f64,
    /// How likely a write to the log is to take as long as an election timeout.
    pub(crate) slow_writes: f64,
    /// An applier stalls between storing a batch and publishing it.
    pub(crate) slow_publish: f64,
    /// The number of writes between automatic flushes of a node's state.
    pub(crate) writes_per_flush: u64,
    /// Bytes of entries that a replica keeps in memory although they are not applied.
    pub(crate) log_cache_bytes: u64,
    /// A second outage follows the move of a replica.
    pub(crate) ends_with_move: bool,
    /// All nodes crash when an outage begins.
    pub(crate) blackout: bool,
    pub(crate) level: FeatureLevel,
}

/// Scales a rate randomly: usually unchanged, sometimes zero, lower or higher.
fn usual(rng: &mut SmallRng, rate: f64) -> f64 {
    rate * pick(rng, &[0.0, 0.3, 1.0, 1.0, 1.0, 1.0, 4.0])
}

impl Climate {
    /// The climate of a seed.
    pub(crate) fn draw(rng: &mut SmallRng) -> Self {
        // Some seeds change shards constantly and membership rarely.
        let (shards, members) = *pick(rng, &[(0.0, 1.0), (1.0, 1.0), (5.0, 0.05)]);
        Climate {
            propose: usual(rng, 0.3).max(0.02),
            read: usual(rng, 0.3),
            change_members: usual(rng, 0.04) * members,
            transfer: usual(rng, 0.01),
            split: usual(rng, 0.03) * shards,
            merge: usual(rng, 0.15) * shards,
            delete: usual(rng, 0.004) * shards,
            create: usual(rng, 0.05).max(0.01),
            activate: usual(rng, 0.003) * pick(rng, &[0.0, 1.0]),
            set_time: usual(rng, 0.003) * pick(rng, &[0.0, 0.0, 1.0]),
            fail_replica: usual(rng, 0.001),
            send_again: usual(rng, 0.1),
            duties: usual(rng, 0.2).max(0.05),
            control: usual(rng, 0.6).max(0.1),
            control_deposed: usual(rng, 0.005),
            control_reads: usual(rng, 0.2).max(0.01),
            control_cancels: usual(rng, 0.01),
            control_wavers: usual(rng, 0.05),
            control_late: usual(rng, 0.02),
            order_late: usual(rng, 0.01) * shards,
            orders_again: usual(rng, 0.1),
            crash: usual(rng, 0.005),
            reboot: usual(rng, 0.01),
            cut: usual(rng, 0.006),
            mend: usual(rng, 0.015).max(0.005),
            pause: usual(rng, 0.006),
            disturb: usual(rng, 0.005),
            loss: usual(rng, 0.1),
            crash_in_round: usual(rng, 0.002),
            slowest_aside: *pick(rng, &[0.5, 0.5, 0.2, 0.03]),
            reboot_asked: *pick(rng, &[0.0, 0.0, 0.0, 0.0, 0.5, 1.0]),
            strike_elected: *pick(rng, &[0.0, 0.0, 0.0, 0.5]),
            max_message_bytes: *pick(rng, &[1, 64]),
            max_in_flight_bytes: *pick(rng, &[1, 200, 1000]),
            node_bytes: *pick(rng, &[500, 4000, 1 << 30]),
            quiesce_after_ticks: *pick(rng, &[0, 1, 3, 10]),
            log_bytes_for_snapshots: 8192,
            founders: *pick(rng, &[1, 2, 3, 3, 3, 5]),
            late: *pick(rng, &[0.0, 0.0, 0.0, 0.0, 0.0, 0.02]),
            rest_applier: *pick(rng, &[0.0, 0.0, 0.0, 0.0, 0.0, 0.01]),
            slow_writes: *pick(rng, &[0.0, 0.0, 0.0, 0.0, 0.0, 0.02]),
            writes_per_flush: *pick(rng, &[1, 1, 50]),
            log_cache_bytes: *pick(rng, &[1 << 20, 1 << 20, 500]),
            blackout: *pick(rng, &[false, false, true]),
            lease_reads: *pick(rng, &[true, true, true, true, false, false, false, false]),
            lying_clocks: *pick(rng, &[2, 5]),
            wipe: *pick(rng, &[0.0, 0.0, 0.0, 0.01]),
            slow_publish: *pick(rng, &[0.0, 0.0, 0.5, 0.9]),
            keyspaces: *pick(rng, &[0.0, 0.0, 0.0, 0.0, 0.0, 0.2]),
            ends_with_move: *pick(rng, &[false, false, false, true]),
            level: *pick(rng, &[FeatureLevel::APPLICATIONS, FeatureLevel::SAFETY]),
        }
    }
}
