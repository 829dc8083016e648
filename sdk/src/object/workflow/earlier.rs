//! The children and requests that a run has left under way at a restart. Its new journal does not have them, so each
//! has a row until it ends, by which a cancellation finds it.

use serde::{Deserialize, Serialize};

use super::cancellation::Shield;
use super::decision::{Decision, Letter};
use super::journal::Journal;
use super::replay::Replay;
use super::store::{RECALLED, RunId, parse, recall_key};
use crate::mail::{Destination, Message, flags};
use crate::object::{json, machine::key_text, rows::Address};
use crate::storage::KeyBytes;
use crate::timers::Scope;
use crate::{Context, Failure};

/// A child's key, and the message that cancels it. A request has none.
pub(super) type Stop = Option<(String, String)>;

#[derive(Deserialize, Serialize)]
struct Row {
    /// The run's, since a later one can have its name.
    started_ms: u64,
    token: String,
    stop: Stop,
}

/// No token begins with its second byte, so it is the key of no recalled request.
fn key(run: RunId<'_>, token: &[u8]) -> Vec<u8> {
    let mut key = vec![RECALLED];
    (u8::MAX, run.object.scope.name, run.object.key, run.name).encode_key(&mut key);
    key.extend_from_slice(token);
    key
}

impl Replay {
    /// Lists the calls that a restart leaves, and says whether some are left for the next decision.
    pub(super) fn hand_over(&mut self, decision: &mut Decision) -> bool {
        let most = self.turn().most.0;
        let calls = self.calls.iter();
        let due =
            calls.filter(|(step, call)| call.can_stop() && self.shield_of(**step) < Shield::All);
        let due = Vec::from_iter(due.map(|(step, _)| *step).take(most + 1));
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        for step in due.iter().take(most) {
            let Some(call) = self.calls.get_mut(step) else { continue };
            call.is_stopped = true;
            let stop = |Letter { parts, .. }: &Letter| (text(&parts[0]), text(&parts[1]));
            decision.left.push((*step, call.stop.as_ref().map(stop)));
        }
        due.len() > most
    }
}

pub(super) fn add(
    context: &Context<'_>,
    run: RunId<'_>,
    journal: &mut Journal,
    (step, stop): (usize, Stop),
) -> Result<(), Failure> {
    if !journal.mark_stopped(run.writer(context), step)? {
        return Ok(());
    }
    let (token, mut value) = (run.token(journal.id, step), Vec::new());
    let text = String::from_utf8_lossy(&token).into_owned();
    let row = Row { started_ms: journal.summary.started_ms, token: text, stop };
    json::write(&mut value, "a step", &row)?;
    context.put(&key(run, &token), &value);
    journal.has_earlier = true;
    Ok(())
}

/// Removes the row of a step that has ended. `is_done`: it was its message that succeeded, which only starts a child.
pub(super) fn forget(
    context: &Context<'_>,
    (scope, name): (&'static Scope, &str),
    token: &[u8],
    is_done: bool,
) -> Result<(), Failure> {
    let own = context.key();
    let key = key(RunId { object: Address { scope, key: key_text(&own)? }, name }, token);
    let Some(value) = context.get(&key) else { return Ok(()) };
    if !is_done || parse::<Row>(&value)?.stop.is_none() {
        context.delete(&key);
    }
    Ok(())
}

/// Cancels up to this many of them.
pub(super) fn stop(
    context: &Context<'_>,
    run: RunId<'_>,
    journal: &mut Journal,
    most: usize,
) -> Result<(), Failure> {
    let (prefix, mut found) = (key(run, b""), Vec::new());
    {
        let mut rows = context.scan().prefix(&prefix).rows();
        while found.len() < most
            && let Some(row) = rows.next_row()
        {
            found.push(parse::<Row>(row.value)?);
        }
    }
    journal.has_earlier = found.len() == most;
    for Row { started_ms, token, stop } in found {
        context.delete(&key(run, token.as_bytes()));
        match stop {
            _ if started_ms != journal.summary.started_ms => {}
            None => context.put(&recall_key(token.as_bytes()), b""),
            Some((key, payload)) => {
                let message = Message::new(Destination::Own, key.as_bytes(), payload.as_bytes());
                let message = message.with_sender(run.object.key.as_bytes());
                context.send_flagged(&[], flags::ALWAYS, message)?;
            }
        }
    }
    Ok(())
}
