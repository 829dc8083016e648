//! Writes records and the steps of transcripts. The [parent module](super) describes the format.

use std::fmt::{self, Display, Formatter};

use super::{Call, Ending, FORMAT, Mail, Message, Outcome, Plugin, Record, Step, Transcript};

/// Bytes as a field.
struct Hex<'a>(&'a [u8]);

impl Display for Hex<'_> {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return out.write_str(".");
        }
        self.0.iter().try_for_each(|byte| write!(out, "{byte:02x}"))
    }
}

/// Bytes that may be absent.
struct Optional<'a>(Option<&'a [u8]>);

impl Display for Optional<'_> {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(bytes) => Hex(bytes).fmt(out),
            None => out.write_str("-"),
        }
    }
}

/// Text as a field that people can read.
struct Name<'a>(&'a str);

impl Display for Name<'_> {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        match self.0 {
            "" => out.write_str("."),
            "." => out.write_str("%2e"),
            name => name.bytes().try_for_each(|byte| {
                if byte.is_ascii_graphic() && byte != b'%' {
                    write!(out, "{}", char::from(byte))
                } else {
                    write!(out, "%{byte:02x}")
                }
            }),
        }
    }
}

impl Display for Record {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let Plugin { name, version, module_hash, layout } = &self.plugin;
        writeln!(out, "record {FORMAT}")?;
        writeln!(out, "plugin {} {} {} {layout}", Name(name), Name(version), Name(module_hash))?;
        writeln!(out, "method {}", Name(&self.method))?;
        writeln!(out, "limits {} {}", self.fuel_limit, self.memory_bytes)?;
        for (start, end) in self.known.iter() {
            writeln!(out, "known {} {}", Hex(start), Optional(end))?;
        }
        for (key, value) in &self.rows {
            write_row(out, self.call.slot, key, Some(value.as_slice()))?;
        }
        for status in &self.send_results {
            writeln!(out, "send-result {status}")?;
        }
        write_call(out, &self.call)?;
        write_outcome(out, &self.outcome)?;
        for frame in &self.backtrace {
            writeln!(out, "frame {}", Name(frame))?;
        }
        writeln!(out, "end")
    }
}

impl Transcript {
    /// The first line of a transcript. Its [steps](Step) follow.
    pub(crate) fn head(machine: &str) -> String {
        format!("machine {machine}\n")
    }
}

impl Display for Step {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Row { slot, key, value } => write_row(out, *slot, key, value.as_deref()),
            Self::Fuel(limit) => writeln!(out, "fuel {limit}"),
            Self::Run(run) => {
                write_call(out, &run.0)?;
                write_outcome(out, &run.1)
            }
        }
    }
}

fn write_row(out: &mut Formatter<'_>, slot: u32, key: &[u8], value: Option<&[u8]>) -> fmt::Result {
    writeln!(out, "row {slot} {} {}", Hex(key), Optional(value))
}

fn write_call(out: &mut Formatter<'_>, call: &Call) -> fmt::Result {
    let Call { slot, slots, index, time_ms, position, generation, .. } = call;
    writeln!(
        out,
        "{} {slot} {index} {time_ms} {position} {} {} {} {} {generation} {} {slots}",
        call.entry.word(),
        Hex(&call.seed),
        Hex(&call.input),
        Hex(&call.key),
        Optional(call.caller.as_deref().map(str::as_bytes)),
        Hex(&call.config),
    )?;
    if let Some(Mail { origin, hops, cause, token }) = &call.mail {
        writeln!(out, "origin {} {hops} {} {}", Hex(origin), Hex(cause), Hex(token))?;
    }
    if let Some(seed) = &call.turn_seed {
        writeln!(out, "turn {}", Hex(seed))?;
    }
    Ok(())
}

fn write_outcome(out: &mut Formatter<'_>, outcome: &Outcome) -> fmt::Result {
    match &outcome.ending {
        Ending::Answer(response) => writeln!(out, "ok {}", Hex(response))?,
        Ending::Refusal { code, message } => {
            writeln!(out, "failed {code} {}", Hex(message.as_bytes()))?;
        }
        Ending::Fault { kind, message } => {
            writeln!(out, "fault {} {}", kind.word(), Hex(message.as_bytes()))?;
        }
    }
    for (key, value) in &outcome.writes {
        writeln!(out, "wrote {} {}", Hex(key), Optional(value.as_deref()))?;
    }
    for (topic, data) in &outcome.events {
        writeln!(out, "emitted {} {}", Hex(topic), Hex(data))?;
    }
    for Message { kind, to, key, payload, from, token } in &outcome.messages {
        let (to, key, payload) = (Hex(to.as_bytes()), Hex(key), Hex(payload));
        writeln!(out, "sent {kind} {to} {key} {payload} {} {}", Hex(from), Hex(token))?;
    }
    if let Some(time_ms) = outcome.wake_ms {
        writeln!(out, "armed {time_ms}")?;
    }
    if outcome.has_incomparable_writes {
        writeln!(out, "incomparable")?;
    }
    writeln!(out, "done")
}
