//! One keyspace's metrics under etcd's names, for alerts that were written for etcd.
//!
//! A figure that the node does not know is left out. `docs/etcd/operate.md` lists them.

use std::sync::Arc;

use prometheus::{IntCounterVec, IntGauge, Opts, Registry, TextEncoder, proto::MetricFamily};
use raft_kv_plugin_etcd::protocol::Reply;
use raft_kv_service::{CallOptions, Consistency};
use tokio::task::spawn_blocking;
use tonic::Status;

use crate::{EtcdFront, VERSION, health, store::Store};

/// The histograms of the storage that all keyspaces share: their names in the process's registry, and etcd's.
const STORAGE: [(&str, &str); 2] = [
    ("raft_engine_sync_log_duration_seconds", "etcd_disk_wal_fsync_duration_seconds"),
    ("raftkv_apply_duration_seconds", "etcd_disk_backend_commit_duration_seconds"),
];

impl EtcdFront {
    /// The metrics of a call's keyspace, in Prometheus's text format. They need no leader.
    pub async fn metrics(self: &Arc<Self>, options: CallOptions) -> Result<String, Status> {
        let store = Store::open(self, options)?;
        let status = health::probe(&store, Consistency::Stale).await.ok();
        // The process's registry reads files.
        let text = spawn_blocking(move || text(&store, status.as_ref())).await;
        let text = text.map_err(|error| Status::internal(error.to_string()))?;
        text.map_err(|error| Status::internal(error.to_string()))
    }
}

fn text(store: &Store, status: Option<&Reply>) -> prometheus::Result<String> {
    let page = Page(Registry::new());
    page.server(store)?;
    page.data(store, status)?;
    store.tenant.calls.register(&page.0)?;
    let mut families = page.0.gather();
    families.extend(prometheus::gather().into_iter().filter_map(of_storage));
    TextEncoder::new().encode_to_string(&families)
}

fn of_storage(mut family: MetricFamily) -> Option<MetricFamily> {
    let (_, name) = STORAGE.into_iter().find(|(own, _)| *own == family.get_name())?;
    family.set_name(name.to_owned());
    Some(family)
}

/// The metrics of one scrape.
struct Page(Registry);

impl Page {
    fn server(&self, store: &Store) -> prometheus::Result<()> {
        let (routing, route) = (&store.front.routing, &store.route);
        let (own, replica) = (routing.node_number(), routing.replica_status(route));
        for (label, value) in [("server_version", VERSION), ("server_id", &format!("{:x}", own.0))]
        {
            let options = Opts::new(format!("etcd_{label}"), "Always 1");
            self.set(options.const_label(label, value), 1)?;
        }
        let help = "1 if the keyspace has a leader";
        self.gauge("etcd_server_has_leader", help, routing.has_leader(route).into())?;
        let leads = routing.leader_of(route) == Some(own);
        self.gauge("etcd_server_is_leader", "1 if this node leads it", leads.into())?;
        if let Some(replica) = replica {
            self.gauge(
                "etcd_server_proposals_committed_total",
                "The commit index",
                replica.commit.0,
            )?;
            self.gauge(
                "etcd_server_proposals_applied_total",
                "The applied index",
                replica.applied.0,
            )?;
            if replica.leader.is_some() {
                store.tenant.calls.note_led_term(replica.term.0);
            }
        }
        let help = "Raft messages to a node with a replica that were dropped";
        let dropped =
            IntCounterVec::new(Opts::new("etcd_network_peer_sent_failures_total", help), &["To"])?;
        for (node, messages) in routing.dropped_messages(route) {
            dropped.with_label_values(&[&format!("{:x}", node.0)]).inc_by(messages);
        }
        self.0.register(Box::new(dropped))
    }

    fn data(&self, store: &Store, status: Option<&Reply>) -> prometheus::Result<()> {
        if let Some(quota) = store.space.max_bytes() {
            self.gauge("etcd_server_quota_backend_bytes", "The keyspace's byte quota", quota)?;
        }
        if let Some(bytes) = store.front.routing.replica_bytes(&store.route) {
            for name in
                ["etcd_mvcc_db_total_size_in_bytes", "etcd_mvcc_db_total_size_in_use_in_bytes"]
            {
                self.gauge(name, "The size of this node's replica, as the quota counts it", bytes)?;
            }
        }
        let Some(status) = status else { return Ok(()) };
        self.set(
            Opts::new("etcd_debugging_mvcc_current_revision", "The revision"),
            status.revision,
        )?;
        let help = "The revision of the last compaction";
        self.set(Opts::new("etcd_debugging_mvcc_compact_revision", help), status.compacted.max(0))
    }

    fn gauge(&self, name: &str, help: &str, value: u64) -> prometheus::Result<()> {
        self.set(Opts::new(name, help), i64::try_from(value).unwrap_or(i64::MAX))
    }

    fn set(&self, options: Opts, value: i64) -> prometheus::Result<()> {
        let gauge = IntGauge::with_opts(options)?;
        gauge.set(value);
        self.0.register(Box::new(gauge))
    }
}
