//! Converts copies of stored rows, a page at a time, with a module's own `migrate` and wakes.
//!
//! That gives the real result only for steps that see one row at a time: gradual ones, and those of objects.

use std::{collections::BTreeMap, ops::ControlFlow};

use bytes::Bytes;
use raft_kv_sandbox::{Call, Limits, MemoryStorage, PluginFailure, PluginModule, without_log};
use raft_kv_storage::{ReadView, ScanBounds, Slot, StorageError, data_key};
use raft_lite::Tenant;

use super::{
    AnyError, ExecutorPool, MAX_FUEL, Switch, limits_of,
    plan::Migration,
    sdk_rows::{MARKER_KEY, Marker, call_key, is_index_state},
};

/// One wake of a gradual step converts a page of this size.
const PAGE_ROWS: usize = 1000;
const PAGE_BYTES: usize = 100 << 10;
/// Later than any pause of a conversion.
pub(super) const LATER_MS: u64 = 3_600_000;

pub(super) type Page = BTreeMap<Vec<u8>, Vec<u8>>;

/// The rows of a slot from a key on, without its marker and the state of its indexes.
pub(super) fn read(view: &ReadView, slot: Slot, start: &[u8]) -> Result<Page, StorageError> {
    let (mut page, mut bytes) = (Page::new(), 0);
    let prefix_len = data_key(slot, b"").len();
    view.scan(&ScanBounds::new(slot, start.max(&[0]), None, false), &mut |key, value| {
        let key = &key[prefix_len..];
        if is_index_state(key) {
            return ControlFlow::Continue(());
        }
        page.insert(key.to_vec(), value.to_vec());
        bytes += key.len() + value.len();
        if page.len() < PAGE_ROWS && bytes < PAGE_BYTES {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    })?;
    Ok(page)
}

/// The value of a slot's marker.
pub(super) fn marker(view: &ReadView, slot: Slot) -> Result<Option<Vec<u8>>, StorageError> {
    Ok(row(view, slot, MARKER_KEY)?.filter(|value| Marker::of(value).is_some()))
}

pub(super) fn row(
    view: &ReadView,
    slot: Slot,
    key: &[u8],
) -> Result<Option<Vec<u8>>, StorageError> {
    let (mut found, end) = (None, [key, &[0]].concat());
    view.scan(&ScanBounds::new(slot, key, Some(&end), false), &mut |_, value| {
        found = Some(value.to_vec());
        ControlFlow::Break(())
    })?;
    Ok(found)
}

pub(super) fn marker_in(page: &Page) -> Option<Marker> {
    Marker::of(page.get(MARKER_KEY)?)
}

/// A page after a call, or the plugin's failure. The outer error is this node's.
pub(super) type Converted = Result<Result<Page, PluginFailure>, AnyError>;

pub(super) struct Converter<'a> {
    switch: &'a Switch<'a>,
    executors: &'a ExecutorPool,
    /// The fuel of all calls so far.
    pub(super) fuel: u64,
}

impl<'a> Converter<'a> {
    pub(super) fn new(switch: &'a Switch<'a>, executors: &'a ExecutorPool) -> Self {
        Converter { switch, executors, fuel: 0 }
    }

    /// Runs a migration to its end.
    pub(super) fn convert(&mut self, migration: &Migration<'_>, page: &Page) -> Converted {
        match self.call(migration.module, migration.request.clone(), false, page)? {
            Ok(page) => self.finish(migration.module, page),
            failed => Ok(failed),
        }
    }

    /// A method's call in another layout of a module. Steps convert a timer's like a message's.
    pub(super) fn convert_call(
        &mut self,
        module: &PluginModule,
        [from, to]: [u32; 2],
        added: Option<&str>,
        call: &[u8],
    ) -> Result<Option<Vec<u8>>, AnyError> {
        let key = call_key(added);
        let page = Page::from([(key.clone(), call.to_vec())]);
        let converted = self.convert(&Migration::of_layouts(module, from, to), &page)?;
        Ok(converted.ok().and_then(|mut page| page.remove(&key)))
    }

    /// Finishes the page's gradual step, if it has one. Each wake converts at least one row.
    pub(super) fn finish(&mut self, module: &PluginModule, mut page: Page) -> Converted {
        for _ in 0..page.len() {
            if marker_in(&page) != Some(Marker::Advancing) {
                break;
            }
            page.entry(MARKER_KEY.to_vec()).and_modify(|marker| Marker::take_turn(marker));
            page = match self.call(module, Bytes::new(), true, &page)? {
                Ok(page) => page,
                failed => return Ok(failed),
            };
        }
        Ok(Ok(page))
    }

    /// One wake or one call of `migrate`.
    pub(super) fn call(
        &mut self,
        module: &PluginModule,
        payload: Bytes,
        is_wake: bool,
        page: &Page,
    ) -> Converted {
        let Switch { record, before, .. } = self.switch;
        let slot = record.keyspace.first;
        let mut storage = Box::new(MemoryStorage::default());
        for (key, value) in page {
            storage.insert(slot.0, key, value);
        }
        let call = self.switch.call(slot, 0, payload);
        let call = Call {
            is_wake,
            time_ms: call.time_ms.saturating_add(LATER_MS),
            key: Some(Bytes::new()),
            caller: Some(Bytes::new()),
            ..call
        };
        let memory_bytes =
            limits_of(record.allowance).memory_bytes.max(limits_of(before.allowance).memory_bytes);
        let limits = Limits { fuel_per_command: MAX_FUEL, memory_bytes, fresh_instances: true };
        let mut outcome = self.executors.run_for(Tenant(record.keyspace.id.0), |executor| {
            without_log(|| match is_wake {
                true => executor.apply(module, &limits, vec![call], storage),
                false => executor.migrate(module, &limits, MAX_FUEL, call, storage),
            })
        })?;
        self.fuel += outcome.fuel - outcome.trap_fuel;
        let storage =
            MemoryStorage::back(outcome.storage).ok_or("the executor returned another storage")?;
        let rows = storage
            .rows()
            .iter()
            .map(|(key, value)| (key[size_of::<u32>()..].to_vec(), value.clone()));
        Ok(outcome.results.pop().transpose().map(|_| rows.collect()))
    }
}
