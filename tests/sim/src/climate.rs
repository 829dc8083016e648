//! What a storm is like. Seeds differ in it on purpose: faults that hide each
//! other when they all come at once are found where some of them are left out
//! (Groce et al., "Swarm Testing", 2012).

use rand::rngs::SmallRng;

use crate::pick;

/// How likely each thing is, in a step.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Climate {
    /// Nodes that have a replica at the beginning.
    pub(crate) founders: u64,
    pub(crate) propose: f64,
    pub(crate) read: f64,
    pub(crate) change_members: f64,
    pub(crate) transfer: f64,
    /// An operation is begun: a shard is split, merged into another, deleted, or made of what
    /// nobody owns.
    pub(crate) split: f64,
    pub(crate) merge: f64,
    pub(crate) delete: f64,
    pub(crate) create: f64,
    /// A keyspace is created or deleted.
    pub(crate) keyspaces: f64,
    /// A shard runs another plugin; its time is set.
    pub(crate) activate: f64,
    pub(crate) set_time: f64,
    /// A replica fails for good.
    pub(crate) fail_replica: f64,
    /// A node loses its disk, and comes back with an empty one.
    pub(crate) wipe: f64,
    /// A command has a time after which it must not take effect, and is sent again.
    pub(crate) send_again: f64,
    /// A node looks after its replicas.
    pub(crate) duties: f64,
    /// The controllers run.
    pub(crate) control: f64,
    /// Meta gets another leader, although its leader is well.
    pub(crate) control_deposed: f64,
    /// A deposed controller gets meta's newest state.
    pub(crate) control_reads: f64,
    /// The operator cancels an operation.
    pub(crate) control_cancels: f64,
    /// How likely the leader of a frozen shard is to end its merge at once.
    pub(crate) control_wavers: f64,
    /// How likely a controller's call is to be reported as lost, and to take effect later.
    pub(crate) control_late: f64,
    /// What an operation that is over once asked of a shard is asked again, of the shard as it is now.
    pub(crate) order_late: f64,
    /// What was sent to a shard's leader comes again, much later.
    pub(crate) orders_again: f64,
    /// A node goes down, and stays there for a while.
    pub(crate) crash: f64,
    /// A node goes down and comes up at once.
    pub(crate) reboot: f64,
    /// A node that a request for its vote is about to reach reboots.
    pub(crate) reboot_asked: f64,
    pub(crate) cut: f64,
    pub(crate) mend: f64,
    /// How likely a leader is to be struck soon after it was elected.
    pub(crate) strike_elected: f64,
    pub(crate) pause: f64,
    /// Leaders answer reads by themselves. If not, the time since boot stands still while
    /// a node does, as where machines are moved while they run.
    pub(crate) lease_reads: bool,
    /// Nodes whose wall clocks jump: those with the lowest numbers.
    pub(crate) lying_clocks: u64,
    pub(crate) disturb: f64,
    /// How likely a slow node is to come to what it put aside in a step.
    pub(crate) slowest_aside: f64,
    /// The worst loss of messages.
    pub(crate) loss: f64,
    /// How likely a node is to crash at a given point of a round, at the worst.
    pub(crate) crash_in_round: f64,
    /// Bytes of entries in one message, unless a single one has more.
    pub(crate) max_message_bytes: u64,
    /// Bytes of entries under way to a follower.
    pub(crate) max_in_flight_bytes: u64,
    /// Bytes that all groups of a node may take up, of each kind.
    pub(crate) node_bytes: u64,
    /// Ticks after which an idle group falls asleep; 0 for never.
    pub(crate) quiesce_after_ticks: usize,
    /// How likely a message is to come after several election timeouts.
    pub(crate) late: f64,
    /// An applier stands still for a while.
    pub(crate) rest_applier: f64,
    /// How likely a write to the log is to take as long as an election timeout.
    pub(crate) slow_writes: f64,
    /// An applier stays between storing a batch and publishing it.
    pub(crate) slow_publish: f64,
    /// After how many writes a node's state reaches the disk by itself.
    pub(crate) writes_per_flush: u64,
    /// Bytes of entries that a replica keeps in memory although they are not applied.
    pub(crate) log_cache_bytes: u64,
    /// A node that the groups can do without does not come back after the storm.
    pub(crate) lose_node: bool,
}

/// Half of the seeds have some of everything.
fn usual(rng: &mut SmallRng, rate: f64) -> f64 {
    rate * pick(rng, &[0.0, 0.3, 1.0, 1.0, 1.0, 1.0, 4.0])
}

impl Climate {
    /// The climate of a seed.
    pub(crate) fn draw(rng: &mut SmallRng) -> Self {
        // In some, shards change all the time, and members hardly.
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
            founders: *pick(rng, &[1, 2, 3, 3, 3, 5]),
            late: *pick(rng, &[0.0, 0.0, 0.0, 0.0, 0.0, 0.02]),
            rest_applier: *pick(rng, &[0.0, 0.0, 0.0, 0.0, 0.0, 0.01]),
            slow_writes: *pick(rng, &[0.0, 0.0, 0.0, 0.0, 0.0, 0.02]),
            writes_per_flush: *pick(rng, &[1, 1, 50]),
            log_cache_bytes: *pick(rng, &[1 << 20, 1 << 20, 500]),
            lose_node: *pick(rng, &[false, false, true]),
            lease_reads: *pick(rng, &[true, true, true, true, true, true, true, false]),
            lying_clocks: *pick(rng, &[2, 5]),
            wipe: *pick(rng, &[0.0, 0.0, 0.0, 0.01]),
            slow_publish: *pick(rng, &[0.0, 0.0, 0.5, 0.9]),
            keyspaces: *pick(rng, &[0.0, 0.0, 0.0, 0.0, 0.0, 0.2]),
        }
    }
}
