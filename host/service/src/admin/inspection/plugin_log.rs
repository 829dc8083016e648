//! The last log lines of a keyspace's plugin, merged from all nodes.
//!
//! A line is also a message between nodes, so its tags must not change.

use std::collections::BTreeMap;

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use raft_kv_proto::{
    message,
    v1::{self, PluginLogOrder},
};
use raft_kv_sandbox::{LogLine, RecentLines};
use serde::Serialize;
use utoipa::ToSchema;

use super::Inspection;
use crate::KeyspaceId;

/// The most lines of one answer. A line has at most 1 KiB.
pub const MAX_LOG_LINES: u32 = 1000;

/// The end of a plugin's log.
#[derive(Debug, Serialize, ToSchema)]
pub struct PluginLog {
    /// The oldest first. A command's lines appear once, although each replica logs them.
    pub lines: Vec<PluginLogLine>,
    /// The error of each node that did not answer, by node id.
    pub missing: BTreeMap<String, String>,
}

/// A line that a plugin has logged, or the warning of its fault.
#[derive(prost::Message, Serialize, ToSchema)]
pub struct PluginLogLine {
    /// A command's replicated time, or the node's for a query, in milliseconds since 1970.
    #[prost(uint64, tag = "1")]
    pub unix_ms: u64,
    /// `error`, `warn`, `info` or `debug`.
    #[prost(string, tag = "2")]
    pub level: String,
    /// The plugin's name and version.
    #[prost(string, tag = "3")]
    pub plugin: String,
    /// The slot of the call.
    #[prost(uint32, tag = "4")]
    pub slot: u32,
    /// Its text.
    #[prost(string, tag = "5")]
    pub text: String,
    /// The log index of a command; none for a query.
    #[prost(uint64, optional, tag = "6")]
    #[serde(skip)]
    index: Option<u64>,
    #[prost(uint32, tag = "7")]
    #[serde(skip)]
    position: u32,
    /// The first 256 bytes of the call's key, if the plugin takes keys and they are UTF-8.
    #[prost(string, optional, tag = "8")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The same for other bytes.
    #[prost(string, optional, tag = "9")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
    /// The object's method or workflow, after its added type and a dot.
    #[prost(string, optional, tag = "10")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub method: Option<String>,
    /// Whether the line reports the call's failure.
    #[prost(bool, tag = "11")]
    pub failure: bool,
    /// The name of the run, if a workflow has logged the line.
    #[prost(string, optional, tag = "12")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run: Option<String>,
    /// If the call handles a message: the first 256 bytes of the key that sent it, if they are UTF-8.
    #[prost(string, optional, tag = "13")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sender: Option<String>,
    /// The same for other bytes.
    #[prost(string, optional, tag = "14")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sender_base64: Option<String>,
    /// The sender's keyspace, if that is another.
    #[prost(string, optional, tag = "15")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sender_keyspace: Option<String>,
    /// The name of the sender's run, if the message is a step of one.
    #[prost(string, optional, tag = "16")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sender_run: Option<String>,
}

/// One node's lines, the oldest first.
#[derive(prost::Message)]
pub(crate) struct NodeLog {
    #[prost(message, repeated, tag = "1")]
    lines: Vec<PluginLogLine>,
    /// Always true. A node of release 0.3.0 selects no lines from a log without it.
    #[prost(bool, tag = "2")]
    has_subjects: bool,
}

impl NodeLog {
    pub(crate) fn of(recent: &RecentLines, order: &PluginLogOrder) -> Self {
        let all =
            recent.select(order.keyspace, 0, |of| of.matches(&order.key, order.only_failures));
        let older = all.len().saturating_sub(order.lines.min(MAX_LOG_LINES) as usize);
        let lines = all.into_iter().skip(older).map(|(line, subject)| {
            let (key, key_base64) = text_or_base64(&subject.key);
            let (sender, sender_base64) = text_or_base64(&subject.sender);
            PluginLogLine {
                key,
                key_base64,
                method: unless_empty(subject.method),
                failure: subject.is_failure,
                run: unless_empty(subject.run),
                sender,
                sender_base64,
                sender_keyspace: unless_empty(subject.sender_keyspace),
                sender_run: unless_empty(subject.sender_run),
                ..PluginLogLine::from(line)
            }
        });
        NodeLog { lines: lines.collect(), has_subjects: true }
    }
}

