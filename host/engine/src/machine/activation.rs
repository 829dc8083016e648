//! Switches a shard to another plugin and migrates ("carries over") its state.
//!
//! The newer of two versions knows both layouts, so its `migrate` runs in both directions. Its
//! writes are stored atomically with the new record. Its work is bounded, because the shard applies
//! no other entry meanwhile and all writes are held in memory.

mod carriers;
mod check;
mod conversions;
mod findings;
mod fork;
mod letters;
mod local;
mod page;
mod plan;
mod retreat;
mod rows;
mod runs;
mod sample;
pub(super) mod sdk_rows;
mod trial;

use std::{any::Any, ops::ControlFlow, sync::Arc, time::Instant};

use bytes::Bytes;
use raft_kv_sandbox::{
    Accounting, BatchOutcome, Call, FailureKind, ModuleHash, PluginFailure, PluginModule, Seed,
};
use raft_kv_storage::{
    Allowance, ApplyState, Overlay, OwnedSnapshot, PluginId, ReadView, ScanBounds, ShardDescriptor,
    Slot, StorageError, WriteSet,
};
use raft_lite::{Entry, GroupId, Tenant};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    Machine, OverlayStorage, Shard, ShardChange, ShardPlugin, environment_of,
    executors::ExecutorPool, limits_of, plugins::Readiness,
};
use plan::{Migration, Plan};

pub use check::Check;
pub(super) use fork::{ForkSwitch, Migrated};
pub use local::{LocalPlugin, LocalRefusal, LocalSwitch};
pub use retreat::Retreat;
pub use sample::RowSample;
pub use trial::Trial;

/// Fuel limit for migrating one shard: a few seconds' worth.
pub(super) const MAX_FUEL: u64 = 4_000_000_000;
/// Rows that it may write.
pub(super) const MAX_ROWS: u64 = 500_000;
/// Bytes of keys and values that it may write.
pub(super) const MAX_BYTES: u64 = 256 << 20;

const NUMBER_IT: &str = "give the data layout a number, or check the versions in `migrate`";
const UPGRADE_GRADUALLY: &str = "convert the rows in the background (`Step::gradual` in the SDK; see \
                                 Long migrations in docs/live-plugins.md)";
const ROLL_BACK_GRADUALLY: &str = "first activate a version of the present layout whose steps are \
                                   gradual, built with the SDK of this release";

type AnyError = Box<dyn std::error::Error>;

/// Statistics of a shard's migration, or of a dry run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CarriedOver {
    /// Non-empty slots that `migrate` ran on.
    pub slots: u64,
    /// Rows it wrote.
    pub rows: u64,
    /// Bytes of keys and values it wrote.
    pub bytes: u64,
    /// Fuel it used.
    pub fuel: u64,
    /// Microseconds it took.
    pub micros: u64,
}

