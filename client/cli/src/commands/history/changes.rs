//! `history changes`: the keys or objects that differ between two moments.
//!
//! Only slots with different digests are read. Each of their rows becomes a *note* with a hash, under the name of
//! its key or object. Sorting brings the notes of both moments together, however the shards have changed.

use std::{collections::BTreeSet, mem, os::unix::ffi::OsStrExt};

use bytes::Bytes;
use raft_kv_backup::{
    Moment, Row,
    stored::{Layout, States},
};
use raft_kv_client::Before;
use raft_kv_interface::Interface;
use raft_kv_sdk::storage::{Key, KeyBytes};
use raft_kv_text::{escape, escape_bytes, rfc3339_millis};
use serde_json::json;

use super::past::{open, read_rows};
use crate::{
    Failure, Printer, Remote, Result,
    args::{Changes, Output},
    json::with_bytes,
    sorter::{Sorted, Sorter},
};

/// The earlier moment and the later one.
type Moments<'m, 'a> = [&'m Moment<'a>; 2];

/// The notes of two moments.
struct Compared {
    notes: Sorted,
    /// The type to list; empty for keys and for the main type.
    added_type: String,
    times: [String; 2],
}

pub(super) async fn changes(remote: &Remote, printer: &mut Printer, asked: Changes) -> Result {
    let (client, options) = (remote.connect().await?, remote.transfer(&asked.rate));
    let earlier = open(&client, asked.after, &options).await?;
    let compared = match open(&client, asked.before.unwrap_or(Before::Now), &options).await {
        Ok(later) => {
            let compared = compare(printer, [&earlier, &later], &asked).await;
            later.close().await;
            compared
        }
        Err(failure) => Err(failure),
    };
    earlier.close().await;
    print_changes(printer, compared?)
}

async fn compare(printer: &Printer, moments: Moments<'_, '_>, asked: &Changes) -> Result<Compared> {
    let [from_ms, to_ms] = moments.map(|moment| moment.info().unix_ms);
    let times = [from_ms, to_ms].map(rfc3339_millis);
    if from_ms > to_ms {
        let [after, before] = times;
        return Err(Failure::BadUsage(format!(
            "--after selects {after}, which is later than {before}: give it the earlier time"
        )));
    }
    let (layout, interfaces) = layout_of(moments).await?;
    let added_type = match &asked.object_type {
        Some(name) => stored_name(&interfaces, name)?,
        None => String::new(),
    };
    let (earlier, later) = (moments[0].digests().await?, moments[1].digests().await?);
    let slots = (0..moments[0].info().slots).filter(|slot| earlier.get(slot) != later.get(slot));
    let (slots, mut sorter) = (Vec::from_iter(slots), Sorter::default());
    let prefix = asked.prefix.as_deref().unwrap_or_default().as_bytes();
    for (side, moment) in [0_u8, 1].into_iter().zip(moments) {
        let take = |row: Row| -> Result {
            let part = layout.part_of(&row.key, &row.value, moment.info().unix_ms)?;
            let Some(part) = part.filter(|part| part.key.starts_with(prefix)) else {
                return Ok(());
            };
            let note = part.note(&row.key, side, to_ms).to_vec();
            let mut name = Vec::new();
            (part.key, part.added_type).encode_key(&mut name);
            sorter.push(name, note)
        };
        read_rows(printer, moment, slots.clone(), take).await?;
    }
    Ok(Compared { notes: sorter.finish()?, added_type, times })
}

/// The one layout of all plugins of the moments, and their interfaces if they have objects.
async fn layout_of(moments: Moments<'_, '_>) -> Result<(Layout, Vec<Interface>)> {
    let mut plugins = Vec::new();
    for moment in moments {
        for plugin in &moment.info().plugins {
            let module = match Layout::of_name(&plugin.name) {
                Some(_) => Bytes::new(),
                None => moment.module(&plugin.sha256).await?,
            };
            plugins.push((plugin.name.clone(), module));
        }
    }
    Ok(Layout::of_all(&plugins)?)
}

/// A type's name in rows, by the latest interface that has the type.
fn stored_name(interfaces: &[Interface], name: &str) -> Result<String> {
    let mut problem = None;
    for interface in interfaces.iter().rev() {
        match interface.object_type(name) {
            Ok(found) => return Ok(found.added_name().unwrap_or_default().to_owned()),
            Err(unknown) => problem = problem.or(Some(unknown)),
        }
    }
    let without_objects = || "--type requires a plugin with objects".to_owned();
    Err(Failure::BadUsage(problem.unwrap_or_else(without_objects)))
}

fn print_changes(printer: &mut Printer, compared: Compared) -> Result {
    let Compared { mut notes, added_type, times: [from, to] } = compared;
    let (mut states, mut counts) = (States::default(), [0_u64; 3]);
    let (mut other_types, mut left_off) = (BTreeSet::new(), 0_u64);
    while let Some((name, note)) = notes.pop()? {
        states.add(note.try_into().expect("`compare` has written the note"));
        if notes.next_key() == Some(name.as_slice()) {
            continue;
        }
        let Some(change) = mem::take(&mut states).change() else { continue };
        let (key, of) = <(Vec<u8>, String)>::decode_key(&mut name.as_slice())
            .expect("`compare` has written the name");
        if of != added_type {
            other_types.insert(of);
            continue;
        }
        counts[change as usize] += 1;
        let text = str::from_utf8(&key).ok().filter(|text| escape(text) == *text);
        // `xargs` would pass the escaped form on, which is another key.
        if text.is_none() && printer.output == Output::Text {
            left_off += 1;
            printer.warn(&format!("{}, and not listed: {}", change.name(), escape_bytes(&key)));
            continue;
        }
        let line = line_for_xargs(text.unwrap_or_default());
        printer.print(&line, [with_bytes(json!({ "change": change.name() }), "key", &key)])?;
    }
    printer.out.flush()?;
    let [created, changed, deleted] = counts;
    printer.note(&format!(
        "from {from} to {to}: {created} created, {changed} changed, {deleted} deleted"
    ));
    if added_type.is_empty() {
        for name in other_types {
            // With JSON too: a repair must not miss these objects.
            let warning = format!("objects of the type {name} differ too: add --type {name}");
            printer.progress.warn(&warning);
        }
    }
    match left_off {
        0 => Ok(()),
        _ => Err(Failure::BadUsage(format!(
            "the list lacks the keys with unprintable bytes ({left_off}): --output json has all keys"
        ))),
    }
}

/// Without the backslashes, `xargs` would take the key `a b` for the two keys `a` and `b`.
fn line_for_xargs(key: &str) -> String {
    let mut line = String::new();
    for character in key.chars() {
        if matches!(character, ' ' | '\'' | '"' | '\\') {
            line.push('\\');
        }
        line.push(character);
    }
    line + "\n"
}
