//! Calls, outcomes and their differences as text for people. No text has a control character.

use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter};

use super::workflows::{Decision, TURN_HOLDS, compared_row, places, run_of};
use super::{Call, Ending, Entry, Message, Outcome};

/// The bytes of a key or a value that are shown.
const SHOWN_BYTES: usize = 200;
/// The bytes that are shown before the first difference of two long texts.
const CONTEXT_BYTES: usize = 60;
/// The writes, events or messages that are listed.
const LISTED: usize = 8;

/// Bytes for one line: JSON as it is, other bytes in quotes. Control characters are escaped, and a long text is cut.
#[must_use]
pub fn shown(bytes: &[u8]) -> String {
    shown_within(bytes, SHOWN_BYTES)
}

fn shown_within(bytes: &[u8], most: usize) -> String {
    let cut = &bytes[..bytes.len().min(most)];
    let rest = if cut.len() < bytes.len() { "…" } else { "" };
    let is_number =
        !bytes.is_empty() && bytes.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'-' | b'.'));
    let is_json = matches!(bytes, [b'{' | b'[' | b'"', ..] | b"null" | b"true" | b"false");
    let quote = if is_number || is_json { "" } else { "\"" };
    format!("{quote}{}{quote}{rest}", escaped(cut))
}

/// A control character, a character of the property `Bidi_Control`, or the separator U+2028 or U+2029.
fn steers_a_terminal(letter: char) -> bool {
    letter.is_control()
        || matches!(
            letter,
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        )
}

fn escaped(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            if steers_a_terminal(letter) {
                text.extend(letter.to_string().as_bytes().escape_ascii().map(char::from));
            } else {
                text.push(letter);
            }
        }
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    text
}

impl Call {
    /// One line with its kind, its request and its key, such as `the command "add {"n":1}" for the key "c1"`.
    #[must_use]
    pub fn describe(&self) -> String {
        let mut text = match self.entry {
            Entry::Wake => format!("the wake of slot {}", self.slot),
            Entry::Migrate => format!("the migration {}", shown(&self.input)),
            Entry::Query => match run_of(&self.input) {
                Some((key, name)) => {
                    let (key, name) = (shown(key.as_bytes()), shown(name.as_bytes()));
                    return format!("a turn of the workflow run {name} for the key {key}");
                }
                None => format!("the query {}", shown(&self.input)),
            },
            Entry::Apply => match &self.mail {
                None => format!("the command {}", shown(&self.input)),
                Some(_) if self.input.is_empty() => "the callback".to_owned(),
                Some(_) => format!("the message {}", shown(&self.input)),
            },
        };
        if !self.key.is_empty() {
            text += &format!(" for the key {}", shown(&self.key));
        }
        text
    }
}

/// One side of a difference; `None` if that outcome lacks the item.
type Side = Option<String>;

fn answer_within(response: &[u8], most: usize) -> String {
    if let Some(cause) = response.strip_prefix(TURN_HOLDS) {
        return format!("holds its run: {}", escaped(cause));
    }
    let Some(decision) = Decision::read(response) else {
        return format!("answers {}", shown_within(response, most));
    };
    // The messages come first: a changed argument also changes a hash in the JSON, which tells the reader nothing.
    let mut text = String::new();
    let listed = if most == usize::MAX { most } else { LISTED };
    for [key, payload, _] in decision.letters.iter().take(listed) {
        let (payload, key) =
            (shown_within(payload.trim_ascii_end(), most), shown_within(key, most));
        text += &format!("sends {payload} to {key}; ");
    }
    text += &format!("decides {}", shown_within(&decision.choices(), most));
    if most == usize::MAX {
        for [_, _, cause] in &decision.letters {
            text += &format!("; cause {}", shown_within(cause, most));
        }
    }
    text
}

fn ending_within(ending: &Ending, most: usize) -> String {
    match ending {
        Ending::Answer(response) => answer_within(response, most),
        Ending::Refusal { code, message } => {
            format!("fails (code {code}): {}", escaped(message.as_bytes()))
        }
        Ending::Fault { kind, message } => {
            format!("fails ({}): {}", kind.word().replace('-', " "), escaped(message.as_bytes()))
        }
    }
}

fn value_within(value: Option<&[u8]>, most: usize) -> String {
    value.map_or_else(|| "nothing".to_owned(), |value| shown_within(value, most))
}

fn event_within((topic, data): &(Vec<u8>, Vec<u8>), most: usize) -> String {
    format!("{}: {}", shown_within(topic, most), shown_within(data, most))
}

fn message_within(message: &Message, most: usize) -> String {
    let show = |bytes: &[u8]| shown_within(bytes, most);
    let mut text = format!(
        "{} from {} to {}",
        show(message.content()),
        show(&message.from),
        show(&message.key)
    );
    if message.kind != 0 {
        let place = if message.kind == 1 { "in the keyspace" } else { "at the endpoint" };
        text += &format!(" {place} {}", escaped(message.to.as_bytes()));
    }
    if !message.token.is_empty() {
        text += &format!(" with the callback {}", show(&message.token));
    }
    text
}

fn list(items: impl ExactSizeIterator<Item = String>, most: usize) -> Option<String> {
    let count = items.len();
    let rest = if count > most { format!(", and {} more", count - most) } else { String::new() };
    (count > 0).then(|| Vec::from_iter(items.take(most)).join(", ") + &rest)
}

