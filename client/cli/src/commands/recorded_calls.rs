//! `plugin faults` and `plugin record`: calls that `raft-kv-plugin replay` can repeat.

use std::{collections::BTreeSet, path::Path, time::Duration};

use raft_kv_client::{PollCallsResponse, RecordFolder, RecordedCall, Recording};
use raft_kv_sdk::record::{self, Ending};
use raft_kv_text::{escape, escape_bytes};
use serde_json::{Value, json};
use tokio::{
    signal::unix::{SignalKind, signal},
    time::sleep,
};

use super::inspect::{is_refusal, time_of};
use crate::{
    Failure, Printer, Remote, Result,
    args::{Faults, Record},
    json::with_bytes,
};

/// A node keeps few records, so a busy key needs frequent polls.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub async fn faults(remote: &Remote, printer: &mut Printer, faults: Faults) -> Result {
    let answer = remote.admin().await?.plugin_faults(faults.save.is_some()).await?;
    let folder = faults.save.filter(|_| !answer.calls.is_empty()).map(RecordFolder::open);
    let folder = folder.transpose().map_err(Failure::Records)?;
    let mut listing = Listing::new(folder, faults.backtrace);
    listing.add(printer, answer)?;
    match (listing.calls, &listing.folder) {
        (0, _) if remote.keyspace.is_none() => printer
            .note("no recent faults in your default keyspace; --keyspace NAME chooses another"),
        (0, _) => printer.note("no recent faults"),
        (_, None) => printer.note("--save FOLDER saves these calls for `raft-kv-plugin replay`"),
        (_, Some(_)) => {}
    }
    Ok(())
}

pub async fn record(remote: &Remote, printer: &mut Printer, record: Record) -> Result {
    let Record { object, time, save, backtrace } = record;
    let key = object.into_encoded_bytes();
    let shown = escape_bytes(&key);
    let mut recording = remote.admin().await?.record_key(key)?;
    let first = recording.poll().await?;
    let folder = RecordFolder::open(&save).map_err(Failure::Records)?;
    let mut listing = Listing::new(Some(folder), backtrace);
    let mut interrupt = signal(SignalKind::interrupt()).expect("the runtime handles signals");
    printer.note(&format!(
        "recording the calls of {shown} for {}; Ctrl-C ends it sooner",
        humantime::format_duration(time)
    ));
    listing.add(printer, first)?;
    tokio::select! {
        failure = follow(&mut recording, &mut listing, printer) => return Err(failure),
        () = sleep(time) => {}
        _ = interrupt.recv() => {}
    }
    listing.add(printer, recording.stop().await?)?;

    let Listing { saved, without_key, missed, gaps, .. } = listing;
    if without_key > 0 {
        printer.progress.warn(&format!(
            "{without_key} of the saved calls may be of other keys in the slot of {shown}: a node knows no \
             key for a wake, or for a plugin that takes no keys; look at the files before you share them"
        ));
    }
    printer.note(&summary(saved, missed, &shown, &save));
    let folder = save.to_string_lossy();
    let counts = json!({
        "saved": saved,
        "without_key": without_key,
        "missed": missed,
        "folder": folder,
        "gaps": gaps,
    });
    printer.print("", [counts])
}

/// Saves calls as they arrive, until a failure that will not pass.
async fn follow(
    recording: &mut Recording,
    listing: &mut Listing,
    printer: &mut Printer,
) -> Failure {
    loop {
        sleep(POLL_INTERVAL).await;
        match recording.poll().await {
            Ok(answer) => {
                if let Err(failure) = listing.add(printer, answer) {
                    return failure;
                }
            }
            Err(error) if is_refusal(&error) => return error.into(),
            Err(error) => listing.note_gap(printer, format!("a poll failed: {error}")),
        }
    }
}

fn summary(calls: u64, missed: u64, key: &str, folder: &Path) -> String {
    let counted = |count| if count == 1 { "1 call".to_owned() } else { format!("{count} calls") };
    let saved = format!("saved {} of {key} in {}", counted(calls), folder.display());
    match (calls, missed) {
        (0, 0) => format!("no call of {key} came, so nothing was saved"),
        (_, 0) => format!("{saved}, and missed none"),
        _ => format!(
            "{saved}, and missed {}: too frequent, too costly or too large",
            counted(missed)
        ),
    }
}

/// Saves and prints the calls of one command.
struct Listing {
    folder: Option<RecordFolder>,
    whole_backtrace: bool,
    calls: u64,
    saved: u64,
    /// The saved calls whose key the node did not know.
    without_key: u64,
    missed: u64,
    /// The reasons why calls may be absent without being counted.
    gaps: BTreeSet<String>,
}

impl Listing {
    fn new(folder: Option<RecordFolder>, whole_backtrace: bool) -> Self {
        let (calls, saved, without_key, missed, gaps) = Default::default();
        Listing { folder, whole_backtrace, calls, saved, without_key, missed, gaps }
    }

