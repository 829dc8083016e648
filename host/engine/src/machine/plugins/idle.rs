//! An idle module keeps only its file. The next use compiles it again, so releasing a module too
//! early costs only time.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use raft_kv_sandbox::{Executor, ModuleHash, PluginModule};
use raft_kv_storage::PluginId;

use super::{Attempt, Loaded, PluginFileError, PluginStore, remove_with_draft};
use crate::machine::Machine;

/// A module stays this long after it was last asked for, which bridges the steps of a dry run or a replay.
const KEPT_FOR: Duration = Duration::from_secs(10);

impl Loaded {
    /// Gives the module, so that it can be freed without the lock.
    pub(super) fn unload(&mut self, id: &PluginId) -> Option<PluginModule> {
        self.meters.remove(id);
        self.whole.remove(id);
        self.damaged.remove(id);
        self.awaited.remove(id);
        self.asked.remove(id);
        self.modules.remove(id)
    }

    fn is_asked_for(&self, id: &PluginId) -> bool {
        self.asked.get(id).is_some_and(|at| at.elapsed() < KEPT_FOR)
    }
}

impl PluginStore {
    /// Stores a module that the cluster has accepted, without compiling it.
    #[doc(hidden)]
    pub fn add_idle(&self, bytes: &[u8]) -> Result<(), PluginFileError> {
        let (ModuleHash(id), _turn) = (ModuleHash::of(bytes), self.compiling.lock());
        self.write(&id, bytes)
            .map_err(|source| PluginFileError::Io { path: self.path(&id), source })
    }

    /// Whether a module's file was intact when it was last read.
    #[doc(hidden)]
    pub fn was_intact(&self, id: &PluginId) -> bool {
        self.loaded.lock().intact.contains(id)
    }

    /// The modules that a replica waits for.
    #[doc(hidden)]
    pub fn awaited(&self) -> Vec<PluginId> {
        let loaded = self.loaded.lock();
        loaded.awaited.keys().copied().filter(|id| loaded.is_asked_for(id)).collect()
    }

    /// Waits until one of those could not be loaded. For one caller.
    #[doc(hidden)]
    pub async fn until_lacking(&self) {
        self.lacking.notified().await;
    }

    /// Has a module compiled in the background. Gives the time since that began, until it has ended or failed.
    #[doc(hidden)]
    pub fn revive(self: &Arc<Self>, id: &PluginId) -> Option<Duration> {
        // A new attempt would hide the failure from the caller.
        if !matches!(self.loaded.lock().awaited.get(id), Some(Attempt::Failed { .. })) {
            self.prepare(id, None);
        }
        match self.loaded.lock().awaited.get(id)? {
            Attempt::UnderWay { since } => Some(since.elapsed()),
            Attempt::Failed { .. } => None,
        }
    }

    /// Whether [`PluginStore::release`] may find something to do. It reads no file.
    #[doc(hidden)]
    pub fn can_release(&self, id: &PluginId) -> bool {
        let loaded = self.loaded.lock();
        !loaded.is_asked_for(id) && (loaded.asked.contains_key(id) || !loaded.released.contains(id))
    }

    /// Drops a module's compiled code and counters, unless it was just asked for or the compiler is busy.
    /// Gives the module if it was loaded.
    #[doc(hidden)]
    pub fn release(&self, id: &PluginId) -> Option<PluginModule> {
        let _turn = self.compiling.try_lock()?;
        let mut loaded = self.loaded.lock();
        if loaded.is_asked_for(id) {
            return None;
        }
        let module = loaded.unload(id);
        loaded.released.insert(*id);
        drop(loaded);
        remove_with_draft(self.artifact_path(id));
        module
    }
}

impl Machine {
    /// Drops the instances of released and removed modules, except in executors that are in use.
    #[doc(hidden)]
    pub fn drop_stale_instances(&self) {
        let loaded = BTreeSet::from_iter(self.plugins.loaded.lock().modules.keys().copied());
        let tidy = |executor: &mut Executor| executor.retain(&|hash| loaded.contains(&hash.0));
        self.appliers.each_idle(tidy);
        self.long_readers.each_idle(tidy);
        self.inline_readers.each_idle(tidy);
        self.helpers.each_idle(tidy);
        self.residents.retain(&|hash| loaded.contains(&hash.0));
    }
}
