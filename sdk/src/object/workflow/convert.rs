//! A run in a step between layouts: its arguments, signals and result, and the results of its children. Its calls
//! need no conversion: their messages have one form in all layouts.

use serde_json::value::RawValue;

use super::entry::{Data, Ending, Entry, Kind};
use super::journal::Journal;
use super::pages::{PAGES, SIGNAL, STEP};
use super::store::{RunId, parse};
use crate::Failure;
use crate::object::json;
use crate::object::pending::{Part, Pass, wire};
use crate::storage::Key;

/// Precedes a child's `$ended`, with a layout and a space, if no older layout holds its result. A version without that
/// step takes it for an unknown method, which holds the message while an activation lasts.
const LAYOUT: &str = "$layout ";

/// A run's result as it travels. `message` gets the layout of that, if it needs one.
pub(super) fn result_for_parent(
    run: RunId<'_>,
    journal: &Journal,
    message: &mut Vec<u8>,
) -> String {
    let Some(result) = &journal.result else { return String::new() };
    let workflow = json::qualified(run.object.scope.name, &journal.summary.workflow);
    let (result, layout) = wire::outgoing_result(&workflow, result.get());
    if let Some(layout) = layout {
        message.splice(..0, format!("{LAYOUT}{layout} ").into_bytes());
    }
    result
}

/// The layout that a command names, or 0, and the rest of it. `None` if this version lacks that layout's step.
pub(super) fn opened(command: &[u8]) -> Option<(u32, &[u8])> {
    let Some(rest) = command.strip_prefix(LAYOUT.as_bytes()) else { return Some((0, command)) };
    let (layout, rest) = crate::object::machine::split(rest);
    let layout = str::from_utf8(layout).ok()?.parse().ok()?;
    wire::reads_results_of(layout).then_some((layout, rest.trim_ascii_start()))
}

fn convert_signal(pass: Pass<'_>, name: &str, value: &[u8]) -> Result<String, String> {
    pass.value(Part::Signal, [name, ""], &String::from_utf8_lossy(value))
}

fn convert_entry(pass: Pass<'_>, entry: &mut Entry) -> Result<(), String> {
    if entry.is_child && pass.converts_child(&entry.method) {
        return convert_result(pass, entry);
    }
    let name = (entry.kind == Kind::Signal).then(|| entry.target.clone());
    if let Some((name, value)) = name.zip(entry.data()) {
        *value = convert_signal(pass, &name, value)?.into();
    }
    Ok(())
}

fn convert_result(pass: Pass<'_>, entry: &mut Entry) -> Result<(), String> {
    let Some((_, Ending::Done(Some(Data(result))))) = &mut entry.end else { return Ok(()) };
    // A step sees one row at a time, so a result in a row of its own is converted when it is read.
    let lower = pass.layout() - 1;
    match (entry.is_long, pass.is_up, entry.data_layout) {
        (false, ..) => {
            *result = pass.child_result(&entry.method, &String::from_utf8_lossy(result))?.into();
        }
        (true, true, layout) => entry.data_layout = layout.or(Some(lower)),
        (true, false, Some(layout)) => entry.data_layout = (layout < lower).then_some(layout),
        (true, false, None) => {
            return Err(format!(
                "SDK 0.3.0 has stored a long result of its child {}, which cannot be converted down: \
                 wait until the run is forgotten, or delete its object",
                entry.method
            ));
        }
    }
    Ok(())
}

/// Converts a result that was read from a row of its own, if steps have passed that.
pub(super) fn catch_up(entry: &mut Entry) -> Result<(), Failure> {
    if let (Some(layout), Some((_, Ending::Done(Some(Data(result)))))) =
        (entry.data_layout, &mut entry.end)
    {
        *result = wire::incoming_result(&entry.method, result, layout)?;
    }
    Ok(())
}

fn raw(json: &[u8]) -> Result<Box<RawValue>, String> {
    parse(json).map_err(|failure| failure.message)
}

/// Converts the values that the run's function reads.
fn convert_inputs(pass: Pass<'_>, journal: &mut Journal) -> Result<(), String> {
    let (workflow, arguments) = (&journal.summary.workflow, journal.arguments.get());
    journal.arguments = raw(&pass.arguments(workflow, arguments.as_bytes())?)?;
    journal.steps.iter_mut().try_for_each(|entry| convert_entry(pass, entry))?;
    for (name, value) in &mut journal.signals {
        *value = convert_signal(pass, name, value.as_bytes())?;
    }
    Ok(())
}

/// Of a run that cannot go on, code can read only the result.
pub(in crate::object) fn convert_journal(pass: Pass<'_>, row: &[u8]) -> Result<Vec<u8>, String> {
    let read = || Journal::read(row).map_err(|failure| failure.message);
    let (mut journal, upper) = (read()?, pass.layout());
    let (from, to) = if pass.is_up { (upper - 1, upper) } else { (upper, upper - 1) };
    if journal.is_running() {
        convert_inputs(pass, &mut journal)?;
    } else if journal.left_in_layout.is_some() {
        journal.left_in_layout.take_if(|layout| *layout == to);
    } else if journal.is_answer() {
        // It has no declared type.
        journal.left_in_layout = Some(from);
    } else if journal.resume_from.is_some() {
        // The run may have failed for the very value that has no other form. That must not stop a deploy.
        if convert_inputs(pass, &mut journal).is_err() {
            journal = Journal { left_in_layout: Some(from), ..read()? };
        }
    } else if let Some(result) = &mut journal.result {
        let workflow = &journal.summary.workflow;
        *result = raw(pass.value(Part::Result, [workflow, ""], result.get())?.as_bytes())?;
    }
    journal.write().map_err(|failure| failure.message)
}

/// A page that has a signal's value or a child's result.
pub(in crate::object) enum ValuePage {
    Step,
    /// A signal of this name that no step has taken.
    Kept(String),
}

impl ValuePage {
    /// A row with its run's added type. `None` for any other row.
    pub(in crate::object) fn of(mut key: &[u8], value: &[u8]) -> Option<(String, Self)> {
        key.first().filter(|first| **first == PAGES)?;
        let (_, own, _, (_, kind)) = <(u8, String, u64, (u64, u8))>::decode_key(&mut key)?;
        let is_child =
            || str::from_utf8(value).is_ok_and(|json| json.contains(r#""is_child":true"#));
        match kind {
            STEP if value.starts_with(br#"{"kind":"signal""#) || is_child() => {
                Some((own, Self::Step))
            }
            SIGNAL => Some((own, Self::Kept(String::decode_key(&mut key)?))),
            _ => None,
        }
    }

    pub(in crate::object) fn convert(&self, pass: Pass<'_>, row: &[u8]) -> Result<Vec<u8>, String> {
        if let Self::Kept(name) = self {
            let (arrival, value) = row.split_at(row.len().min(size_of::<u64>()));
            return Ok([arrival, convert_signal(pass, name, value)?.as_bytes()].concat());
        }
        let mut entry = parse(row).map_err(|failure| failure.message)?;
        convert_entry(pass, &mut entry)?;
        serde_json::to_vec(&entry).map_err(|error| error.to_string())
    }
}
