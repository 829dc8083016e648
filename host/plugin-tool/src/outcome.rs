//! A call's result and effects, for comparison and display.

use std::{fmt, time::Duration};

use raft_kv_sandbox::{
    BatchOutcome, Call, FailureKind, MemoryStorage, Outgoing, PluginFailure, PluginResult, Sealed,
    Writes,
};
use raft_kv_topology::fuel_advice::{self, ANY_ACTIVATION};

/// Rust's standard library panics with this when a module reads a clock.
const NO_CLOCK: &str = "time not implemented on this platform";
/// Bytes of an answer or a value that a report shows.
const SHOWN_BYTES: usize = 120;

/// A call's result and its effects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The call's replicated time.
    pub(super) time_ms: u64,
    pub(super) result: PluginResult,
    pub(super) effects: Effects,
}

/// A call's side effects. Failures and queries have none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Effects {
    pub(super) writes: Writes,
    /// Topics and data.
    pub(super) events: Vec<(Vec<u8>, Vec<u8>)>,
    /// The earliest wake that the call asked for.
    pub(super) wake_ms: Option<u64>,
    pub(super) sent: Vec<Sent>,
}

/// The arguments of a call of `send`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Sent {
    pub(super) kind: u8,
    pub(super) to: Vec<u8>,
    pub(super) key: Vec<u8>,
    pub(super) payload: Vec<u8>,
    pub(super) from: Vec<u8>,
    pub(super) token: Vec<u8>,
}

impl Sent {
    fn of(Outgoing { kind, to, key, payload, from, token, .. }: Outgoing) -> Self {
        let [key, payload, from, token] = [key, payload, from, token].map(Vec::from);
        Sent { kind: kind as u8, to: to.into(), key, payload, from, token }.without_cause()
    }

    /// The SDK writes a message's cause as white space after its JSON.
    pub(super) fn without_cause(mut self) -> Self {
        let json = self.payload.trim_ascii_end();
        if self.kind == 0 && json.ends_with(b"}") {
            self.payload.truncate(json.len());
        }
        self
    }
}

impl fmt::Display for Sent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [key, payload, from] = [&self.key, &self.payload, &self.from].map(|b| shown_bytes(b));
        write!(f, "{payload} from {from} to {key}")?;
        match self.kind {
            0 => {}
            1 => write!(f, " in the keyspace {}", self.to.escape_ascii())?,
            _ => write!(f, " at the endpoint {}", self.to.escape_ascii())?,
        }
        if !self.token.is_empty() {
            write!(f, " with the callback {}", shown_bytes(&self.token))?;
        }
        Ok(())
    }
}

impl Outcome {
    /// Whether the call failed.
    pub fn has_failed(&self) -> bool {
        self.result.is_err()
    }

    /// Whether it trapped, panicked or exceeded a limit, rather than refuse with a code of its own.
    pub fn has_faulted(&self) -> bool {
        self.result.as_ref().is_err_and(|failure| failure.kind != FailureKind::Failed)
    }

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
            let own = std::iter::from_fn(|| outgoing.next_if(|(of, _)| Some(*of) == place));
            let sent = own.map(|(_, message)| Sent::of(message)).collect();
            let own = std::iter::from_fn(|| emitted.next_if(|event| event.index == call.index));
            let events = own.map(|event| (event.topic.to_vec(), event.data.to_vec())).collect();
            Outcome {
                time_ms: call.time_ms,
                result,
                effects: Effects { writes, events, wake_ms, sent },
            }
        });
        outcomes.collect()
    }

    /// Describes the first part that differs from `other`.
    pub(super) fn shown_against(&self, other: &Outcome) -> String {
        if self.result != other.result {
            shown_result(&self.result)
        } else if self.effects.writes != other.effects.writes {
            format!("writes {}", shown_writes(&self.effects.writes))
        } else if self.effects.events != other.effects.events {
            format!("emits {}", self.shown_events())
        } else if self.effects.sent != other.effects.sent {
            format!("sends {}", self.shown_sent())
        } else {
            format!("asks for {}", self.shown_wake())
        }
    }

    fn shown_events(&self) -> String {
        let events = self.effects.events.iter();
        let shown: Vec<String> = events
            .map(|(topic, data)| format!("{}: {}", shown_bytes(topic), shown_bytes(data)))
            .collect();
        if shown.is_empty() { "nothing".to_owned() } else { shown.join(", ") }
    }

    fn shown_sent(&self) -> String {
        let shown = Vec::from_iter(self.effects.sent.iter().map(Sent::to_string));
        if shown.is_empty() { "nothing".to_owned() } else { shown.join(", ") }
    }

    fn shown_wake(&self) -> String {
        let Some(wake_ms) = self.effects.wake_ms else { return "no wake".to_owned() };
        match wake_ms.checked_sub(self.time_ms) {
            None => format!("a wake at once (time {wake_ms} has passed)"),
            Some(0) => "a wake at once".to_owned(),
            Some(delay_ms) => format!("a wake in {:?}", Duration::from_millis(delay_ms)),
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut result = shown_result(&self.result);
        fuel_advice::add(&mut result, None, || ANY_ACTIVATION.to_owned());
        f.write_str(&result)?;
        if !self.effects.writes.is_empty() {
            write!(f, "; writes {}", shown_writes(&self.effects.writes))?;
        }
        if !self.effects.events.is_empty() {
            write!(f, "; emits {}", self.shown_events())?;
        }
        if !self.effects.sent.is_empty() {
            write!(f, "; sends {}", self.shown_sent())?;
        }
        if self.effects.wake_ms.is_some() {
            write!(f, "; asks for {}", self.shown_wake())?;
        }
        Ok(())
    }
}

pub(super) fn shown_result(result: &PluginResult) -> String {
    let text = match result {
        Ok(response) => format!("answers {}", shown_bytes(response)),
        Err(PluginFailure { kind: FailureKind::Failed, code, message }) => {
            format!("fails (code {code}): {message}")
        }
        Err(PluginFailure { kind, message, .. }) if message.contains(NO_CLOCK) => {
            format!("fails ({kind}): {message}; a plugin has no clock: use context.time_ms()")
        }
        Err(PluginFailure { kind, message, .. }) => format!("fails ({kind}): {message}"),
    };
    raft_kv_text::escape(&text).into_owned()
}

fn shown_writes(writes: &Writes) -> String {
    let shown: Vec<String> = writes
        .iter()
        .map(|(key, value)| {
            let value = value.as_deref().map_or_else(|| "nothing".to_owned(), shown_bytes);
            format!("{} = {value}", shown_bytes(&key[4..]))
        })
        .collect();
    if shown.is_empty() { "nothing".to_owned() } else { shown.join(", ") }
}

/// Quotes and escapes bytes, truncated to fit a line.
#[must_use]
pub fn shown_bytes(bytes: &[u8]) -> String {
    let cut = &bytes[..bytes.len().min(SHOWN_BYTES)];
    let rest = if cut.len() < bytes.len() { "…" } else { "" };
    format!("\"{}\"{rest}", cut.escape_ascii())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_about_the_clock_names_the_remedy() {
        let failure = PluginFailure { kind: FailureKind::Panic, code: 0, message: NO_CLOCK.into() };
        assert!(shown_result(&Err(failure)).ends_with("use context.time_ms()"));
    }
}
