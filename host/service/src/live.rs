//! Live queries, and waits for the end of a workflow run. Both repeat a query when its slot changes.
//!
//! Invariants:
//! - equal queries of one caller share an evaluation, and so do those of all end users unless the
//!   method reads the user;
//! - a subscriber's first outcome was read after it subscribed, so results never go back, even across nodes;
//! - an evaluation keeps only its latest outcome, and a subscriber none.

mod allowance;
mod evaluation;
mod pace;
mod subscription;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use raft_kv_common::bounds::Bound;
use raft_kv_proto::{
    keyspace::RestoreMark,
    v1::{LiveQuery, RunId, WorkflowRun},
};
use raft_kv_users::Role;
use raft_lite::{Budget, Permit, Tenant};
use tokio::time::{Instant, sleep};

use super::{
    CallOptions, EndUser, KeyspaceId, ObjectFront, RequestRouter, ServiceError, Visitor, WaitFront,
    caller::ending_before, waiting::DEFAULT_WAIT,
};
use allowance::Allowances;
use evaluation::Evaluations;
use pace::{Paces, SHORTEST_INTERVAL};

pub use evaluation::LiveOutcome;
pub use subscription::{LiveUpdate, Subscription};

/// The longest result of a live query.
pub const MAX_LIVE_RESULT_BYTES: usize = 1 << 20;
const MAX_QUERIES: usize = 100;
const MAX_ID_BYTES: usize = 128;
/// Queries may hold this fraction of `node-request-bytes`, and long results as much again.
const ROOM_DIVISOR: usize = 4;
/// A wait reads the steps of a longer run only at its end.
const LONG_RUN_BYTES: usize = 1024;
/// A wait reads a run that keeps changing less and less often, down to this interval.
const LONGEST_RUN_INTERVAL: Duration = Duration::from_millis(250);

/// A node's live queries. See the module.
pub struct LiveFront {
    router: Arc<RequestRouter>,
    objects: Arc<ObjectFront>,
    waits: Arc<WaitFront>,
    evaluations: Evaluations,
    paces: Paces,
    allowances: Allowances,
    query_room: Arc<Budget>,
    result_room: Arc<Budget>,
}

impl LiveFront {
    pub fn new(
        router: Arc<RequestRouter>,
        objects: Arc<ObjectFront>,
        waits: Arc<WaitFront>,
    ) -> Self {
        let bytes = router.admission.limits.node_request_bytes / ROOM_DIVISOR;
        LiveFront {
            router,
            objects,
            waits,
            evaluations: Evaluations::default(),
            paces: Paces::default(),
            allowances: Allowances::default(),
            query_room: Budget::new(bytes),
            result_room: Budget::new(bytes),
        }
    }

    /// Subscribes to queries, as an end user if one is given. A bad key, method or argument is an
    /// outcome of its query.
    ///
    /// # Errors
    /// If the list or an id is invalid, the caller may not read, the feature level is below 4, or the
    /// keyspace has too many live queries.
    pub fn subscribe(
        self: &Arc<Self>,
        queries: Vec<LiveQuery>,
        user: Option<Arc<EndUser>>,
        options: CallOptions,
    ) -> Result<Subscription, ServiceError> {
        let options = if user.is_some() { Visitor::options(options) } else { options };
        // An evaluation outlives the request that began it.
        let CallOptions { caller, keyspace, .. } = options;
        let options = CallOptions { caller, keyspace, ..CallOptions::default() };
        let admitted = self.admit(&queries, options);
        let opened = admitted.and_then(|()| Subscription::new(self, queries, user, options));
        self.router.admission.admitted(opened)
    }

    /// A run once it has ended, or as it is when the wait is over.
    ///
    /// # Errors
    /// Those of [`ObjectFront::run`] and of a waiting query.
    pub async fn await_run(
        &self,
        id: &RunId,
        wait: Option<Duration>,
        options: CallOptions,
    ) -> Result<WorkflowRun, ServiceError> {
        let (key, wait) = (id.key.as_bytes(), wait.unwrap_or(DEFAULT_WAIT));
        let room = self.waits.admit(key, id.name.as_bytes(), id.object_type.len(), wait, options);
        let _room = self.router.admission.admitted(room)?;
        let until = Instant::now() + ending_before(options.deadline, wait);
        let (pace, mut index) = (self.paces.of(options.keyspace), 0);
        let (mut pause, mut is_long) = (SHORTEST_INTERVAL, false);
        loop {
            index = self.waits.index_unless_stopped(key, index, until, options).await?;
            let rate = self.max_rate(options.keyspace);
            let goes_on = |run: &WorkflowRun| run.status == "running" && Instant::now() < until;
            let without_steps = || self.objects.run_from(id, u32::MAX, options);
            if !is_long || !goes_on(&pace.run(rate, without_steps).await?) {
                let run = pace.run(rate, || self.objects.run(id, options)).await?;
                if !goes_on(&run) {
                    return Ok(run);
                }
                is_long = run.json.len() > LONG_RUN_BYTES;
            }
            sleep(pause.min(until.saturating_duration_since(Instant::now()))).await;
            pause = LONGEST_RUN_INTERVAL.min(pause + pause / 8);
        }
    }

    /// The keyspace's rate quota; 0 for none.
    fn max_rate(&self, keyspace: KeyspaceId) -> u64 {
        let table = self.router.routing.table();
        table.keyspace(keyspace).map_or(0, |space| RestoreMark::split(space.quota.max_rate).1)
    }

    fn admit(&self, queries: &[LiveQuery], options: CallOptions) -> Result<(), ServiceError> {
        if let Some(caller) = options.caller {
            let table = self.router.routing.table();
            caller.check_opaque(&table.keyspace(options.keyspace)?.name, Role::Read)?;
        }
        if !(1..=MAX_QUERIES).contains(&queries.len()) {
            let limit = format!("1 to {MAX_QUERIES}");
            let message = format!("there are {} queries: a stream takes {limit}", queries.len());
            return Err(ServiceError::invalid("queries", &limit, &message));
        }
        let mut ids = BTreeSet::new();
        for (place, LiveQuery { id, .. }) in queries.iter().enumerate() {
            if id.len() > MAX_ID_BYTES || !ids.insert(id) {
                let limit = format!("unique, and at most {MAX_ID_BYTES} bytes long");
                let message = format!("queries[{place}].id must be {limit}");
                return Err(ServiceError::invalid("id", &limit, &message));
            }
        }
        Ok(())
    }
}

fn reserve(room: &Arc<Budget>, options: CallOptions, bytes: usize) -> Result<Permit, ServiceError> {
    room.take_for(Tenant(options.keyspace.0), bytes).ok_or_else(|| {
        let what = "the keyspace's live queries or their results take too much memory";
        ServiceError::exhausted(Bound::NodeRequestBytes.refusal(what))
    })
}