/// Why a shard's state cannot be migrated. All replicas get the same error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotCarriedOver {
    /// The new plugin is a different one and exports no `migrate`.
    #[error(
        "the shard has data of plugin {from}, and {to} exports no `migrate` to carry it over: \
         activate it on an empty shard, or with --force if it can live with that data"
    )]
    Foreign {
        /// The plugin whose data it is.
        from: String,
        /// The plugin that is to be activated.
        to: String,
    },
    /// Another plugin, whose manifest does not name the present one.
    #[error(
        "the shard has data of plugin {from}, and {to} does not declare that it takes that over: \
         declare it (`takes-over`), activate it on an empty shard, or use force"
    )]
    Undeclared {
        /// The plugin whose data it is.
        from: String,
        /// The plugin that is to be activated.
        to: String,
    },
    /// The layouts differ, and there is no migration between them.
    #[error(
        "the data has layout {from} and needs layout {to}, but the version with the higher layout \
         exports no `migrate`: add it, or use force to leave the rows as they are"
    )]
    NoSteps {
        /// The layout of the data.
        from: u32,
        /// The layout of the version that is to be activated.
        to: u32,
    },
    /// A version without a layout number follows one that has changed the layout.
    #[error(
        "{older} has a layout number, and the newer {newer} has none: give it one, or use force to \
         leave the rows as they are"
    )]
    NumberDropped {
        /// The version with the number.
        older: String,
        /// The version without.
        newer: String,
    },
    /// A version without a layout number may have run some of the steps already.
    #[error(
        "{plugin} migrates without a layout number, so a step might run twice: go through a version \
         that stores the same data as layout 1, or use force to count its data as layout 1"
    )]
    UnknownLayout {
        /// That version.
        plugin: String,
    },
    /// A migration without layout numbers seems to run a second time.
    #[error(
        "`migrate` would change rows between {from} and {to}, and seems to repeat an earlier \
         migration: {NUMBER_IT}; or use force if the rows are to change"
    )]
    Repeated {
        /// The version that runs.
        from: String,
        /// The version that is to be activated.
        to: String,
    },
    /// Such a migration failed in a patch release.
    #[error("{0}; it also runs for a patch release: {NUMBER_IT}")]
    FailedAgain(Box<NotCarriedOver>),
    /// No instance can start within the requested limits.
    #[error("no instance of {plugin} can start within these limits: {failure}")]
    NeverStarts {
        /// Name and version of the plugin.
        plugin: String,
        failure: PluginFailure,
    },
    /// It fails before it gets a command.
    #[error("every command of {plugin} would fail within these limits: {failure}")]
    TakesNoCommand {
        /// Name and version of the plugin.
        plugin: String,
        failure: PluginFailure,
    },
    /// `migrate` failed.
    #[error("`migrate` of {by} failed in slot {slot}: {failure}")]
    Failed {
        /// Name and version of the migrating plugin.
        by: String,
        slot: u32,
        failure: PluginFailure,
    },
    /// One slot used most of the fuel, and did not finish.
    #[error(
        "`migrate` of {by} ran out of fuel in slot {slot}, which used most of the shard's \
         allowance: check it for an endless loop, or {advice}"
    )]
    Endless {
        /// Name and version of the migrating plugin.
        by: String,
        slot: u32,
        /// Another way to migrate.
        advice: &'static str,
    },
    /// The migration exceeds a limit within a single slot.
    #[error(
        "`migrate` of {by} {does} in slot {slot} alone, allowed are {limit}, and a slot cannot be \
         split: {advice}"
    )]
    SlotTooLarge {
        /// Name and version of the migrating plugin.
        by: String,
        slot: u32,
        /// The excess in words, such as "writes more rows".
        does: &'static str,
        limit: u64,
        /// Another way to migrate.
        advice: &'static str,
    },
    /// The migration exceeds a limit for the whole shard.
    #[error(
        "`migrate` of {by} {does} in this shard, allowed are {limit}: split the shard first, or \
         {advice}"
    )]
    TooMuch {
        /// Name and version of the migrating plugin.
        by: String,
        /// The excess in words, such as "writes more rows".
        does: &'static str,
        limit: u64,
        /// Another way to migrate.
        advice: &'static str,
    },
}

/// A shard's plugin after a switch, and the hash of the migration's writes.
pub(super) struct Switched {
    pub(super) plugin: ShardPlugin,
    pub(super) hash: u64,
    /// Whether `migrate` wrote a row of the plugin.
    pub(super) has_migrated: bool,
}

