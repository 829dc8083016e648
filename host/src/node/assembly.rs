//! Constructs the parts of the service, and starts their tasks.

mod entrance;

use std::{sync::Arc, time::Duration};

use raft_kv_etcd::EtcdFront;
use raft_kv_peer::supervisor::supervise;
use raft_kv_service::{
    AdminFront, Admission, Control, Couriers, Differences, Health, HeldRuns, HistoryFront, KvFront,
    LevelKeeper, LiveFront, LocalNode, MergeEnder, MetaWatch, Moments, NodeAgent, ObjectFront,
    PluginKeeper, Reconciler, RequestRouter, Routing, TableKeeper, TenantLimits, Transactions,
    UserFeed, WaitFront, WakeScheduler, WatchFront, ZoneKeeper,
};
use raft_kv_topology::meta::MetaState;
use tokio::task::JoinSet;

use super::{NodeConfig, Resources, inventory::Sources};
use crate::{
    api::{Outbox, Parts},
    ingress::Throttle,
    restores::Restores,
};

/// The settings that [`NodeConfig`] lacks.
pub(super) struct MoreSettings {
    pub(super) zone: Option<String>,
    pub(super) tenant_limits: TenantLimits,
    pub(super) history_time: Duration,
}

/// `copy` is the node's initial copy of the cluster's state.
pub(super) fn construct(
    node: &LocalNode,
    copy: MetaState,
    config: &NodeConfig,
    MoreSettings { zone, tenant_limits, history_time }: MoreSettings,
    sources: Sources,
) -> Parts {
    let meta = Arc::new(MetaWatch::new(node, copy, zone));
    let routing = Arc::new(Routing::new(node, Arc::clone(&meta)));
    let admission = Arc::new(Admission::new(node, config.limits.requests));
    let router =
        RequestRouter::new(node, Arc::clone(&meta), Arc::clone(&routing), Arc::clone(&admission));
    let router = Arc::new(router);
    let moments = Arc::new(Moments::new(node, &router));
    let kv = Arc::new(KvFront::new(node, Arc::clone(&router), Arc::clone(&moments)));
    let watches = WatchFront::new(
        Arc::clone(&router),
        node,
        Arc::clone(&routing),
        Arc::clone(&admission),
        Arc::clone(&meta),
    );
    let objects = Arc::new(ObjectFront::new(node, Arc::clone(&router), Arc::clone(&moments)));
    let waits = Arc::new(WaitFront::new(Arc::clone(&router)));
    let live = LiveFront::new(Arc::clone(&router), Arc::clone(&objects), Arc::clone(&waits));
    let max_watches = config.limits.server.watches;
    let etcd =
        EtcdFront::new(Arc::clone(&router), Arc::clone(&routing), Arc::clone(&waits), max_watches);
    let plugins = Arc::new(PluginKeeper::new(node, Arc::clone(&router)));
    let agent = NodeAgent::new(node, &router, (&objects, &moments), config.balancer);
    let endpoints = Arc::clone(&router.endpoints);
    let inventory = move || sources.inventory(&endpoints);
    let admin =
        Arc::new(AdminFront::new(node, &router, &plugins, &agent, tenant_limits, inventory));
    let restores = Restores::open(node, (&admin, &meta, &routing), history_time);
    let entrance = entrance::Access {
        auth: config.auth.clone(),
        requires_certificates: config.tls.requires_certificates(),
        etcd: Arc::downgrade(&etcd),
    };
    let user_feed = Arc::new(UserFeed::new(node, &router, Arc::new(entrance)));
    let requires_join_token = config.join.requires_token;
    let throttle = Throttle::new(&config.limits.callers);
    Parts {
        meta,
        routing,
        admission,
        router,
        kv,
        objects,
        watches,
        waits,
        live: Arc::new(live),
        etcd,
        outbox: Outbox::new(config.limits.requests.answer_bytes, config.limits.server.silence),
        plugins,
        agent,
        admin,
        restores: Arc::new(restores),
        throttle,
        auth: config.auth.clone(),
        user_feed,
        requires_join_token,
    }
}

/// Starts the node's background tasks. Dropping the set stops them.
pub(super) fn start_following(node: &LocalNode, parts: &Parts, event_bytes: usize) -> JoinSet<()> {
    let agent = &parts.agent;
    let mut tasks = Tasks { set: JoinSet::new(), meta: Arc::clone(&parts.meta) };
    tasks.keep_at_any_level("meta", &parts.meta, MetaWatch::follow_meta);
    tasks.keep_at_any_level("access", &parts.user_feed, UserFeed::follow);
    tasks.keep_at_any_level("routing", &agent.table, TableKeeper::keep_table);
    tasks.keep_at_any_level("health", &agent.health, Health::keep_health);
    tasks.keep_at_any_level("level", &agent.level, LevelKeeper::keep_level);
    tasks.keep("max-age", &parts.user_feed, UserFeed::keep_fresh);
    tasks.keep("shards", &agent.reconciler, Reconciler::keep_shards);
    tasks.keep("merges", &agent.merges, MergeEnder::end_merges);
    tasks.keep("plugins", &parts.plugins, PluginKeeper::keep_plugins);
    tasks.keep("zones", &agent.zones, ZoneKeeper::keep_zones);
    tasks.keep("controller", &agent.control, Control::run);
    tasks.keep("differences", &parts.admin.differences, Differences::keep_comparing);
    tasks.keep("watches", &parts.watches, WatchFront::run);
    let wakes = WakeScheduler::new(node).with_quotas(Arc::clone(&parts.routing));
    tasks.keep("wakes", &Arc::new(wakes), WakeScheduler::run);
    tasks.keep("messages", &parts.router.couriers, Couriers::keep_carrying);
    tasks.keep("runs", &agent.held_runs, HeldRuns::keep_held_runs);
    tasks.keep("transactions", &parts.router.transactions, Transactions::keep_recovering);
    tasks.keep("marks", &parts.admin.history, HistoryFront::keep_marking);
    tasks.keep("restores", &parts.restores, Restores::keep_tidy);
    let restores = Arc::clone(&parts.restores);
    tasks.keep("purges", &parts.admin.history, move |it| {
        let restores = Arc::clone(&restores);
        it.follow_purges(event_bytes, move |purge: u64| restores.hindrance_of(purge))
    });
    let Resources { cores, memory_bytes } = Resources::detect();
    tasks.keep("history", &agent.history, move |it| it.keep_history(cores, memory_bytes));
    tasks.set
}

struct Tasks {
    set: JoinSet<()>,
    meta: Arc<MetaWatch>,
}

impl Tasks {
    /// Runs a task once the cluster has a level that this build serves at, since it may propose.
    fn keep<P, F>(
        &mut self,
        name: &'static str,
        part: &Arc<P>,
        task: impl Fn(Arc<P>) -> F + Send + 'static,
    ) where
        P: Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let (part, meta) = (Arc::clone(part), Arc::clone(&self.meta));
        self.set.spawn(async move {
            meta.served_level_reached().await;
            supervise(name, move || task(Arc::clone(&part))).await
        });
    }

    fn keep_at_any_level<P, F>(&mut self, name: &'static str, part: &Arc<P>, task: fn(Arc<P>) -> F)
    where
        P: Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let part = Arc::clone(part);
        self.set.spawn(supervise(name, move || task(Arc::clone(&part))));
    }
}
