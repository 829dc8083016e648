//! A run in a step between layouts. Its calls need no conversion: their messages have one form in all layouts.

use super::entry::{Entry, Kind};
use super::journal::Journal;
use super::pages::{PAGES, SIGNAL, STEP};
use super::store::parse;
use crate::object::pending::{Part, Pass};
use crate::storage::Key;

fn convert_signal(pass: Pass<'_>, name: &str, value: &[u8]) -> Result<String, String> {
    pass.value(Part::Signal, [name, ""], &String::from_utf8_lossy(value))
}

fn convert_entry(pass: Pass<'_>, entry: &mut Entry) -> Result<(), String> {
    let name = (entry.kind == Kind::Signal).then(|| entry.target.clone());
    if let Some((name, value)) = name.zip(entry.data()) {
        *value = convert_signal(pass, &name, value)?.into();
    }
    Ok(())
}

/// Of an ended run, code can read only the result.
pub(in crate::object) fn convert_journal(pass: Pass<'_>, row: &[u8]) -> Result<Vec<u8>, String> {
    let mut journal = Journal::read(row).map_err(|failure| failure.message)?;
    let raw = |json: &[u8]| parse(json).map_err(|failure| failure.message);
    let workflow = &journal.summary.workflow;
    if journal.is_running() {
        journal.arguments = raw(&pass.arguments(workflow, journal.arguments.get().as_bytes())?)?;
        journal.steps.iter_mut().try_for_each(|entry| convert_entry(pass, entry))?;
        for (name, value) in &mut journal.signals {
            *value = convert_signal(pass, name, value.as_bytes())?;
        }
    } else if let Some(result) = &mut journal.result {
        *result = raw(pass.value(Part::Result, [workflow, ""], result.get())?.as_bytes())?;
    }
    journal.write().map_err(|failure| failure.message)
}

/// A page that has the value of a signal.
pub(in crate::object) enum SignalPage {
    Taken,
    Kept(String),
}

impl SignalPage {
    /// `None` for any other row, and for those of other types.
    pub(in crate::object) fn of(of: &str, mut key: &[u8], value: &[u8]) -> Option<Self> {
        key.first().filter(|first| **first == PAGES)?;
        let (_, own, _, (_, kind)) = <(u8, String, u64, (u64, u8))>::decode_key(&mut key)?;
        match kind {
            STEP if own == of && value.starts_with(br#"{"kind":"signal""#) => Some(Self::Taken),
            SIGNAL if own == of => String::decode_key(&mut key).map(Self::Kept),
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