impl Machine {
    /// Gets the already prepared plugin that `after` names, and migrates the state into `writes`.
    ///
    /// # Errors
    /// The outer error stops the replica; the inner one is the entry's outcome.
    pub(super) fn switch(
        &self,
        shard: &Shard,
        after: &ShardDescriptor,
        (state, entropy): (ApplyState, Option<[u8; 16]>),
        force: bool,
        writes: &mut WriteSet,
    ) -> Result<Result<Switched, String>, AnyError> {
        let module = self.plugins.module(&after.plugin)?;
        let from = shard.module().ok_or("it has no plugin")?;
        let view = ReadView::Latest(Arc::clone(&self.storage));
        let before = &shard.record.shard;
        let switch = Switch { record: after, before, from, to: &module, state, entropy, force };
        if let Some(refusal) = switch.strands_messages(&view)? {
            return Ok(Err(refusal));
        }
        let mut overlay = Overlay::new(view.clone());
        let carried = match switch.carry_over(&self.appliers, &view, &mut overlay)? {
            Ok(carried) => carried,
            Err(refusal) => return Ok(Err(refusal.to_string())),
        };
        let hashes = overlay.take_write_hashes();
        let hash =
            hashes.iter().fold(0, |hash, written| xxh3_64_with_seed(&written.to_le_bytes(), hash));
        overlay.drain_into(writes);
        tracing::info!(
            group = after.group.0,
            "shard {} runs {module} instead of {from} from index {} on; carried over {} rows \
             of {} slots in {} µs",
            after.name,
            state.applied.index,
            carried.rows,
            carried.slots,
            carried.micros
        );
        let plugin = ShardPlugin::new(&self.plugins, module, after.allowance);
        *plugin.tally.lock() = shard.tally().successor();
        Ok(Ok(Switched { plugin, hash, has_migrated: carried.rows > 0 }))
    }

    /// Whether locks prevent a switch. It would neither convert nor count the writes that they hold.
    pub(super) fn switch_meets_locks(
        &self,
        shard: &Shard,
        to: &PluginId,
    ) -> Result<bool, AnyError> {
        if !carriers::Carrier::ALL.iter().any(|carrier| carrier.delays_migration(shard)) {
            return Ok(false);
        }
        let (from, to) = (shard.module().ok_or("it has no plugin")?, self.plugins.module(to)?);
        let Plan { migration, objection } = Plan::of(from, &to);
        let is_other = plan::manifest(from).name != plan::manifest(&to).name;
        Ok(migration.is_some() || objection.is_some() || is_other)
    }

    /// Why a shard change cannot be applied yet: the plugin that it activates is not ready.
    pub(super) fn lacks_for_change(&self, group: GroupId, entry: &Entry) -> Option<String> {
        // A change for another epoch has no effect, so it needs no plugin.
        self.shard(group).filter(|shard| shard.record.epoch.0 == entry.epoch)?;
        let plugin = ShardChange::decode(&entry.structural).ok()?.plugin()?;
        match self.plugins.prepare(&plugin, None) {
            Readiness::Ready => None,
            Readiness::UnderWay => Some(format!("plugin {} is compiled", ModuleHash(plugin))),
            Readiness::Failed(reason) => Some(reason),
        }
    }

    /// Why a module could run no command within an allowance, if so.
    ///
    /// # Errors
    /// If this node cannot try it.
    pub fn try_limits(
        &self,
        module: &PluginModule,
        allowance: Allowance,
    ) -> Result<Option<NotCarriedOver>, AnyError> {
        try_limits(&self.long_readers, module, allowance)
    }

    /// Dry-runs a plugin switch on the shard's current state.
    ///
    /// # Errors
    /// If this node cannot try it.
    pub fn try_switch(
        &self,
        group: GroupId,
        plugin: &PluginId,
        allowance: Allowance,
        config: Bytes,
        force: bool,
    ) -> Result<Trial, AnyError> {
        self.on_snapshot(group, plugin, |switch, view| {
            match self.try_limits(switch.to, allowance)? {
                Some(NotCarriedOver::TakesNoCommand { .. }) if force => {}
                Some(refusal) => return Ok(refusal.into()),
                None => {}
            }
            let record = ShardDescriptor { allowance, config, ..switch.before.clone() };
            Switch { record: &record, force, ..switch }.trial(&self.long_readers, view)
        })
    }

