//! Module uploads.
//!
//! Validating and compiling a module can take a minute of CPU time, so uploads run one at a time,
//! and waiting ones block no thread. An upload is cancelled at any stage when its caller gives up.
//! Only its compilation waits briefly for a retry, since a proxy may cut every attempt short. A rejected upload leaves nothing behind.
//!
//! A compiled module whose upload failed may still become known: its entry can be in meta's log. So
//! it stays until meta has answered whether it knows the module, and no other upload is compiled
//! meanwhile.

use std::{
    cell::Cell,
    collections::BTreeMap,
    path::Path,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use bytes::Bytes;
use raft_kv_common::bounds::Bound;
use raft_kv_engine::PluginFileError;
use raft_kv_peer::BAD_DISK;
use raft_kv_sandbox::{MAX_MODULE_BYTES, ModuleHash, PluginModule};
use raft_kv_storage::{Allowance, PluginId};
use raft_kv_topology::meta::{
    AddPlugin, Begin, Change, META_NAME, OperationId, Origin, PluginDescription, Request,
};
use tokio::{
    sync::{Mutex, MutexGuard, Semaphore},
    task,
    time::sleep,
};

use super::{PluginKeeper, Refused, Shipped, view::Plugin};
use crate::{
    CallOptions, ServiceError,
    admission::timed,
    meta_client::{AdminCall, Claim},
};

/// Between two looks at the disk's health during a compilation.
const POLL: Duration = Duration::from_millis(250);
/// A compilation without a caller goes on for this long, and its result is kept as long, unless another module waits.
const RETRIED_WITHIN: Duration = Duration::from_secs(10);

/// A fault of this node alone, after which clients try another.
pub(super) fn for_another_node(fault: &str) -> ServiceError {
    let reason = format!("{fault}; ask another node");
    ServiceError::ShardUnavailable { shard: META_NAME.to_owned(), reason }
}

/// The uploads of a node.
pub(super) struct Uploads {
    /// One permit per pending upload, each of which holds its module in memory.
    places: Semaphore,
    /// Held by the current upload until meta has registered it.
    turn: Mutex<()>,
    /// Held by the thread that checks a module, which can outlast the upload that it works for.
    checker: Arc<Mutex<()>>,
    /// The module that was last asked for, and its caller.
    latest: Arc<parking_lot::Mutex<(PluginId, Weak<()>)>>,
    /// Modules that the cluster may not know, with the time at which they were compiled here.
    unconfirmed: Arc<parking_lot::Mutex<BTreeMap<PluginId, Instant>>>,
}

impl Uploads {
    /// `most` limits concurrent uploads.
    pub(super) fn new(most: usize) -> Self {
        Uploads {
            places: Semaphore::new(most.min(Semaphore::MAX_PERMITS)),
            turn: Mutex::default(),
            checker: Arc::default(),
            latest: Arc::default(),
            unconfirmed: Arc::default(),
        }
    }
}

impl PluginKeeper {
    /// Validates, compiles, stores and registers a module, and starts the operation that
    /// distributes it to the nodes. Returns the operation's id and the plugin.
    ///
    /// # Errors
    /// If the module is refused, or another one has its name and version; nothing has changed then.
    pub async fn upload_plugin(
        &self,
        module: Bytes,
        request_id: u64,
    ) -> Result<(OperationId, Plugin), ServiceError> {
        let call = AdminCall::new(&self.meta_client, "upload", &[&module]);
        // A retry must not bring back a module that was deleted since.
        match call.claim(Ok(())).await? {
            Claim::Done(operation, plugin) => Ok((operation, plugin)),
            Claim::Pending(()) => call.commit(self.take_upload(module, request_id).await).await,
        }
    }

    /// Makes a module known to the cluster, and returns the command that begins its operation.
    async fn take_upload(
        &self,
        module: Bytes,
        request_id: u64,
    ) -> Result<(Change, Plugin), ServiceError> {
        if module.len() > MAX_MODULE_BYTES {
            let limit = format!("at most {MAX_MODULE_BYTES} bytes");
            let message =
                format!("the module has {} bytes, the limit is {MAX_MODULE_BYTES}", module.len());
            let message = Bound::ModuleBytes.refusal(&message);
            return Err(ServiceError::invalid("module", &limit, &message));
        }
        self.check_disk()?;
        let Ok(_place) = self.uploads.places.try_acquire() else {
            return Err(ServiceError::of_bound(Bound::Uploads));
        };
        self.admission.pacer.begin(self.admission.deadline(CallOptions::default())).await;
        self.check_interface(&module).await?;
        let turn = self.uploads.turn.lock().await;
        let compiled = self.compile(&turn, module.clone()).await?;
        self.confirm(&compiled, &module).await?;
        drop(turn);
        let plugin = Plugin::of(&compiled);
        let (name, version) = (plugin.name.clone(), plugin.version.clone());
        let request = Request::AddPlugin(AddPlugin { plugin: name, version });
        let begin = Begin::new(request, request_id, &Origin::Operator);
        Ok((Change::Begin(begin), plugin))
    }

    /// Makes a shipped plugin known to the cluster, unless `limits` are given and it does not start within
    /// them or refuses `config`. Concurrent calls wait for the first. They take no place, since
    /// they hold no module in memory.
    pub(crate) async fn upload_shipped(
        &self,
        shipped: &Shipped,
        limits: Option<Allowance>,
        config: Option<Bytes>,
    ) -> Result<(), ServiceError> {
        let PluginDescription { name, version, .. } = &shipped.description;
        let turn = self.uploads.turn.lock().await;
        if self.shipped_only(name, version).is_some() {
            self.check_disk()?;
            let compiled = self.compile(&turn, shipped.module.clone()).await?;
            if let Some(allowance) = limits {
                self.try_limits(compiled.hash().0, allowance, config.clone()).await?;
            }
            match self.confirm(&compiled, &shipped.module).await {
                // Another module has taken the name and version meanwhile.
                Err(ServiceError::Conflict { .. }) => {}
                outcome => return outcome,
            }
        }
        drop(turn);
        match limits {
            Some(allowance) => self.check_limits(name, version, allowance, config).await,
            None => Ok(()),
        }
    }

    async fn until_down(&self) {
        while !self.network.is_down() {
            sleep(POLL).await;
        }
    }

    fn check_disk(&self) -> Result<(), ServiceError> {
        if self.network.is_down() {
            return Err(for_another_node(&format!("node {}: {BAD_DISK}", self.info.node_id)));
        }
        if self.metrics.disks().is_nearly_full {
            let node = &self.info.node_id;
            let message = format!("the disk of node {node} is nearly full: make room first");
            return Err(ServiceError::Conflict { message });
        }
        Ok(())
    }

    /// Compiles an upload's module, which is unconfirmed then.
    async fn compile(
        &self,
        turn: &MutexGuard<'_, ()>,
        module: Bytes,
    ) -> Result<PluginModule, ServiceError> {
        // An earlier attempt may have compiled this one.
        let own = ModuleHash::of(&module).0;
        self.settle_unconfirmed(turn, |id, _| id == own).await?;
        let added = tokio::select! {
            added = self.add_module(module) => added,
            () = self.until_down() => Err(Refused::Node(BAD_DISK.to_owned())),
        };
        added.map_err(|error| match error {
            Refused::Module(reason) => {
                ServiceError::invalid("module", "a module that a node can run", &reason)
            }
            Refused::Node(reason) if self.meta.copy().nodes.len() > 2 => {
                for_another_node(&format!("node {}: {reason}", self.info.node_id))
            }
            Refused::Node(reason) => ServiceError::Internal(reason),
        })
    }

    /// Makes an unconfirmed module known to the cluster, or removes it if that is refused.
    async fn confirm(&self, compiled: &PluginModule, bytes: &[u8]) -> Result<(), ServiceError> {
        let made_known = self.make_plugin_known(compiled, bytes).await;
        let id = compiled.hash().0;
        let is_refused = matches!(made_known, Err(ServiceError::Conflict { .. }));
        if is_refused {
            self.remove_unknown(vec![id]).await;
        }
        if is_refused || made_known.is_ok() {
            self.uploads.unconfirmed.lock().remove(&id);
        }
        made_known
    }

    /// Validates, stores and compiles a module. Dropping the future cancels the work, unless a retry follows.
    pub(super) async fn add_module(&self, module: Bytes) -> Result<PluginModule, Refused> {
        let plugins = Arc::clone(self.machine.plugins());
        // Dropped with this future, which tells the blocking thread to stop.
        let caller = Arc::new(());
        let (own, waits) = (ModuleHash::of(&module).0, Arc::downgrade(&caller));
        let latest = Arc::clone(&self.uploads.latest);
        *latest.lock() = (own, Weak::clone(&waits));
        let checker = Arc::clone(&self.uploads.checker).lock_owned().await;
        let unconfirmed = Arc::clone(&self.uploads.unconfirmed);
        let add = move || -> Result<PluginModule, PluginFileError> {
            let _checker = checker;
            let awaited = Cell::new(Instant::now());
            let is_wanted = || {
                let (asked, retry) = latest.lock().clone();
                if waits.strong_count() > 0 || (asked == own && retry.strong_count() > 0) {
                    awaited.set(Instant::now());
                    return true;
                }
                asked == own && awaited.get().elapsed() < RETRIED_WITHIN
            };
            let id = plugins.add_wanted(&module, Path::new("the module"), &is_wanted)?;
            // On this thread, since the caller may have left.
            unconfirmed.lock().insert(id, Instant::now());
            plugins.module(&id)
        };
        let pacer = self.admission.pacer();
        let add = move || {
            let (added, cpu_time) = timed(add);
            pacer.charge(cpu_time);
            added
        };
        let added = task::spawn_blocking(add).await.map_err(|e| Refused::Node(e.to_string()));
        drop(caller);
        Ok(added??)
    }

    /// Removes the modules of failed uploads, unless an upload is under way or a retry may follow.
    pub(super) async fn remove_unconfirmed(&self) {
        let Ok(turn) = self.uploads.turn.try_lock() else { return };
        let is_recent = |_, compiled: Instant| compiled.elapsed() < RETRIED_WITHIN;
        if let Err(error) = self.settle_unconfirmed(&turn, is_recent).await {
            tracing::debug!("cannot tell whether the cluster knows an uploaded module: {error}");
        }
    }

    /// Removes the unconfirmed modules that the cluster does not know, but for the kept ones. Fails if meta does not answer.
    async fn settle_unconfirmed(
        &self,
        _turn: &MutexGuard<'_, ()>,
        is_kept: impl Fn(PluginId, Instant) -> bool,
    ) -> Result<(), ServiceError> {
        let mut unconfirmed = self.uploads.unconfirmed.lock().clone();
        unconfirmed.retain(|id, compiled| !is_kept(*id, *compiled));
        for id in unconfirmed.into_keys() {
            let is_known = self.meta.copy().plugins.contains_key(&id);
            if !is_known {
                // The copy may lag. This goes through meta's log, behind the upload's own entry.
                match self.tell_have(&id, String::new()).await {
                    Ok(()) => {}
                    Err(ServiceError::NotFound { .. }) => self.remove_unknown(vec![id]).await,
                    Err(error) => return Err(error),
                }
            }
            self.uploads.unconfirmed.lock().remove(&id);
        }
        Ok(())
    }

    /// Removes modules that meta has forgotten. Returns false if an upload in progress prevents it.
    pub(super) async fn remove_forgotten(&self, mut modules: Vec<PluginId>) -> bool {
        if modules.is_empty() {
            return true;
        }
        // Between two attempts of an upload, only its compilation and then its module show it.
        let (Ok(_turn), Ok(_checker)) =
            (self.uploads.turn.try_lock(), self.uploads.checker.try_lock())
        else {
            return false;
        };
        modules.retain(|id| !self.uploads.unconfirmed.lock().contains_key(id));
        self.remove_unknown(modules).await;
        true
    }

    /// Removes those of these modules that neither the cluster knows nor a shard here runs.
    async fn remove_unknown(&self, modules: Vec<PluginId>) {
        let copy = self.meta.copy().clone();
        let machine = Arc::clone(&self.machine);
        let remove = move || {
            let shards = machine.shards();
            let is_run = |id: &PluginId| shards.iter().any(|shard| shard.record().plugin == *id);
            for id in modules.iter().filter(|id| !copy.plugins.contains_key(*id) && !is_run(id)) {
                machine.plugins().remove(id);
            }
        };
        // Removal may block on a compilation in progress.
        if let Err(error) = task::spawn_blocking(remove).await {
            tracing::warn!("cannot remove modules that nobody needs: {error}");
        }
    }

    /// The modules that are stored here and were not loaded since the node started, unless one is just
    /// being uploaded.
    pub(super) fn idle_modules(&self) -> Option<Vec<PluginId>> {
        let _turn = self.uploads.turn.try_lock().ok()?;
        let plugins = self.machine.plugins();
        Some(plugins.stored().into_iter().filter(|id| plugins.loaded(id).is_none()).collect())
    }
}
