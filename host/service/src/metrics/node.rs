//! The metrics that describe the node's state at the time of a scrape.

use std::{collections::BTreeMap, sync::Arc};

use raft_kv_proto::FeatureLevel;
use raft_lite::{Activity, ClockStatus, Fill, Footprint, GroupStatus, Role};

use super::{
    keyspace::{self, KeyspaceFigures},
    page::{Family, Page},
    plugin::{self, PluginFigures},
    watch::WatchFigures,
};

/// The state of a node.
#[derive(Debug, Default)]
pub struct NodeFigures {
    /// The node's id.
    pub node_id: String,
    /// The cluster's id.
    pub cluster_id: String,
    /// The cluster's feature level.
    pub feature_level: FeatureLevel,
    /// Whether `/readyz` succeeds.
    pub is_ready: bool,
    /// Shards of the cluster.
    pub shards: usize,
    /// Shards that cannot serve here, by their state.
    pub unavailable_shards: Vec<(&'static str, usize)>,
    /// Shards with fewer working voters than they should have.
    pub under_replicated_shards: usize,
    /// The zones of the cluster.
    pub zones: Vec<ZoneFigures>,
    /// The number of nodes that have a difference, by its entry and the first of them.
    pub differences: BTreeMap<(String, String), usize>,
    /// Nodes that have not confirmed the last change of users or grants.
    pub unconfirmed_nodes: usize,
    /// Cluster operations under way.
    pub running_operations: usize,
    /// The replicas of shards on this node.
    pub replicas: Vec<ReplicaFigures>,
    /// The replica of the meta group, if it is on this node.
    pub meta: Option<GroupStatus>,
    /// The other nodes.
    pub peers: Vec<PeerFigures>,
    /// The health of its disks.
    pub vitals: raft_kv_peer::Vitals,
    /// The keyspaces that serve.
    pub keyspaces: Vec<KeyspaceFigures>,
    /// The plugins that ran here.
    pub plugins: Vec<PluginFigures>,
    /// The node's clocks, compared with the others'.
    pub clock: ClockStatus,
    /// The size of the Raft logs.
    pub footprint: Footprint,
    /// Raft's queues and elections.
    pub activity: Activity,
    /// Bytes of requests that are being worked on.
    pub request_bytes: Fill,
    /// Bytes of answers that wait to be sent.
    pub answer_bytes: Fill,
    /// Reads on threads of their own.
    pub long_reads: Fill,
    /// Bytes of the events that are kept for watches.
    pub event_bytes: usize,
    /// The watches.
    pub watches: WatchFigures,
    /// The transactions since the start, by result.
    pub transactions: Vec<(&'static str, u64)>,
    /// The use of disk and memory.
    pub storage: StorageFigures,
}

/// The stored state of a node.
#[derive(Debug, Default)]
pub struct StorageFigures {
    /// Bytes of the data folder.
    pub disk_usage_bytes: u64,
    /// Bytes of write buffer, memtables, block cache and row cache.
    pub memory_bytes: u64,
    /// Flushes of the database that were waited for since the start.
    pub flushes: u64,
    /// Flushes and compactions that failed since the start.
    pub background_errors: u64,
    /// Whether writes are slowed or stopped until flushes or compactions have caught up.
    pub is_stalled: bool,
    /// Estimated bytes of deleted rows whose space was not reclaimed yet.
    pub deleted_bytes: u64,
    /// Replicas that have an index of keys.
    pub key_indexes: usize,
    /// Sessions and their results in memory.
    pub session_cache_items: usize,
    /// Bytes of snapshots received since the start.
    pub snapshot_received_bytes: u64,
}

/// A shard's replica on this node.
#[derive(Debug)]
pub struct ReplicaFigures {
    /// The shard's name.
    pub shard: Arc<str>,
    /// Its Raft state.
    pub status: GroupStatus,
    /// Whether it answers reads without asking the others.
    pub has_lease: bool,
    /// How far the shard's time is behind the cluster's, in whole seconds.
    pub time_behind_seconds: u64,
    /// How far it is behind its leader, in whole seconds.
    pub lag_seconds: u64,
}

/// Another node.
#[derive(Debug)]
pub struct PeerFigures {
    /// Its id.
    pub node_id: String,
    /// Whether this node has a connection to it.
    pub is_connected: bool,
    /// Whether that connection leads through a third node.
    pub is_relayed: bool,
    /// Whether the connections to it keep breaking or stalling.
    pub is_unsteady: bool,
    /// Raft messages to it that were dropped.
    pub dropped_messages: u64,
    /// Frames sent to it.
    pub sent_frames: u64,
    /// Their bytes.
    pub sent_bytes: u64,
    /// The Raft messages, forwarded proposals and answers in them.
    pub sent_items: u64,
}

/// The groups that would have no majority without a zone.
#[derive(Debug)]
#[non_exhaustive]
pub struct ZoneFigures {
    /// The zone's name.
    pub name: String,
    /// The number of such shards.
    pub shards_at_risk: usize,
    /// Whether the meta group is among them.
    pub is_meta_at_risk: bool,
}

impl NodeFigures {
    pub(super) fn write(&self, page: &mut Page) {
        self.write_health(page);
        self.write_replicas(page);
        self.write_raft(page);
        self.write_rounds(page);
        self.write_queues(page);
        self.watches.write(page);
        let help = "Transactions that this node coordinated or recovered, by result";
        let mut family = page.counter("raftkv_transactions_total", help);
        for &(result, count) in &self.transactions {
            family.sample(&[("result", result)], count);
        }
        self.storage.write(page);
        self.write_vitals(page);
        self.write_peers(page);
        keyspace::write(page, &self.keyspaces);
        plugin::write(page, &self.plugins);
    }

    fn write_health(&self, page: &mut Page) {
        let labels = [
            ("cluster_id", self.cluster_id.as_str()),
            ("node_id", self.node_id.as_str()),
            ("version", raft_kv_text::build::VERSION),
        ];
        let help = "Always 1; the labels name the node and the version of its program";
        page.gauge("raftkv_build_info", help).sample(&labels, 1);
        let help = "The cluster's feature level";
        page.gauge("raftkv_feature_level", help).set(self.feature_level.number());
        let help = "The highest feature level that this node supports";
        page.gauge("raftkv_feature_level_supported", help).set(FeatureLevel::NEWEST.number());
        page.gauge("raftkv_ready", "1 if /readyz succeeds").set(u8::from(self.is_ready));
        page.gauge("raftkv_shards", "Shards of the cluster").set(self.shards);
        let help = "Shards that cannot serve on this node, as /readyz?verbose lists them";
        let mut family = page.gauge("raftkv_shards_unavailable", help);
        for &(state, count) in &self.unavailable_shards {
            family.sample(&[("state", state)], count);
        }
        let help = "Shards with fewer reachable voters than they should have";
        page.gauge("raftkv_shards_under_replicated", help).set(self.under_replicated_shards);
        let help = "Nodes on which an entry of a file or a setting differs, and the first of them; \
                    only on the meta group's leader";
        let mut family = page.gauge("raftkv_differences", help);
        for ((entry, node), count) in &self.differences {
            family.sample(&[("entry", entry.as_str()), ("node_id", node.as_str())], count);
        }
        let help = "Nodes that have not confirmed the last change of users or grants to this node";
        page.gauge("raftkv_auth_unconfirmed_nodes", help).set(self.unconfirmed_nodes);
        let help = "Raft groups that would have no majority without a zone";
        let mut family = page.gauge("raftkv_zone_groups_at_risk", help);
        for ZoneFigures { name, shards_at_risk, is_meta_at_risk } in &self.zones {
            family.sample(&[("zone", name), ("kind", "shard")], *shards_at_risk);
            family.sample(&[("zone", name), ("kind", "meta")], usize::from(*is_meta_at_risk));
        }
        let groups = self.replicas.iter().map(|replica| &replica.status).chain(&self.meta);
        let quarantined = groups.filter(|status| status.halted.is_some()).count();
        let help = "Quarantined replicas on this node";
        page.gauge("raftkv_replicas_quarantined", help).set(quarantined);
        let help = "Cluster operations under way, such as splits and moves of replicas";
        page.gauge("raftkv_operations_running", help).set(self.running_operations);
    }

    fn write_replicas(&self, page: &mut Page) {
        let each = |mut family: Family<'_>, value: fn(&ReplicaFigures) -> u64| {
            for replica in &self.replicas {
                family.sample(&[("shard", &*replica.shard)], value(replica));
            }
        };
        each(page.gauge("raftkv_raft_term", "Raft term of the shard"), |one| one.status.term.0);
        let help = "Highest committed log index";
        each(page.gauge("raftkv_raft_commit_index", help), |one| one.status.commit.0);
        let help = "Highest applied log index";
        each(page.gauge("raftkv_raft_applied_index", help), |one| one.status.applied.0);
        let help =
            "Whole seconds for which the replica has lacked an entry that its leader applied";
        each(page.gauge("raftkv_raft_lag_seconds", help), |one| one.lag_seconds);
        let help = "1 if the replica on this node leads the shard";
        each(page.gauge("raftkv_raft_leader", help), |one| leads(&one.status));
        let help = "1 if the replica leads and answers reads without asking the others";
        each(page.gauge("raftkv_raft_lease", help), |one| u64::from(one.has_lease));
        let help = "1 if the replica is quiesced because the shard is idle";
        each(page.gauge("raftkv_raft_asleep", help), |one| u64::from(one.status.asleep));
        let help = "Whole seconds by which the shard's time is behind the cluster's";
        each(page.gauge("raftkv_shard_time_behind_seconds", help), |one| one.time_behind_seconds);
    }

    fn write_raft(&self, page: &mut Page) {
        let of_meta = |family: Family<'_>, value: fn(&GroupStatus) -> u64| {
            if let Some(status) = &self.meta {
                family.set(value(status));
            }
        };
        let help = "Raft term of the meta group";
        of_meta(page.gauge("raftkv_meta_term", help), |status| status.term.0);
        let help = "Highest committed log index of the meta group";
        of_meta(page.gauge("raftkv_meta_commit_index", help), |status| status.commit.0);
        let help = "1 if this node leads the meta group and drives cluster operations";
        of_meta(page.gauge("raftkv_meta_leader", help), leads);
        let elections = self.activity.elections;
        let help = "Times that a follower on this node began to campaign";
        page.counter("raftkv_raft_elections_total", help).set(elections.campaigns);
        let help = "Times that a replica on this node learned the leader of a new term";
        page.counter("raftkv_raft_leader_changes_total", help).set(elections.leader_changes);
        let help = "Bytes of all Raft logs, bounded by node-log-bytes";
        page.gauge("raftkv_raft_log_bytes", help).set(self.footprint.log_bytes);
        let help = "Bytes of Raft log entries in memory, bounded by node-cache-bytes";
        page.gauge("raftkv_raft_cached_bytes", help).set(self.footprint.cached_bytes);
        let help = "Bytes of committed Raft log entries that are not applied yet";
        page.gauge("raftkv_raft_unapplied_bytes", help).set(self.footprint.unapplied_bytes);
    }

