//! The outcomes of a batch's calls, and their text with the tool's advice.

use std::time::Duration;

use raft_kv_sandbox::{BatchOutcome, Call, MemoryStorage, Outgoing, Sealed, ending_of};
use raft_kv_sdk::record::{Ending, Message, Outcome};
use raft_kv_topology::fuel_advice::{self, ANY_ACTIVATION};

/// Rust's standard library panics with this when a module reads a clock.
const NO_CLOCK: &str = "time not implemented on this platform";

/// Splits a batch whose calls have different indexes, and puts the storage that it ran on back.
pub(super) fn of_batch(
    calls: &[Call],
    batch: BatchOutcome,
    storage: &mut MemoryStorage,
) -> Vec<Outcome> {
    *storage = MemoryStorage::back(batch.storage).unwrap_or_default();
    let mut sealed = storage.take_sealed().into_iter().enumerate();
    let mut outgoing = storage.take_sent_with_places().into_iter().peekable();
    let mut emitted = batch.events.iter().peekable();
    let outcomes = calls.iter().zip(batch.results).map(|(call, result)| {
        let (place, changes) = result.as_ref().ok().and_then(|_| sealed.next()).unzip();
        let Sealed { writes, wake_ms } = changes.unwrap_or_default();
        // The storage's keys begin with their slot.
        let writes = writes.into_iter().map(|(key, value)| (key[4..].to_vec(), value)).collect();
        let own = std::iter::from_fn(|| outgoing.next_if(|(of, _)| Some(*of) == place));
        let messages = own.map(|(_, message)| without_cause(message)).collect();
        let own = std::iter::from_fn(|| emitted.next_if(|event| event.index == call.index));
        let events = own.map(|event| (event.topic.to_vec(), event.data.to_vec())).collect();
        Outcome {
            ending: ending_of(result),
            writes,
            events,
            messages,
            wake_ms,
            ..Outcome::default()
        }
    });
    outcomes.collect()
}

fn without_cause(Outgoing { kind, to, key, payload, from, token, .. }: Outgoing) -> Message {
    let [key, payload, from, token] = [key, payload, from, token].map(Vec::from);
    let message = Message { kind, to, key, payload, from, token };
    Message { payload: message.content().to_vec(), ..message }
}

/// The result and all effects of a call at the replicated time `time_ms`.
pub fn shown_in_full(outcome: &Outcome, time_ms: u64) -> String {
    let mut text = shown_ending(&outcome.ending);
    fuel_advice::add(&mut text, None, || ANY_ACTIVATION.to_owned());
    for (verb, items) in outcome.shown_effects(usize::MAX) {
        text.extend(items.map(|items| format!("; {verb} {items}")));
    }
    if outcome.wake_ms.is_some() {
        text += &format!("; asks for {}", shown_wake(outcome, time_ms));
    }
    text
}

/// Describes the first part of `own` that differs from `other`.
pub(super) fn shown_against(own: &Outcome, other: &Outcome, time_ms: u64) -> String {
    if own.ending != other.ending {
        return shown_ending(&own.ending);
    }
    let differs =
        [own.writes != other.writes, own.events != other.events, own.messages != other.messages];
    match own.shown_effects(usize::MAX).into_iter().zip(differs).find(|(_, differs)| *differs) {
        Some(((verb, items), _)) => format!("{verb} {}", items.as_deref().unwrap_or("nothing")),
        None => format!("asks for {}", shown_wake(own, time_ms)),
    }
}

fn shown_wake(outcome: &Outcome, time_ms: u64) -> String {
    let Some(wake_ms) = outcome.wake_ms else { return "no wake".to_owned() };
    match wake_ms.checked_sub(time_ms) {
        None => format!("a wake at once (time {wake_ms} has passed)"),
        Some(0) => "a wake at once".to_owned(),
        Some(delay_ms) => format!("a wake in {:?}", Duration::from_millis(delay_ms)),
    }
}

pub(super) fn shown_ending(ending: &Ending) -> String {
    match ending {
        Ending::Fault { message, .. } if message.contains(NO_CLOCK) => {
            format!("{ending}; a plugin has no clock: use context.time_ms()")
        }
        _ => ending.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use raft_kv_sdk::record::FaultKind;

    use super::*;

    #[test]
    fn a_panic_about_the_clock_names_the_remedy() {
        let ending = Ending::Fault { kind: FaultKind::Panic, message: NO_CLOCK.into() };
        assert!(shown_ending(&ending).ends_with("use context.time_ms()"));
    }

    #[test]
    fn a_refusal_keeps_its_letters_and_loses_its_control_characters() {
        let ending = Ending::Refusal { code: 1, message: "नहीं\u{1b}\u{202e}".into() };
        assert_eq!(shown_ending(&ending), r"fails (code 1): नहीं\x1b\xe2\x80\xae");
    }
}