    fn add(&mut self, printer: &mut Printer, answer: PollCallsResponse) -> Result {
        // All are saved first, since stdout may be closed.
        let mut files = Vec::new();
        for call in &answer.calls {
            let folder = self.folder.as_mut().filter(|_| call.why_no_record.is_empty());
            let file = folder.map(|folder| folder.save(call)).transpose();
            files.push(file.map_err(Failure::Records)?);
        }
        self.calls += answer.calls.len() as u64;
        self.saved += files.iter().flatten().count() as u64;
        for (call, file) in answer.calls.iter().zip(files) {
            let file = file.as_deref();
            self.without_key += u64::from(file.is_some() && call.key.is_empty());
            printer.print(&text_of(call, file, self.whole_backtrace), [json_of(call, file)])?;
        }
        printer.out.flush()?;
        self.missed = answer.missed;
        let missing = answer.missing.iter().map(|(node, reason)| format!("node {node}: {reason}"));
        for gap in missing.chain(answer.waiting) {
            self.note_gap(printer, gap);
        }
        Ok(())
    }

    /// Warns once, with JSON too: a script must not take a partial list for the whole.
    fn note_gap(&mut self, printer: &Printer, gap: String) {
        if !self.gaps.contains(&gap) {
            printer.progress.warn(&format!("calls may be absent: {gap}"));
            self.gaps.insert(gap);
        }
    }
}

/// Only a call's record tells a refusal from a success.
fn result_of(call: &RecordedCall) -> String {
    if !call.fault.is_empty() {
        return call.fault.clone();
    }
    match ending_of(call) {
        Some(Ending::Answer(_)) => "ok".to_owned(),
        Some(Ending::Refusal { message, .. }) => format!("refused: {message}"),
        Some(Ending::Fault { message, .. }) => message,
        None => "no fault".to_owned(),
    }
}

fn ending_of(call: &RecordedCall) -> Option<Ending> {
    record::Record::parse(call.record.as_bytes()).ok().map(|parsed| parsed.outcome.ending)
}

fn text_of(call: &RecordedCall, file: Option<&Path>, whole_backtrace: bool) -> String {
    let label = format!("{} {}", escape_bytes(&call.key), escape(&call.method));
    let cells = [
        file.map(|file| file.display().to_string()).unwrap_or_default(),
        time_of(call.unix_ms),
        label.trim().to_owned(),
        escape(&call.plugin).into_owned(),
        escape(&result_of(call)).into_owned(),
    ];
    let mut text = Vec::from_iter(cells.into_iter().filter(|cell| !cell.is_empty())).join("  ");
    for frame in call.backtrace.iter().take(if whole_backtrace { usize::MAX } else { 1 }) {
        text.push_str("\n    ");
        text.push_str(&escape(frame));
    }
    if !call.why_no_record.is_empty() {
        text.push_str("\n    no record: ");
        text.push_str(&escape(&call.why_no_record));
    }
    text + "\n"
}

fn json_of(call: &RecordedCall, file: Option<&Path>) -> Value {
    let refusal = match ending_of(call) {
        Some(Ending::Refusal { message, .. }) if call.fault.is_empty() => Some(message),
        _ => None,
    };
    let object = json!({
        "file": file.map(Path::to_string_lossy),
        "time": time_of(call.unix_ms),
        "node_id": call.node_id,
        "method": call.method,
        "plugin": call.plugin,
        "fault": Some(&call.fault).filter(|fault| !fault.is_empty()),
        "refusal": refusal,
        "backtrace": call.backtrace,
        "why_no_record": Some(&call.why_no_record).filter(|reason| !reason.is_empty()),
    });
    with_bytes(object, "key", &call.key)
}

#[cfg(test)]
mod tests {
    use raft_kv_proto::message;

    use super::*;

    #[test]
    fn a_call_is_one_line_and_its_frames_but_never_its_record() {
        let call = message!(RecordedCall {
            unix_ms: 1_000,
            key: "c1".into(),
            method: "checkout".to_owned(),
            plugin: "shop 1.5.0".to_owned(),
            fault: "index out\nof bounds".to_owned(),
            backtrace: vec!["at shop::total".to_owned(), "at shop::checkout".to_owned()],
            record: "secret".to_owned(),
        });
        let file = Some(Path::new("faults/1.record"));
        assert_eq!(
            text_of(&call, file, false),
            "faults/1.record  1970-01-01T00:00:01.000Z  c1 checkout  shop 1.5.0  \
             index out\\nof bounds\n    at shop::total\n"
        );
        assert_eq!(text_of(&call, None, true).lines().count(), 3);
        assert!(!json_of(&call, file).to_string().contains("secret"));
    }

    #[test]
    fn only_a_call_that_succeeded_is_listed_as_ok() {
        let listed = |ending: Ending| {
            let outcome = record::Outcome { ending, ..record::Outcome::default() };
            let text = record::Record { outcome, ..record::Record::default() }.to_string();
            result_of(&message!(RecordedCall { record: text }))
        };
        assert_eq!(listed(Ending::Answer(Vec::new())), "ok");
        let refusal = Ending::Refusal { code: 7, message: "too much".to_owned() };
        assert_eq!(listed(refusal), "refused: too much");
        assert_eq!(result_of(&RecordedCall::default()), "no fault");
    }

    #[test]
    fn missed_calls_are_not_reported_as_no_calls() {
        let said = |calls, missed| summary(calls, missed, "c1", Path::new("calls"));
        assert_eq!(said(0, 0), "no call of c1 came, so nothing was saved");
        assert_eq!(said(1, 0), "saved 1 call of c1 in calls, and missed none");
        assert!(said(0, 2).contains("missed 2 calls"));
    }
}