    fn write_rounds(&self, page: &mut Page) {
        let work = self.activity.work;
        let help = "Times that a Raft worker waited for an input or the clock";
        page.counter("raftkv_raft_wakeups_total", help).set(work.wake_ups);
        let help = "Rounds of the Raft workers";
        page.counter("raftkv_raft_rounds_total", help).set(work.rounds);
        let help = "Rounds that waited for an fsync of the Raft log";
        page.counter("raftkv_raft_synced_rounds_total", help).set(work.synced_rounds);
        let help = "Times that a replica took part in a round";
        page.counter("raftkv_raft_turns_total", help).set(work.turns);
        let help = "Entries appended to Raft logs, by leaders and followers";
        page.counter("raftkv_raft_appended_entries_total", help).set(work.appended_entries);
        let help = "Entries of commands that leaders on this node proposed";
        page.counter("raftkv_raft_proposed_entries_total", help).set(work.proposed_entries);
        let help = "Commands in the entries that leaders on this node proposed";
        page.counter("raftkv_raft_proposed_commands_total", help).set(work.proposed_commands);
    }

    fn write_queues(&self, page: &mut Page) {
        let bytes = [
            ("answers", self.answer_bytes),
            ("proposals", self.activity.proposal_bytes),
            ("raft_messages", self.activity.message_bytes),
            ("requests", self.request_bytes),
        ];
        let items = [("long_reads", self.long_reads), ("raft_inbox", self.activity.inbox_items)];
        let each = |mut family: Family<'_>, queues: &[(&str, Fill)], value: fn(Fill) -> usize| {
            for &(queue, fill) in queues {
                family.sample(&[("queue", queue)], value(fill));
            }
        };
        each(page.gauge("raftkv_queue_bytes", "Bytes in a queue"), &bytes, |fill| fill.used);
        let help = "Bytes at which a queue is full";
        each(page.gauge("raftkv_queue_limit_bytes", help), &bytes, |fill| fill.limit);
        each(page.gauge("raftkv_queue_items", "Items in a queue"), &items, |fill| fill.used);
        let help = "Items at which a queue is full";
        each(page.gauge("raftkv_queue_limit_items", help), &items, |fill| fill.limit);
        let help = "Bytes of answers that wait to be sent, bounded by answer-bytes";
        page.gauge("raftkv_answer_bytes", help).set(self.answer_bytes.used);
        let help = "Bytes of the events that are kept for watches, bounded by event-bytes";
        page.gauge("raftkv_event_bytes", help).set(self.event_bytes);
    }

    fn write_vitals(&self, page: &mut Page) {
        let help = "1 if a disk does not answer, or the Raft threads stall";
        page.gauge("raftkv_storage_disk_hung", help).set(u8::from(self.vitals.is_hung));
        let help = "1 if the node hands over its leaderships because its disk is slow";
        page.gauge("raftkv_storage_disk_slow", help).set(u8::from(self.vitals.is_slow));
        let help = "1 if the node has refused calls for overload within the last 10 s";
        page.gauge("raftkv_server_overloaded", help).set(u8::from(self.vitals.is_overloaded));
        let help = "Median time of the last ten test syncs on the log's disk; 0 on a single node";
        let seconds = self.vitals.sync_micros as f64 / 1e6;
        page.gauge("raftkv_storage_disk_sync_seconds", help).set(seconds);
    }

    fn write_peers(&self, page: &mut Page) {
        let each = |mut family: Family<'_>, value: fn(&PeerFigures) -> u64| {
            for peer in &self.peers {
                family.sample(&[("peer", peer.node_id.as_str())], value(peer));
            }
        };
        let help = "1 if there is a connection to the node";
        each(page.gauge("raftkv_peer_connected", help), |peer| u64::from(peer.is_connected));
        let help = "1 if the node is reached only through a third one";
        each(page.gauge("raftkv_peer_relayed", help), |peer| u64::from(peer.is_relayed));
        let help = "1 if the connections to the node keep breaking or stalling although it runs";
        each(page.gauge("raftkv_peer_unsteady", help), |peer| u64::from(peer.is_unsteady));
        let help = "Raft messages to the node that were dropped: no connection, or a full queue";
        let dropped = page.counter("raftkv_peer_dropped_messages_total", help);
        each(dropped, |peer| peer.dropped_messages);
        let help = "Older name of raftkv_peer_dropped_messages_total";
        each(page.gauge("raftkv_peer_dropped_messages", help), |peer| peer.dropped_messages);
        let help = "Frames sent to the node";
        each(page.counter("raftkv_peer_sent_frames_total", help), |peer| peer.sent_frames);
        let help = "Bytes of the frames sent to the node";
        each(page.counter("raftkv_peer_sent_bytes_total", help), |peer| peer.sent_bytes);
        let help = "Raft messages, forwarded proposals and answers in the frames sent to the node";
        each(page.counter("raftkv_peer_sent_items_total", help), |peer| peer.sent_items);
        let help = "How far the node's wall clock is ahead of the cluster's time";
        page.gauge("raftkv_clock_offset_seconds", help).set(self.clock.ahead_ms as f64 / 1000.0);
        let help = "1 if the node's time since boot fell behind the other nodes', so that a \
                    quorum confirms each read";
        page.gauge("raftkv_boot_clock_slow", help).set(u8::from(self.clock.is_slow));
    }
}

