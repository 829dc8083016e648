//! The parts of a command that depend on the shard's plugin: routing key, caller, trace and protocol.
//!
//! A key or a caller enters the log only if the plugin asks for it. Every replica checks that a command fits
//! the plugin at its log index (`raft-kv-topology`), so a stale routing table costs only a retry.

use std::borrow::Cow;

use bytes::Bytes;
use raft_kv_common::trace::CallerTrace;
use raft_kv_proto::FeatureLevel;
use raft_kv_topology::{DECLARED_KV_PROTOCOL, FIRST_TURN_PROTOCOL, add_trace};
use raft_lite::Command;

use crate::{CallOptions, Caller, metrics::OperationKind, routing::ShardRoute};

/// The caller that the plugin `etcd` sees for a raw request without a user. No user's name has a `$`.
const ANYONE: &str = "$anyone";

/// The caller's name as a shard's plugin sees it; empty for none.
///
/// The plugin `etcd` takes a request without a caller for one that its front has checked against etcd's
/// users. So every other request has a caller there, also on a node without users.
pub(crate) fn caller_of(options: CallOptions, route: Option<&ShardRoute>) -> Bytes {
    let is_raw = !options.is_of_etcd_front && route.is_some_and(|route| route.may_be_etcd);
    let name = options.caller.map(Caller::name).or(is_raw.then_some(ANYONE));
    Bytes::from_static(name.unwrap_or_default().as_bytes())
}

/// Attaches the caller to all queries: unlike commands, they take no log space.
pub(crate) fn name_caller(queries: &mut [Command], options: CallOptions, route: &ShardRoute) {
    let caller = caller_of(options, Some(route));
    if !caller.is_empty() {
        queries.iter_mut().for_each(|query| query.caller = Some(caller.clone()));
    }
}

/// Marks the commands that this node encoded for the key-value store, so that no other plugin gets them.
pub(crate) fn name_protocol(commands: &mut [Command], operations: &[OperationKind]) {
    for (command, operation) in commands.iter_mut().zip(operations) {
        if *operation != OperationKind::Apply {
            command.protocol = DECLARED_KV_PROTOCOL;
        }
    }
}

/// The trace context that this task's commands for a shard take along, if any.
pub(crate) fn trace_for(route: &ShardRoute) -> Option<Bytes> {
    route.may_send.then(CallerTrace::encode_current).flatten()
}

/// Commands as they enter the log of this shard.
pub(crate) fn for_log_of<'a>(
    route: &ShardRoute,
    commands: &'a [Command],
    options: CallOptions,
    level: FeatureLevel,
) -> Cow<'a, [Command]> {
    let caller = route.takes_caller().then(|| caller_of(options, Some(route)));
    let mut commands = for_log(commands, route.takes_key(), caller);
    if let Some(trace) = trace_for(route) {
        let of_client = commands.to_mut().iter_mut().filter(|command| command.protocol == 0);
        of_client.for_each(|command| add_trace(command, &trace));
    }
    if route.may_send {
        offer_first_turns(&mut commands, level);
    }
    commands
}

/// Lets clients' commands take the first turns of the runs that they start, once all replicas can.
fn offer_first_turns(commands: &mut Cow<'_, [Command]>, level: FeatureLevel) {
    if level >= FeatureLevel::DEFAULTS {
        let of_client = commands.to_mut().iter_mut().filter(|command| command.protocol == 0);
        of_client.for_each(|command| command.protocol = FIRST_TURN_PROTOCOL);
    }
}

/// Commands with their routing keys only if the plugin takes them, and with `caller`.
pub(super) fn for_log(
    commands: &[Command],
    takes_key: bool,
    caller: Option<Bytes>,
) -> Cow<'_, [Command]> {
    if caller.is_none() && (takes_key || commands.iter().all(|command| command.key.is_none())) {
        return Cow::Borrowed(commands);
    }
    let logged = |command: &Command| Command {
        key: command.key.as_ref().filter(|_| takes_key).cloned(),
        caller: caller.clone(),
        payload: command.payload.clone(),
        ..*command
    };
    Cow::Owned(commands.iter().map(logged).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_enters_the_log_only_for_a_plugin_that_asks() {
        let commands = [Command::default()];
        assert!(matches!(for_log(&commands, false, None), Cow::Borrowed(_)));
        assert_eq!(for_log(&commands, false, Some("alice".into()))[0].caller, Some("alice".into()));
    }

    #[test]
    fn only_clients_commands_take_first_turns_and_only_from_level_6() {
        let commands =
            [0, DECLARED_KV_PROTOCOL].map(|protocol| Command { protocol, ..Command::default() });
        for (level, own) in
            [(FeatureLevel::SAFETY, 0), (FeatureLevel::DEFAULTS, FIRST_TURN_PROTOCOL)]
        {
            let mut logged = Cow::Borrowed(&commands[..]);
            offer_first_turns(&mut logged, level);
            assert_eq!([logged[0].protocol, logged[1].protocol], [own, DECLARED_KV_PROTOCOL]);
        }
    }

    #[test]
    fn only_commands_of_the_store_name_their_protocol() {
        let mut commands = [Command::default(), Command::default()];
        name_protocol(&mut commands, &[OperationKind::Put, OperationKind::Apply]);
        assert_eq!(commands.map(|command| command.protocol), [DECLARED_KV_PROTOCOL, 0]);
    }
}