    /// Gives `work` a snapshot of a shard, and its switch to a plugin with the present limits.
    fn on_snapshot<T>(
        &self,
        group: GroupId,
        plugin: &PluginId,
        work: impl FnOnce(Switch<'_>, &ReadView) -> Result<T, AnyError>,
    ) -> Result<T, AnyError> {
        let module = self.plugins.module(plugin)?;
        let snapshot = Arc::new(OwnedSnapshot::new(Arc::clone(&self.storage)));
        let gone = || format!("this node has no replica of group {group}");
        let shard = self.shard(group).ok_or_else(gone)?;
        if shard.is_switching() {
            return Err("the shard's plugin is being changed".into());
        }
        let from = shard.module().ok_or("it has no plugin")?;
        let (record, state) = (&shard.record.shard, shard.applied());
        let switch = Switch {
            record,
            before: record,
            from,
            to: &module,
            state,
            entropy: None,
            force: false,
        };
        work(switch, &ReadView::Snapshot(snapshot))
    }
}

fn try_limits(
    executors: &ExecutorPool,
    module: &PluginModule,
    allowance: Allowance,
) -> Result<Option<NotCarriedOver>, AnyError> {
    let (limits, plugin) = (limits_of(allowance), module.to_string());
    if let Err(failure) = executors.run(|executor| executor.try_start(module, &limits))? {
        return Ok(Some(NotCarriedOver::NeverStarts { plugin, failure }));
    }
    let failure = executors.run(|executor| executor.try_first_call(module, &limits))?;
    Ok(failure.map(|failure| NotCarriedOver::TakesNoCommand { plugin, failure }))
}

/// A switch of a shard from one plugin to another.
struct Switch<'a> {
    record: &'a ShardDescriptor,
    /// The shard as `from` runs it.
    before: &'a ShardDescriptor,
    from: &'a PluginModule,
    to: &'a PluginModule,
    /// The apply state at the activation entry.
    state: ApplyState,
    /// The entropy of the activation entry.
    entropy: Option<[u8; 16]>,
    force: bool,
}