impl StorageFigures {
    fn write(&self, page: &mut Page) {
        let help = "Bytes of the data folder";
        page.gauge("raftkv_storage_disk_usage_bytes", help).set(self.disk_usage_bytes);
        let help = "Bytes of write buffer, memtables, block cache and row cache";
        page.gauge("raftkv_storage_memory_bytes", help).set(self.memory_bytes);
        let help =
            "Flushes of the database that were waited for; changes of several shards share one";
        page.counter("raftkv_storage_flushes_total", help).set(self.flushes);
        let help = "Flushes and compactions of the database that failed";
        page.counter("raftkv_storage_background_errors_total", help).set(self.background_errors);
        let help = "1 if the database slows or stops writes until flushes or compactions catch up";
        page.gauge("raftkv_storage_write_stalled", help).set(u8::from(self.is_stalled));
        let help = "Estimated bytes of deleted rows whose space was not reclaimed yet";
        page.gauge("raftkv_storage_deleted_bytes", help).set(self.deleted_bytes);
        let help = "Replicas on this node whose keys are indexed for short scans";
        page.gauge("raftkv_storage_key_indexes", help).set(self.key_indexes);
        let help = "Sessions of clients, and results kept for their retries, in memory";
        page.gauge("raftkv_session_cache_items", help).set(self.session_cache_items);
        let help = "Bytes of snapshots received from other nodes";
        page.counter("raftkv_snapshot_received_bytes_total", help)
            .set(self.snapshot_received_bytes);
    }
}

fn leads(status: &GroupStatus) -> u64 {
    u64::from(status.role == Role::Leader && status.halted.is_none())
}