fn unless_empty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

fn text_or_base64(key: &[u8]) -> (Option<String>, Option<String>) {
    match str::from_utf8(key) {
        Ok(text) => (unless_empty(text.to_owned()), None),
        Err(_) => (None, Some(BASE64_STANDARD.encode(key))),
    }
}

impl PluginLogLine {
    /// The name of a line's level.
    pub fn level_of(line: &LogLine) -> &'static str {
        ["error", "warn", "info", "debug"][line.level.min(3) as usize]
    }

    /// The gRPC message for a line, which adds its sequence number on this node.
    pub fn message_of(line: LogLine) -> v1::PluginLogLine {
        let sequence = line.sequence;
        let Self { unix_ms, level, plugin, slot, text, index, position, .. } = line.into();
        message!(v1::PluginLogLine {
            sequence,
            unix_ms,
            level,
            plugin,
            slot,
            text,
            index,
            position
        })
    }
}

impl From<LogLine> for PluginLogLine {
    fn from(line: LogLine) -> Self {
        PluginLogLine {
            unix_ms: line.time_ms,
            level: Self::level_of(&line).to_owned(),
            plugin: line.plugin.to_string(),
            slot: line.slot,
            text: line.text,
            index: line.place.map(|(index, _)| index),
            position: line.place.map_or(0, |(_, position)| position),
            ..PluginLogLine::default()
        }
    }
}

impl Inspection {
    /// Asks all nodes for their last `lines` lines, and keeps that many. An empty `key` selects all keys.
    pub async fn plugin_log(
        &self,
        keyspace: KeyspaceId,
        lines: u32,
        key: Bytes,
        only_failures: bool,
    ) -> PluginLog {
        let order = PluginLogOrder { keyspace: keyspace.0, lines, key, only_failures };
        let (logs, missing) = self.orders.ask_all::<NodeLog>(order).await;
        PluginLog { lines: merge(logs.into_values(), lines as usize), missing }
    }
}

/// Of each command, keeps the lines of the replica that has the most.
fn merge(logs: impl Iterator<Item = NodeLog>, limit: usize) -> Vec<PluginLogLine> {
    let mut lines = Vec::new();
    let mut kept: BTreeMap<_, usize> = BTreeMap::new();
    for log in logs {
        let mut seen: BTreeMap<_, usize> = BTreeMap::new();
        lines.extend(log.lines.into_iter().filter(|line| {
            let Some(index) = line.index else { return true };
            let command = (line.unix_ms, line.slot, index, line.position);
            let (seen, kept) = (seen.entry(command).or_default(), kept.entry(command).or_default());
            *seen += 1;
            let is_new = *seen > *kept;
            *kept += usize::from(is_new);
            is_new
        }));
    }
    lines.sort_by_key(|line| (line.unix_ms, line.index, line.position));
    lines.split_off(lines.len().saturating_sub(limit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lines_of_a_command_appear_once_and_those_of_each_query_stay() {
        let log = |lines: &[(u64, Option<u64>, &str)]| {
            let line = |&(unix_ms, index, text): &(_, _, &str)| PluginLogLine {
                unix_ms,
                index,
                text: text.to_owned(),
                ..PluginLogLine::default()
            };
            NodeLog { lines: lines.iter().map(line).collect(), has_subjects: true }
        };
        let merged = |limit| {
            let lagging = log(&[(1, Some(7), "same"), (3, None, "query")]);
            let ahead = log(&[(1, Some(7), "same"), (1, Some(7), "same"), (3, None, "query")]);
            let lines = merge([lagging, ahead].into_iter(), limit);
            Vec::from_iter(lines.into_iter().map(|line| line.text))
        };
        assert_eq!(merged(10), ["same", "same", "query", "query"]);
        assert_eq!(merged(3), ["same", "query", "query"]);
    }
}
