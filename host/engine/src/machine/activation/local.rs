//! An activation without a node, for the tests of a plugin. The rows are copied into a scratch
//! database, where they get a shard's trial, check and migration.

use std::{collections::BTreeSet, path::Path, sync::Arc};

use bytes::Bytes;
use raft_kv_interface::Interface;
use raft_kv_sandbox::{MemoryStorage, PluginEngine, PluginModule, PluginStorage, without_log};
use raft_kv_storage::{
    Allowance, ApplyState, Overlay, ReadView, ShardDescriptor, Slot, Storage, StorageOptions,
    WriteSet,
};
use raft_kv_topology::meta::Activation;
use raft_lite::Index;

use super::{AnyError, Check, ExecutorPool, Switch, limits_of, try_limits};

/// A version of a plugin with its settings.
#[non_exhaustive]
pub struct LocalPlugin<'a> {
    pub module: &'a PluginModule,
    pub interface: Option<&'a Interface>,
    pub allowance: Allowance,
    pub config: Bytes,
}

/// A switch of a keyspace that is one shard.
#[non_exhaustive]
pub struct LocalSwitch<'a> {
    pub from: LocalPlugin<'a>,
    pub to: LocalPlugin<'a>,
    pub index: u64,
    pub time_ms: u64,
    pub allow_breaking: bool,
    pub slots: u32,
}

/// Why a switch did not take place.
#[non_exhaustive]
pub struct LocalRefusal {
    pub reason: String,
    pub breaks: Vec<String>,
}

type Tried = Result<Option<LocalRefusal>, AnyError>;

impl<'a> LocalSwitch<'a> {
    /// A switch of one slot at this log index and time. It refuses breaking changes.
    pub fn new(from: LocalPlugin<'a>, to: LocalPlugin<'a>, index: u64, time_ms: u64) -> Self {
        LocalSwitch { from, to, index, time_ms, allow_breaking: false, slots: 1 }
    }

    /// Migrates `rows`, unless the switch is refused. `scratch` is an empty folder.
    ///
    /// # Errors
    /// If this machine cannot try it.
    pub fn run(&self, engine: &PluginEngine, rows: &mut MemoryStorage, scratch: &Path) -> Tried {
        let executors = ExecutorPool::new(engine.clone(), 1);
        let mut refusal = self.to.try_settings(&executors)?;
        if refusal.is_none() && self.from.module.hash() != self.to.module.hash() {
            refusal = self.migrate(&executors, &copy(rows, scratch)?, rows)?;
        }
        if refusal.is_none() && self.to.module.info().takes_wakes {
            for slot in slots_in(rows) {
                rows.begin(slot);
                rows.wake_at(0)?;
                rows.seal();
            }
        }
        Ok(refusal)
    }

    fn migrate(
        &self,
        executors: &ExecutorPool,
        view: &ReadView,
        rows: &mut MemoryStorage,
    ) -> Tried {
        let mut state = ApplyState { time_ms: self.time_ms, ..ApplyState::INITIAL };
        state.applied.index = Index(self.index);
        let (before, record) = (&self.from.shard(self.slots), &self.to.shard(self.slots));
        let (from, to) = (self.from.module, self.to.module);
        let switch = Switch { record, before, from, to, state, entropy: None, force: false };
        if let Some(refusal) = without_log(|| self.rehearse(&switch, executors, view))? {
            return Ok(Some(refusal));
        }
        let mut overlay = Overlay::new(view.clone());
        if let Err(reason) = switch.carry_over(executors, view, &mut overlay)? {
            return Ok(Some(refused(&reason)));
        }
        for slot in slots_in(rows) {
            for (key, value) in overlay.writes(Slot(slot)) {
                rows.set(slot, key, value.map(<[u8]>::to_vec));
            }
        }
        Ok(None)
    }

    fn rehearse(&self, switch: &Switch<'_>, executors: &ExecutorPool, view: &ReadView) -> Tried {
        if let Err(reason) = switch.trial(executors, view)?.outcome {
            return Ok(Some(refused(&reason)));
        }
        let (interfaces, mut resume) = ([self.from.interface, self.to.interface], Vec::new());
        loop {
            match switch.check(executors, view, interfaces, false, &resume)? {
                Err(reason) => return Ok(Some(refused(&reason))),
                Ok(Check { refusal: Some(reason), .. }) => return Ok(Some(refused(&reason))),
                Ok(check) if !check.resume.is_empty() => resume = check.resume,
                Ok(check) if check.breaks.is_empty() || self.allow_breaking => return Ok(None),
                Ok(check) => {
                    let reason =
                        "the switch has breaking changes: fix them, or pass `allowBreaking`"
                            .to_owned();
                    return Ok(Some(LocalRefusal { reason, breaks: check.breaks }));
                }
            }
        }
    }
}

impl<'a> LocalPlugin<'a> {
    /// `interface` must be the module's. A byte-level plugin has none.
    pub fn new(
        module: &'a PluginModule,
        interface: impl Into<Option<&'a Interface>>,
        allowance: Allowance,
        config: Bytes,
    ) -> Self {
        LocalPlugin { module, interface: interface.into(), allowance, config }
    }

    fn shard(&self, slots: u32) -> ShardDescriptor {
        let (allowance, config) = (self.allowance, self.config.clone());
        let mut shard = ShardDescriptor { allowance, config, ..ShardDescriptor::default() };
        shard.name = "the keyspace".to_owned();
        shard.keyspace.slots = slots;
        shard.slots = vec![shard.keyspace.range()];
        shard
    }

    fn try_settings(&self, executors: &ExecutorPool) -> Tried {
        let (Allowance { fuel, memory_bytes, .. }, config) =
            (self.allowance, Some(self.config.clone()));
        let asked = Activation { fuel, memory_bytes, config, ..Activation::default() };
        if let Err(reason) = asked.check_limits() {
            return Ok(Some(refused(&reason)));
        }
        if let Some(reason) = try_limits(executors, self.module, self.allowance)? {
            return Ok(Some(refused(&reason)));
        }
        let (limits, config) = (limits_of(self.allowance), self.config.clone());
        let reason =
            executors.run(|executor| executor.validate_config(self.module, &limits, config))?;
        Ok(reason.as_ref().map(refused))
    }
}

fn refused(reason: &impl ToString) -> LocalRefusal {
    LocalRefusal { reason: reason.to_string(), breaks: Vec::new() }
}

fn slotted(rows: &MemoryStorage) -> impl Iterator<Item = (u32, &[u8], &[u8])> {
    rows.rows().iter().filter_map(|(key, value)| {
        let (slot, key) = key.split_first_chunk()?;
        Some((u32::from_be_bytes(*slot), key, value.as_slice()))
    })
}

fn slots_in(rows: &MemoryStorage) -> BTreeSet<u32> {
    slotted(rows).map(|(slot, ..)| slot).collect()
}

fn copy(rows: &MemoryStorage, folder: &Path) -> Result<ReadView, AnyError> {
    let (storage, mut writes) =
        (Storage::open(folder, StorageOptions::default())?, WriteSet::new());
    for (slot, key, value) in slotted(rows) {
        writes.put_row(Slot(slot), key, value);
    }
    storage.write(writes)?;
    Ok(ReadView::Latest(Arc::new(storage)))
}
