//! Turns the traces of both sides into outcomes, which can be compared and shown.

use raft_kv_sandbox::{Call, Events, MAX_MESSAGE_BYTES, PluginResult, ending_of};
use raft_kv_sdk::record::{Ending, FaultKind, Message, Outcome};

use super::shared::{field, item, number};

/// A module's results and events come from the executor, and only its other effects from the trace.
pub(super) fn of_module(
    calls: &[Call],
    results: Vec<PluginResult>,
    events: &[Events],
    mut trace: &[u8],
) -> Vec<Outcome> {
    let mut emitted = events.iter().flat_map(Events::iter).peekable();
    let outcomes = calls.iter().zip(results).map(|(call, result)| {
        let mut effects =
            result.as_ref().ok().and_then(|_| effects(&mut trace)).unwrap_or_default();
        while let Some(event) = emitted.next_if(|event| event.index == call.index) {
            effects.events.push((event.topic.to_vec(), event.data.to_vec()));
        }
        Outcome { ending: ending_of(result), ..effects }
    });
    outcomes.collect()
}

/// `None` if the trace is cut short.
pub(super) fn of_native(calls: &[Call], mut trace: &[u8]) -> Option<Vec<Outcome>> {
    let outcomes = calls.iter().map(|_| {
        let effects = match *trace.first()? {
            item::ANSWER | item::FAILURE | item::PANIC => Outcome::default(),
            _ => effects(&mut trace)?,
        };
        Some(Outcome { ending: ending(&mut trace)?, ..effects })
    });
    outcomes.collect()
}

fn ending(trace: &mut &[u8]) -> Option<Ending> {
    let code = match *trace.split_off_first()? {
        item::ANSWER => return Some(Ending::Answer(field(trace)?.to_vec())),
        item::FAILURE => Some(number(trace)? as u32),
        _ => None,
    };
    let message = str::from_utf8(field(trace)?).ok()?;
    let message = message[..message.floor_char_boundary(MAX_MESSAGE_BYTES)].to_owned();
    Some(match code {
        Some(code) => Ending::Refusal { code, message },
        None => Ending::Fault { kind: FaultKind::Panic, message },
    })
}

/// Takes the effects of one command.
fn effects(trace: &mut &[u8]) -> Option<Outcome> {
    let owned = |trace: &mut &[u8]| field(trace).map(<[u8]>::to_vec);
    let mut effects = Outcome::default();
    loop {
        match *trace.split_off_first()? {
            item::PUT => _ = effects.writes.insert(owned(trace)?, Some(owned(trace)?)),
            item::DELETE => _ = effects.writes.insert(owned(trace)?, None),
            item::WAKE => {
                effects.wake_ms = Some(number(trace)?.min(effects.wake_ms.unwrap_or(u64::MAX)))
            }
            item::EVENT => effects.events.push((owned(trace)?, owned(trace)?)),
            item::SEND => effects.messages.push(Message {
                kind: number(trace)? as u32,
                to: String::from_utf8_lossy(field(trace)?).into_owned(),
                key: owned(trace)?,
                payload: owned(trace)?,
                from: owned(trace)?,
                token: owned(trace)?,
            }),
            last => return (last == item::SEAL).then_some(effects),
        }
    }
}
