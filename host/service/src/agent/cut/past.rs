//! Answers questions about this node's history, and rebuilds its part of a moment as the pin of a cut.

use std::{
    ops::ControlFlow,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use prost::Message;
use raft_kv_engine::{Machine, PluginLabel, ShardReader};
use raft_kv_interface::SECTION;
use raft_kv_proto::v1::{HistoryMark, PastCursor, PastOrder, PastReport, past_order::Step};
use raft_kv_sandbox::custom_section;
use raft_kv_storage::{
    MarkCursor, PluginId, Rebuild, ShardDescriptor, Slot, StorageError, overlap, without,
};
use raft_kv_topology::Keyspace;
use raft_lite::RequestError;
use tokio::task::spawn_blocking;

use super::{
    Claim, Cuts,
    marks::{digest_of, ranges_in},
};
use crate::KeyspaceId;

/// A page of marks ends at this size.
const PAGE_BYTES: usize = 1 << 20;

/// This node's shards at a moment of history.
pub(super) struct Past {
    mark: HistoryMark,
    rebuild: Arc<Rebuild>,
    outcome: OnceLock<Result<Vec<ShardReader>, String>>,
}

impl Past {
    /// None until they are rebuilt, and after they were revoked.
    pub(super) fn readers(&self) -> &[ShardReader] {
        match self.outcome.get() {
            Some(Ok(readers)) if !self.rebuild.is_cancelled() => readers,
            _ => &[],
        }
    }

    /// Whether its readers have to be dropped. A failure stays, so that no poll begins the rebuild again.
    pub(super) fn is_revoked(&self) -> bool {
        self.rebuild.is_cancelled() && matches!(self.outcome.get(), Some(Ok(_)))
    }

    pub(super) fn cancel(&self) {
        self.rebuild.cancel();
    }

    fn report(&self) -> PastReport {
        let failure = self.outcome.get().and_then(|outcome| outcome.as_ref().err());
        PastReport {
            marks: vec![self.mark.clone()],
            percent: self.rebuild.percent() as u32,
            is_rebuilt: !self.readers().is_empty(),
            hindrance: failure.cloned().unwrap_or_default(),
            ..PastReport::default()
        }
    }

    fn build(&self, machine: &Arc<Machine>) -> Result<Vec<ShardReader>, StorageError> {
        let mark = &self.mark;
        let (id, own) = (KeyspaceId(mark.keyspace), ranges_in(&mark.slot_bounds));
        let keyspace = Keyspace { id, first: Slot(mark.first_slot), slots: mark.slots };
        let scratch =
            machine.storage().rebuild(mark.point..mark.offset, keyspace.range(), &self.rebuild)?;
        let is_noted = |shard: &ShardDescriptor| {
            shard.keyspace.id == id
                && !shard.slots.is_empty()
                && without(&keyspace.relative_ranges(&shard.slots), &own).is_empty()
        };
        let label_of = |plugin: &PluginId| {
            let marked = mark.plugins.iter().find(|marked| marked.plugin[..] == plugin[..])?;
            Some(PluginLabel { name: marked.name.clone(), version: marked.version.clone() })
        };
        let readers = machine.past_readers(scratch, is_noted, label_of)?;
        match digest_of(readers.iter()) == mark.digest {
            true => Ok(readers),
            false => Err(StorageError::History(
                "the rebuilt state differs from the moment's state".into(),
            )),
        }
    }
}

impl Cuts {
    pub(crate) async fn past_here(
        self: Arc<Self>,
        order: PastOrder,
    ) -> Result<PastReport, RequestError> {
        let answer = move || self.answer(&order).map_err(|error| error.to_string());
        let answered = spawn_blocking(answer).await;
        answered.unwrap_or_else(|error| Err(error.to_string())).map_err(RequestError::Unavailable)
    }

    fn answer(&self, order: &PastOrder) -> Result<PastReport, StorageError> {
        let history = self.machine.storage().history();
        history.discard_for(order.purges)?;
        let past =
            self.pins.past(order.cut).filter(|past| Some(past.mark.keyspace) == order.keyspace);
        let mut report = PastReport::default();
        match (order.step(), past) {
            (Step::List, _) => return self.page(order),
            (Step::Look | Step::Rebuild, Some(past)) => {
                self.pins.renew(order.cut);
                return Ok(past.report());
            }
            (Step::Rebuild, None) => return self.begin_rebuild(order),
            (Step::Module, Some(past)) => {
                let is_marked = past.mark.plugins.iter().any(|it| it.plugin == order.plugin);
                if let (true, Ok(id)) = (is_marked, PluginId::try_from(&order.plugin[..])) {
                    report.module = history.module(past.mark.point, &id)?.into();
                }
            }
            (Step::Object, Some(past)) => return self.object_in(&past, order),
            (Step::Look | Step::Module | Step::Object, None) => {}
            (Step::Trail, _) => return self.report_trail(order),
            (Step::Changes, _) => return self.report_changes(order),
            (Step::Purge, _) => (report.purged, report.hindrance) = history.purge_progress(),
        }
        Ok(report)
    }

    fn object_in(&self, past: &Past, order: &PastOrder) -> Result<PastReport, StorageError> {
        let slot = Slot(order.slot);
        let Some(reader) = past.readers().iter().find(|reader| reader.owns(slot)) else {
            return Ok(PastReport::default());
        };
        let object = reader.past_object(slot, &order.object_type, &order.object_key)?;
        let (plugin, mut mark) = (reader.shard().plugin, past.mark.clone());
        mark.plugins.retain(|marked| marked.plugin[..] == plugin[..]);
        let mut module = Bytes::new();
        if order.plugin[..] != plugin[..] {
            let whole = self.machine.storage().history().module(mark.point, &plugin)?;
            module = Bytes::copy_from_slice(custom_section(&whole, SECTION).unwrap_or_default());
        }
        let (marks, object) = (vec![mark], object.encode_to_vec().into());
        Ok(PastReport { marks, object, module, is_rebuilt: true, ..PastReport::default() })
    }

    /// Offers the marks that an order names, with their sizes, until `each` breaks.
    fn read_marks(
        &self,
        order: &PastOrder,
        mut each: impl FnMut(HistoryMark, usize) -> ControlFlow<()>,
    ) -> Result<Option<PastCursor>, StorageError> {
        let history = self.machine.storage().history();
        let PastCursor { point, keyspace, offset } = order.cursor.unwrap_or_default();
        history.settle();
        let mut decode = |stored: &[u8]| match HistoryMark::decode(stored) {
            Ok(mark) => each(mark, stored.len()),
            Err(_) => ControlFlow::Continue(()),
        };
        let wanted = (order.name.as_str(), order.keyspace.map(KeyspaceId));
        let next =
            history.read_marks(wanted, MarkCursor { point, keyspace, offset }, &mut decode)?;
        Ok(next.map(|MarkCursor { point, keyspace, offset }| PastCursor {
            point,
            keyspace,
            offset,
        }))
    }

    fn page(&self, order: &PastOrder) -> Result<PastReport, StorageError> {
        let (mut marks, mut bytes) = (Vec::new(), 0);
        let next = self.read_marks(order, |mark, size| {
            marks.push(mark);
            bytes += size;
            if bytes < PAGE_BYTES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(PastReport { marks, next, ..PastReport::default() })
    }

    fn begin_rebuild(&self, order: &PastOrder) -> Result<PastReport, StorageError> {
        let mut found = None;
        self.read_marks(order, |mark, _| {
            found = Some(mark).filter(|mark| mark.id == order.mark);
            if found.is_none() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        let missing = ranges_in(&order.slot_bounds);
        let Some(mark) = found.filter(|mark| overlap(&ranges_in(&mark.slot_bounds), &missing))
        else {
            return Ok(PastReport::default());
        };
        let (cut, keyspaces) = (order.cut, [mark.keyspace].into());
        let claim = Claim { cut, keyspaces, is_tenant: order.is_tenant, is_routine: false };
        let past = Arc::new(Past { mark, rebuild: Arc::default(), outcome: OnceLock::new() });
        if let Err(hindrance) = self.pins.add_past(claim, &past, &self.metrics) {
            return Ok(PastReport { hindrance, ..PastReport::default() });
        }
        let (machine, report) = (Arc::clone(&self.machine), past.report());
        spawn_blocking(move || {
            let outcome = past.build(&machine).map_err(|error| error.to_string());
            if let Err(failure) = past.outcome.get_or_init(|| outcome) {
                tracing::warn!("cannot rebuild a moment of history: {failure}");
            }
        });
        Ok(report)
    }
}
