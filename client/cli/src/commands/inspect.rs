//! `plugin logs` and `plugin rows`: the log lines and stored rows of any plugin.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, IsTerminal},
    time::{Duration, UNIX_EPOCH},
};

use futures::future::join_all;
use raft_kv_client::{Admin, ClientBuilder, Error};
use raft_kv_proto::{
    message,
    rows::{MAIL_MARK, rows_of},
    slot_of,
    v1::{CallLogLine, CallLogRequest, PluginLogLine, ReadShardRequest},
};
use raft_kv_text::{escape, escape_bytes};
use serde_json::json;
use tokio::time::sleep;

use crate::{
    Printer, Remote, Result,
    args::{Logs, Output, Rows},
    json::with_bytes,
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long one node may delay the others' lines, by default.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);
/// The commands whose lines are remembered, so that other replicas' copies are dropped.
const REMEMBERED_COMMANDS: usize = 100_000;

/// Drops the lines of a command that another replica has given already.
#[derive(Default)]
struct Copies(BTreeMap<(u64, u32, u64, u32), Seen>);

#[derive(Default)]
struct Seen {
    printed: usize,
    by_node: Vec<(String, usize)>,
}

impl Copies {
    fn is_new(&mut self, node: &str, line: &PluginLogLine) -> bool {
        let Some(index) = line.index else { return true };
        if self.0.len() > REMEMBERED_COMMANDS {
            self.0.pop_first();
        }
        let seen = self.0.entry((line.unix_ms, line.slot, index, line.position)).or_default();
        let known = seen.by_node.iter().position(|(other, _)| other == node);
        let place = known.unwrap_or_else(|| {
            seen.by_node.push((node.to_owned(), 0));
            seen.by_node.len() - 1
        });
        seen.by_node[place].1 += 1;
        let is_new = seen.by_node[place].1 > seen.printed;
        seen.printed += usize::from(is_new);
        is_new
    }
}

/// A line, and the rest of its message.
type Line = (PluginLogLine, CallLogLine);

/// The nodes that are asked for their lines, by address.
struct Sources {
    /// Without endpoints.
    builder: ClientBuilder,
    connected: BTreeMap<String, Admin>,
    after: BTreeMap<String, u64>,
}

impl Sources {
    async fn read(&self, address: &str, logs: &Logs) -> Result<(Admin, String, Vec<Line>), Error> {
        let admin = match self.connected.get(address) {
            Some(admin) => admin.clone(),
            None => self.builder.clone().endpoints(address).direct(false).connect().await?.admin(),
        };
        let after = self.after.get(address).copied().unwrap_or(0);
        let mut request = CallLogRequest::default();
        (request.after, request.only_failures) = (after, logs.failures);
        request.key = logs.object.clone().unwrap_or_default().into();
        let answer = admin.call_log(request).await?;
        let lines = answer.lines.into_iter().filter_map(|mut call| Some((call.line.take()?, call)));
        Ok((admin, answer.node_id, lines.collect()))
    }
}

/// A line's call, as in `tea Stock.reserve, from run checkout of c1 in shop`.
fn label_of(call: &CallLogLine) -> String {
    let part = |before: &str, name: &str, after: &str| match name {
        "" => String::new(),
        name => format!("{before}{}{after}", escape(name)),
    };
    let (method, run) = (part(" ", &call.method, ""), part(", run ", &call.run, ""));
    let label = format!("{}{method}{run}", escape_bytes(&call.key));
    if call.sender.is_empty() {
        return label;
    }
    let (run, keyspace) =
        (part("run ", &call.sender_run, " of "), part(" in ", &call.sender_keyspace, ""));
    format!("{label}, from {run}{}{keyspace}", escape_bytes(&call.sender))
}

/// Whether the error is not retryable.
pub(super) fn is_refusal(error: &Error) -> bool {
    matches!(
        error,
        Error::NotFound { .. } | Error::PermissionDenied { .. } | Error::Unauthenticated { .. }
    )
}

/// Asks every node; with `--no-direct`, only the endpoints.
pub async fn plugin_logs(remote: &Remote, printer: &mut Printer, logs: Logs) -> Result {
    let (endpoints, direct) = (&remote.endpoints, !remote.no_direct);
    let timeout = remote.timeout.unwrap_or(NODE_TIMEOUT);
    let builder = remote.options.clone().request_timeout(timeout).connect_timeout(timeout);
    let mut sources = Sources { builder, connected: BTreeMap::new(), after: BTreeMap::new() };
    let admin = remote.admin().await?;
    let given = endpoints.split(',').map(str::trim).filter(|one| !one.is_empty());
    let mut addresses: Vec<String> = given.map(str::to_owned).collect();
    let scheme = if endpoints.contains("https://") { "https://" } else { "" };
    let (mut copies, mut silent, mut tail) = (Copies::default(), BTreeSet::new(), Some(logs.tail));
    // Scripts read the lines without their calls.
    let names_calls = logs.failures || logs.object.is_some() || io::stdout().is_terminal();
    for round in 0_u64.. {
        let nodes = async { tokio::time::timeout(timeout, admin.cluster()).await.ok()?.ok() };
        if let Some(cluster) = if direct && round.is_multiple_of(10) { nodes.await } else { None } {
            addresses =
                cluster.nodes.iter().map(|node| format!("{scheme}{}", node.address)).collect();
        }
        let answers = join_all(addresses.iter().map(|address| sources.read(address, &logs))).await;
        let has_any = answers.iter().any(Result::is_ok);
        let mut lines = Vec::new();
        for (address, answer) in addresses.iter().zip(answers) {
            match answer {
                Ok((admin, node, new)) => {
                    silent.remove(address);
                    sources.connected.insert(address.clone(), admin);
                    sources.after.extend(new.last().map(|last| (address.clone(), last.0.sequence)));
                    lines.extend(new.into_iter().filter(|line| copies.is_new(&node, &line.0)));
                }
                Err(error) if !has_any && (round == 0 || is_refusal(&error)) => {
                    return Err(error.into());
                }
                Err(error) if silent.insert(address.clone()) => {
                    printer.warn(&format!("no lines from {address}: {error}"));
                }
                Err(_) => {}
            }
        }
        lines.sort_by_key(|(line, _)| (line.unix_ms, line.index, line.position));
        if round == 0 && lines.is_empty() && remote.keyspace.is_none() {
            printer.warn("no lines in your default keyspace; --keyspace NAME chooses another");
        }
        let skipped = tail.take().map_or(0, |tail| lines.len().saturating_sub(tail));
        lines[skipped..].iter().try_for_each(|line| print_line(printer, line, names_calls))?;
        printer.out.flush()?;
        if !logs.follow {
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// The time of a call, in UTC.
pub(super) fn time_of(unix_ms: u64) -> String {
    // The formatter ends with the year 9999.
    let time = UNIX_EPOCH + Duration::from_millis(unix_ms.min(253_402_300_799_999));
    humantime::format_rfc3339_millis(time).to_string()
}

fn print_line(printer: &mut Printer, (line, call): &Line, names_call: bool) -> Result {
    let PluginLogLine { level, plugin, slot, text, .. } = line;
    let time = time_of(line.unix_ms);
    match printer.output {
        Output::Text => {
            write!(printer.out, "{time} {level:<5} {plugin}: ")?;
            if names_call && !(call.method.is_empty() && call.sender.is_empty()) {
                write!(printer.out, "[{}] ", label_of(call))?;
            }
            writeln!(printer.out, "{}", escape(text))?;
        }
        Output::Json => {
            let mut line = json!({ "time": time, "level": level, "plugin": plugin, "slot": slot, "text": text });
            line["failure"] = json!(call.failure);
            let parts = [
                ("key", &call.key[..]),
                ("method", call.method.as_bytes()),
                ("run", call.run.as_bytes()),
                ("sender", &call.sender[..]),
                ("sender_keyspace", call.sender_keyspace.as_bytes()),
                ("sender_run", call.sender_run.as_bytes()),
            ];
            for (name, part) in parts.into_iter().filter(|(_, part)| !part.is_empty()) {
                line = with_bytes(line, name, part);
            }
            printer.json(&line)?;
        }
    }
    Ok(())
}

/// Prints the stored rows, shard by shard, each from one snapshot.
pub async fn plugin_rows(remote: &Remote, printer: &mut Printer, rows: Rows) -> Result {
    let client = remote.connect().await?;
    let slots = client.current_keyspace().await?.slots;
    let only = rows.slot.or(rows.slot_of.map(|key| slot_of(key.as_bytes(), slots)));
    let mut left: BTreeSet<u32> = only.map_or_else(|| (0..slots).collect(), |slot| [slot].into());
    let mut room = rows.limit.unwrap_or(u64::MAX);
    while let Some(&slot) = left.first().filter(|_| room > 0) {
        let mut skipped = vec![0; slots.div_ceil(8) as usize];
        for other in (0..slots).filter(|other| !left.contains(other)) {
            skipped[other as usize / 8] |= 1 << (other % 8);
        }
        let request = message!(ReadShardRequest {
            // A shard that sends messages gives its rows only together with theirs.
            slot: slot | MAIL_MARK,
            skipped_slots: skipped.into(),
        });
        let (position, mut stream) = client.admin().read_shard(request).await?;
        while room > 0
            && let Some(block) = stream.next().await?
        {
            if block.slot & MAIL_MARK != 0 {
                continue;
            }
            let malformed = || Error::BadResponse { message: "with malformed rows".to_owned() };
            for (key, value) in
                rows_of(&block.rows).ok_or_else(malformed)?.into_iter().take(room as usize)
            {
                room -= 1;
                let slot = block.slot;
                match printer.output {
                    Output::Text => writeln!(
                        printer.out,
                        "{slot}\t{}\t{}",
                        escape_bytes(key),
                        escape_bytes(value)
                    )?,
                    Output::Json => {
                        let row = with_bytes(json!({ "slot": slot }), "key", key);
                        printer.json(&with_bytes(row, "value", value))?;
                    }
                }
            }
        }
        let is_read =
            |one: &u32| position.slots.iter().any(|range| (range.start..range.end).contains(one));
        left.retain(|one| *one != slot && !is_read(one));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commands_lines_are_given_once_whichever_replicas_have_them() {
        let mut copies = Copies::default();
        let (command, query) =
            (message!(PluginLogLine { index: Some(7) }), PluginLogLine::default());
        let given = ["a", "b", "b", "a", "c", "c"].map(|node| copies.is_new(node, &command));
        assert_eq!(given, [true, false, true, false, false, false]);
        assert_eq!(["a", "b"].map(|node| copies.is_new(node, &query)), [true, true]);
    }
}