impl Display for Ending {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        out.write_str(&ending_within(self, SHOWN_BYTES))
    }
}

impl Display for Outcome {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        self.ending.fmt(out)?;
        for (verb, items) in self.shown_effects(LISTED) {
            items.map_or(Ok(()), |items| write!(out, "; {verb} {items}"))?;
        }
        self.wake_ms.map_or(Ok(()), |time_ms| write!(out, "; asks for a wake at {time_ms} ms"))
    }
}

impl Outcome {
    /// The verbs `writes`, `emits` and `sends`, each with a list of up to `most` items. `None` is an empty list.
    #[must_use]
    pub fn shown_effects(&self, most: usize) -> [(&'static str, Option<String>); 3] {
        let writes = self.writes.iter().map(|(key, value)| {
            format!("{} = {}", shown(key), value_within(value.as_deref(), SHOWN_BYTES))
        });
        let events = self.events.iter().map(|event| event_within(event, SHOWN_BYTES));
        let messages = self.messages.iter().map(|message| message_within(message, SHOWN_BYTES));
        [
            ("writes", list(writes, most)),
            ("emits", list(events, most)),
            ("sends", list(messages, most)),
        ]
    }

    /// The lines of a backtrace for a turn that holds its run, such as `at src/index.ts:38`. Such a turn does not trap,
    /// so only its cause has the places. Any other call has no such lines.
    #[must_use]
    pub fn held_at(&self) -> Vec<String> {
        let Ending::Answer(answer) = &self.ending else { return Vec::new() };
        let cause = answer.strip_prefix(TURN_HOLDS).filter(|_| self.is_stuck).unwrap_or_default();
        places(&escaped(cause)).into_iter().map(|place| format!("at {place}")).collect()
    }

    /// Lines that show each of the [differences](Self::differences) with both sides. `names` are those of this
    /// outcome and of the other, such as `["recorded", "this build"]`.
    #[must_use]
    pub fn account(&self, other: &Self, names: [&str; 2]) -> Vec<String> {
        let (differences, both) = (self.differences(other), [self, other]);
        let mut account = Account { names, lines: Vec::new() };
        if differences.answers || differences.faults {
            account.add("the result", both.map(|it| Some(ending_within(&it.ending, usize::MAX))));
        }
        if differences.writes {
            let keys = BTreeSet::from_iter(self.writes.keys().chain(other.writes.keys()));
            account.add_some(
                "rows",
                keys.into_iter().map(|key| {
                    let value = |value: &Option<Vec<u8>>| match value {
                        Some(value) => shown_within(&compared_row(key, value), usize::MAX),
                        None => "deleted".to_owned(),
                    };
                    (
                        format!("the row {}", shown(key)),
                        both.map(|it| it.writes.get(key).map(value)),
                    )
                }),
            );
            account.add("the wake time", both.map(|it| it.wake_ms.map(|ms| format!("{ms} ms"))));
        }
        if differences.events {
            account.add_some(
                "events",
                (0..self.events.len().max(other.events.len())).map(|at| {
                    let side = |it: &Self| it.events.get(at).map(|it| event_within(it, usize::MAX));
                    (format!("event {}", at + 1), both.map(side))
                }),
            );
        }
        if differences.messages {
            let count = self.messages.len().max(other.messages.len());
            account.add_some(
                "messages",
                (0..count).map(|at| {
                    let side =
                        |it: &Self| it.messages.get(at).map(|it| message_within(it, usize::MAX));
                    (format!("message {}", at + 1), both.map(side))
                }),
            );
        }
        account.lines
    }
}

struct Account<'a> {
    names: [&'a str; 2],
    lines: Vec<String>,
}

impl Account<'_> {
    /// Adds the sides if they differ. Long sides are cut to the place where they first differ.
    fn add(&mut self, subject: &str, sides: [Side; 2]) {
        if sides[0] == sides[1] {
            return;
        }
        let sides = sides.map(|side| side.unwrap_or_else(|| "none".to_owned()));
        let same = sides[0].bytes().zip(sides[1].bytes()).take_while(|(a, b)| a == b).count();
        let skipped = if same + CONTEXT_BYTES > SHOWN_BYTES { same - CONTEXT_BYTES } else { 0 };
        let width = self.names[0].len().max(self.names[1].len());
        self.lines.push(format!("{subject} differs:"));
        for (name, side) in self.names.iter().zip(&sides) {
            let start = side.floor_char_boundary(skipped);
            let end = side.floor_char_boundary(start + SHOWN_BYTES);
            let [before, after] =
                [start > 0, end < side.len()].map(|is_cut| if is_cut { "…" } else { "" });
            self.lines.push(format!("  {name:width$}  {before}{}{after}", &side[start..end]));
        }
    }

    /// Adds the first items that differ, and counts the others.
    fn add_some(&mut self, plural: &str, items: impl Iterator<Item = (String, [Side; 2])>) {
        let mut differing = items.filter(|(_, sides)| sides[0] != sides[1]);
        for (subject, sides) in differing.by_ref().take(LISTED) {
            self.add(&subject, sides);
        }
        let more = differing.count();
        if more > 0 {
            self.lines.push(format!("further {plural} that differ: {more}"));
        }
    }
}