impl Switch<'_> {
    /// Migrates the state in `view`, writing to the overlay.
    fn carry_over(
        &self,
        executors: &ExecutorPool,
        view: &ReadView,
        overlay: &mut Overlay,
    ) -> Result<Result<CarriedOver, NotCarriedOver>, AnyError> {
        let started = Instant::now();
        let mut done = CarriedOver::default();
        let Plan { migration, objection } = Plan::of(self.from, self.to);
        if let Some(objection) = objection.filter(|_| !self.force)
            && self.has_data(view)?
        {
            return Ok(Err(objection));
        }
        let Some(migration) = migration else { return Ok(Ok(done)) };
        // The limits of a switch are versioned by `Accounting`.
        let (Accounting::V1 | Accounting::V2) = migration.module.info().manifest.accounting;
        let advice = if migration.is_upgrade { UPGRADE_GRADUALLY } else { ROLL_BACK_GRADUALLY };
        for (position, slot) in slots_with_data(self.record, view).enumerate() {
            let slot = slot?;
            let shown = self.record.keyspace.relative(slot);
            let call = self.call(slot, position, migration.request.clone());
            let (by, left) = (migration.module.to_string(), MAX_FUEL.saturating_sub(done.fuel));
            let fuel =
                match self.migrate_slot(executors, &migration, (call, left), view, overlay)? {
                    Ok(fuel) => fuel,
                    Err(failure) if failure.kind != FailureKind::OutOfFuel => {
                        return Ok(Err(NotCarriedOver::Failed { by, slot: shown, failure }));
                    }
                    // A split would gain this slot only the fuel that the earlier ones used.
                    Err(_) if done.fuel < MAX_FUEL / 10 => {
                        return Ok(Err(NotCarriedOver::Endless { by, slot: shown, advice }));
                    }
                    Err(_) => {
                        let (does, limit) = ("uses more fuel", MAX_FUEL);
                        return Ok(Err(NotCarriedOver::TooMuch { by, does, limit, advice }));
                    }
                };
            let (rows, bytes) = overlay.written(slot);
            if let Some((does, limit)) = excess(rows, bytes) {
                return Ok(Err(NotCarriedOver::SlotTooLarge {
                    by,
                    slot: shown,
                    does,
                    limit,
                    advice,
                }));
            }
            done.slots += 1;
            done.rows += rows;
            done.bytes += bytes;
            done.fuel += fuel;
            if let Some((does, limit)) = excess(done.rows, done.bytes) {
                return Ok(Err(NotCarriedOver::TooMuch { by, does, limit, advice }));
            }
        }
        done.micros = started.elapsed().as_micros() as u64;
        Ok(Ok(done))
    }

    /// Runs one `migrate` call with the given fuel. Returns the fuel used.
    fn migrate_slot(
        &self,
        executors: &ExecutorPool,
        migration: &Migration<'_>,
        (mut call, fuel): (Call, u64),
        view: &ReadView,
        overlay: &mut Overlay,
    ) -> Result<Result<u64, PluginFailure>, AnyError> {
        let module = migration.module;
        let mut limits = limits_of(self.record.allowance);
        if module.hash() == self.from.hash() {
            // The outgoing version runs `migrate`, and may need more memory than the incoming one.
            limits.memory_bytes =
                limits.memory_bytes.max(limits_of(self.before.allowance).memory_bytes);
            // It may not understand the other version's configuration.
            call.environment = environment_of(self.before);
        }
        let tenant = Tenant(self.record.keyspace.id.0);
        let taken = std::mem::replace(overlay, Overlay::new(view.clone()));
        let storage = Box::new(OverlayStorage(taken));
        let BatchOutcome { mut results, storage, fuel, .. } = executors
            .run_for(tenant, |executor| executor.migrate(module, &limits, fuel, call, storage))?;
        let storage: Box<dyn Any> = storage;
        let storage = storage.downcast::<OverlayStorage>();
        *overlay = storage.expect("the executor gives back what it was given").0;
        Ok(results.pop().transpose().map(|_| fuel))
    }

    /// Refuses an unforced switch to another plugin while the shard has messages. No `migrate` converts those.
    fn strands_messages(&self, view: &ReadView) -> Result<Option<String>, StorageError> {
        let [from, to] = [self.from, self.to].map(|module| &module.info().manifest.name);
        let strands =
            !self.force && from != to && super::contents::has_messages(self.record, view)?;
        Ok(strands.then(|| {
            format!(
                "the shard has waiting messages or dead letters of plugin {from}: let them finish, \
                 drop them with `raft-kv-client outbox drop`, or use force to leave them to {to}"
            )
        }))
    }

    fn has_data(&self, view: &ReadView) -> Result<bool, StorageError> {
        Ok(slots_with_data(self.record, view).next().transpose()?.is_some())
    }

    fn call(&self, slot: Slot, position: usize, payload: Bytes) -> Call {
        let (index, position) = (self.state.applied.index, position as u32);
        Call {
            slot: slot.0,
            environment: environment_of(self.record),
            index: self.record.shown_index(index),
            time_ms: self.state.time_ms,
            position,
            generation: self.record.lineage.generation.0,
            seed: Seed::At { group: self.record.group.0, index: index.0, position }
                .with_entropy(self.entropy),
            payload,
            key: None,
            caller: None,
            is_wake: false,
            may_take_turn: false,
        }
    }
}

/// The slots of a shard in which its plugin has stored anything.
pub(super) fn slots_with_data(
    record: &ShardDescriptor,
    view: &ReadView,
) -> impl Iterator<Item = Result<Slot, StorageError>> {
    let slots = record.slots.iter().flat_map(|range| range.slots());
    slots.filter_map(|slot| {
        let mut has_data = false;
        let looked = view.scan(&ScanBounds::new(slot, b"", None, false), &mut |_, _| {
            has_data = true;
            ControlFlow::Break(())
        });
        match looked {
            Ok(()) => has_data.then_some(Ok(slot)),
            Err(error) => Some(Err(error)),
        }
    })
}

/// The description and value of the limit that a migration exceeded, if any.
fn excess(rows: u64, bytes: u64) -> Option<(&'static str, u64)> {
    match () {
        () if rows > MAX_ROWS => Some(("writes more rows", MAX_ROWS)),
        () if bytes > MAX_BYTES => Some(("writes more bytes", MAX_BYTES)),
        () => None,
    }
}
