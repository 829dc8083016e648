//! A retreat: the running module converts its rows back in many entries, before a switch to a lower layout.

use bytes::Bytes;
use raft_kv_sandbox::{FailureKind, PluginModule};
use raft_kv_storage::{PluginId, Slot};
use raft_kv_topology::wake_command;
use raft_lite::{Command, GroupId};

use super::{
    AnyError, MAX_BYTES, MAX_FUEL, MAX_ROWS, Machine, NotCarriedOver, Trial,
    page::{self, Converter, Page},
    plan::{layout, manifest},
    sdk_rows::Marker,
    slots_with_data,
};

/// The state of a shard's retreat.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Retreat {
    /// The slots that have begun. A slot gives up after a minute without a command.
    pub begun: Vec<Slot>,
    /// The slots with rows left to convert.
    pub unfinished: Vec<Slot>,
    request: u8,
}

impl Retreat {
    /// The `size` of a command for 1,024 rows.
    pub const LARGEST: u8 = 5;

    /// The command that converts the next 4^`size` rows of a slot.
    pub fn command(&self, slot: Slot, size: u8) -> Command {
        Command { payload: vec![self.request | (size << 4)].into(), ..wake_command(slot, false) }
    }
}

/// The payload of the wake that converts one row back, if a module might take it.
fn request(from: &PluginModule, to: &PluginModule) -> Option<u8> {
    let layouts = layout(from).saturating_sub(layout(to));
    let is_known = from.info().takes_wakes && manifest(from).name == manifest(to).name;
    (is_known && (1..=16).contains(&layouts)).then(|| 0x80 | (layouts - 1) as u8)
}

/// Whether a module can retreat to another's layout. It is asked to, for a slot that exists only in memory.
pub(super) fn is_possible(
    converter: &mut Converter<'_>,
    from: &PluginModule,
    to: &PluginModule,
) -> Result<bool, AnyError> {
    let Some(request) = request(from, to) else { return Ok(false) };
    let page = converter.call(from, Bytes::from(vec![request]), true, &Page::new())?;
    Ok(page.is_ok_and(|page| page::marker_in(&page) == Some(Marker::Retreated)))
}

impl Trial {
    /// Whether the switch exceeds its limits, or comes so near that writes before it might.
    pub fn is_too_large(&self) -> bool {
        match &self.outcome {
            Ok(done) => {
                done.fuel > MAX_FUEL / 2 || done.rows > MAX_ROWS / 2 || done.bytes > MAX_BYTES / 8
            }
            Err(NotCarriedOver::Failed { failure, .. }) => {
                matches!(failure.kind, FailureKind::BadCall | FailureKind::MemoryLimit)
                    || failure.message.starts_with("one switch converts at most")
            }
            Err(
                NotCarriedOver::Endless { .. }
                | NotCarriedOver::SlotTooLarge { .. }
                | NotCarriedOver::TooMuch { .. },
            ) => true,
            Err(_) => false,
        }
    }
}

impl Machine {
    /// The state of a shard's retreat to a plugin's layout; none if its module cannot retreat to that.
    ///
    /// # Errors
    /// If this node cannot tell.
    pub fn retreat(&self, group: GroupId, plugin: &PluginId) -> Result<Option<Retreat>, AnyError> {
        self.on_snapshot(group, plugin, |switch, view| {
            let (from, to) = (switch.from, switch.to);
            let is_possible =
                is_possible(&mut Converter::new(&switch, &self.long_readers), from, to)?;
            let Some(request) = request(from, to).filter(|_| is_possible) else { return Ok(None) };
            let mut retreat = Retreat { request, ..Retreat::default() };
            for slot in slots_with_data(switch.record, view) {
                let slot = slot?;
                let marker = page::marker(view, slot)?.as_deref().and_then(Marker::of);
                if matches!(marker, Some(Marker::Retreating | Marker::Retreated)) {
                    retreat.begun.push(slot);
                }
                if marker != Some(Marker::Retreated) {
                    retreat.unfinished.push(slot);
                }
            }
            Ok(Some(retreat))
        })
    }
}
