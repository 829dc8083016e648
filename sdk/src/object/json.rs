//! JSON objects, read and written member by member: the arguments of a call, and an object's fields.

use std::borrow::Cow;
use std::fmt;

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use super::nulls::{self, Losses};
use super::{Error, ErrorKind, arguments, machine::Data, pending::wire, unknown::Type};
use crate::{Failure, codes};

/// The most bytes of a caller's text that an error repeats.
const SHOWN_BYTES: usize = 100;

pub(super) fn shown(text: &str) -> &str {
    &text[..text.floor_char_boundary(SHOWN_BYTES)]
}

/// A method's name in a call, after that of its added type.
pub(super) fn qualified<'a>(of: &str, method: &'a str) -> Cow<'a, str> {
    if of.is_empty() { method.into() } else { [of, ".", method].concat().into() }
}

/// The members of a JSON object that were not taken yet.
#[derive(Default)]
pub struct Members<'a>(Vec<(Cow<'a, str>, &'a RawValue)>);

#[derive(Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'a> Deserialize<'a> for Members<'a> {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Members::default())
    }
}

impl<'a> Visitor<'a> for Members<'a> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON object with the values by name")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((Name(name), value)) = map.next_entry()? {
            self.0.push((name, value));
        }
        Ok(self)
    }
}

impl<'a> Members<'a> {
    /// An empty text has no members.
    pub fn parse(text: &'a [u8]) -> serde_json::Result<Self> {
        if text.trim_ascii().is_empty() {
            Ok(Self::default())
        } else {
            serde_json::from_slice(text)
        }
    }

    pub(super) fn take(&mut self, name: &str) -> Option<&'a RawValue> {
        let place = self.0.iter().position(|(found, _)| found == name)?;
        Some(self.0.remove(place).1)
    }

    /// Each name with the JSON of its value.
    pub fn texts(&self) -> impl Iterator<Item = (&str, &'a str)> {
        self.0.iter().map(|(name, value)| (&**name, value.get()))
    }

    /// Refuses an unknown or repeated argument.
    pub(super) fn check_names(
        &self,
        of: &str,
        method: &str,
        known: &[&str],
    ) -> Result<(), Failure> {
        for (place, (name, value)) in self.0.iter().enumerate() {
            let name = shown(name);
            if !known.contains(&name) {
                if name == wire::LAYOUT {
                    return Err(wire::unknown_layout(value.get()));
                }
                let method = qualified(of, method);
                let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
                return Err(invalid(format!(
                    "{method} has no argument {name:?}; it takes {known}"
                )));
            }
            if self.0[..place].iter().any(|(earlier, _)| earlier == name) {
                return Err(invalid(format!("the argument {name:?} is repeated")));
            }
        }
        Ok(())
    }

    /// Takes an argument. One that accepts `null` may be left out.
    pub fn argument<T: Data>(&mut self, name: &str) -> Result<T, Failure> {
        let value = self.take(name);
        let given = value.map_or("null", RawValue::get);
        let read = serde_json::from_str(given).map_err(|error| match value {
            Some(_) => invalid(format!("the argument {name:?} is wrong: {}", problem(&error))),
            None => invalid(format!("the argument {name:?} is missing")),
        })?;
        #[cfg(feature = "decimal")]
        super::decimals::check(name, given, || text(&read))?;
        arguments::check(name, given, &read).map(|()| read)
    }

    /// Writes the members that are left.
    pub(super) fn write_to(&self, writer: &mut Writer) -> Result<(), Failure> {
        self.0.iter().try_for_each(|(name, value)| writer.member(name, value))
    }
}

/// The parser's message without its position, which is relative to a single value.
pub(super) fn problem(error: &serde_json::Error) -> String {
    let text = error.to_string();
    text.rsplit_once(" at line ").map_or(&*text, |(problem, _)| problem).to_owned()
}

pub(super) fn invalid(message: String) -> Failure {
    Error::named(ErrorKind::Invalid, "invalid_argument", message).into()
}

pub(super) const ADVICE: &str = "; a changed type needs a new layout with a step that converts it";

pub(super) fn unreadable(what: &str, error: &serde_json::Error) -> Failure {
    Failure::new(codes::UNREADABLE, format!("{what} cannot be read: {}{ADVICE}", problem(error)))
}

/// Appends a value as JSON.
pub(super) fn write(
    bytes: &mut Vec<u8>,
    what: &str,
    value: &(impl Serialize + ?Sized),
) -> Result<(), Failure> {
    write_noting_null(bytes, what, value).map(drop)
}

fn write_noting_null(
    bytes: &mut Vec<u8>,
    what: &str,
    value: &(impl Serialize + ?Sized),
) -> Result<bool, Failure> {
    nulls::write(bytes, value)
        .map_err(|error| Failure::new(codes::UNWRITABLE, format!("{what} is no JSON: {error}")))
}

/// Appends a value, and says whether to search it for losses. A step that an older SDK has sent
/// must still replay.
fn write_and_suspect(
    bytes: &mut Vec<u8>,
    what: &str,
    value: &impl Serialize,
) -> Result<bool, Failure> {
    Ok(write_noting_null(bytes, what, value)? && !super::workflow::repeats_a_step())
}

/// Appends a value that leaves the plugin.
pub(super) fn write_sent(
    bytes: &mut Vec<u8>,
    what: &str,
    value: &impl Serialize,
) -> Result<(), Failure> {
    if write_and_suspect(bytes, what, value)?
        && let Some(loss) = Losses::of(value).float
    {
        let message =
            nulls::describe(what, loss) + ": floats must be finite; use `None` for no number";
        return Err(Failure::new(codes::UNWRITABLE, message));
    }
    Ok(())
}

/// Appends a value, unless a part of it becomes a `null` from which its type does not restore it.
fn write_whole<T: Data>(bytes: &mut Vec<u8>, what: &str, value: &T) -> Result<(), Failure> {
    let start = bytes.len();
    if write_and_suspect(bytes, what, value)?
        && let Losses { count: count @ 1.., float, nested } = Losses::of(value)
        && !serde_json::from_slice(&bytes[start..])
            .is_ok_and(|read: T| Losses::of(&read).count >= count)
        && let Some(loss) = float.or(nested)
    {
        let advice = if float.is_some() { "floats must be finite" } else { "use an enum" };
        let message = format!("a value was not stored ({}): {advice}", nulls::describe(what, loss));
        return Err(Failure::new(codes::UNWRITABLE, message));
    }
    Ok(())
}

pub(super) fn text(value: &impl Serialize) -> Option<String> {
    let mut bytes = Vec::with_capacity(128);
    nulls::write(&mut bytes, value).ok()?;
    String::from_utf8(bytes).ok()
}

/// Whether two texts have the same bytes in any order, as two writings of one `HashMap` do.
pub(super) fn is_reordered(one: &[u8], other: &[u8]) -> bool {
    let counts = |text: &[u8]| {
        let mut counts = [0_u32; 256];
        text.iter().for_each(|byte| counts[usize::from(*byte)] += 1);
        counts
    };
    one.len() == other.len() && (one == other || counts(one) == counts(other))
}

/// The place after the string whose opening quote is at `start`.
pub(super) fn end_of_string(text: &[u8], start: usize) -> usize {
    let mut at = start + 1;
    while let Some(byte) = text.get(at).filter(|byte| **byte != b'"') {
        at += if *byte == b'\\' { 2 } else { 1 };
    }
    at + 1
}

/// Appends a value and checks that it parses again. An unreadable one would fail every later call.
pub(super) fn write_stored<T: Data>(
    bytes: &mut Vec<u8>,
    what: &str,
    value: &T,
) -> Result<(), Failure> {
    let start = bytes.len();
    write_whole(bytes, what, value)?;
    let read = serde_json::from_slice::<T>(&bytes[start..]);
    read.map(drop).map_err(|error| no_round_trip(&format!("{what}: {}", problem(&error))))
}

pub(super) fn no_round_trip(problem: &str) -> Failure {
    let message = format!(
        "a value could not be read back, and was not stored ({problem}): \
         serde's `tag`, `untagged` and `flatten` take neither maps with integer keys nor 128-bit numbers"
    );
    Failure::new(codes::UNWRITABLE, message)
}

/// A JSON object that is being written.
pub struct Writer {
    bytes: Vec<u8>,
    is_empty: bool,
    /// The stored fields that may have unknown members.
    replaced: Vec<(String, String)>,
}

impl Writer {
    /// Begins an object, after the name of a method if there is one.
    pub fn new(method: &str) -> Self {
        let mut bytes = Vec::with_capacity(128);
        if !method.is_empty() {
            bytes.extend_from_slice(method.as_bytes());
            bytes.push(b' ');
        }
        bytes.push(b'{');
        Self { bytes, is_empty: true, replaced: Vec::new() }
    }

    /// Begins the fields that replace the stored ones.
    pub(super) fn replacing(stored: &Members<'_>) -> Self {
        let nested = stored.texts().filter(|(_, value)| value.starts_with(['{', '[']));
        let replaced = nested.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        Self { replaced, ..Self::new("") }
    }

    /// Writes a field with the unknown members of the stored one, unless it was replaced.
    pub(super) fn field<T: Data>(&mut self, name: &str, value: &T) -> Result<(), Failure> {
        let start = self.name(name)?.len();
        write_whole(&mut self.bytes, name, value)?;
        if let Some((_, stored)) = self.replaced.iter().find(|(found, _)| found == name)
            && !super::unknown::is_replaced(value)
            && let Some(merged) =
                Type::with::<T, _>(|of| of.keep_unknown(stored.as_bytes(), &self.bytes[start..]))
        {
            self.bytes.truncate(start);
            self.bytes.extend_from_slice(merged.as_bytes());
        }
        Ok(())
    }

    pub(super) fn name(&mut self, name: &str) -> Result<&mut Vec<u8>, Failure> {
        if !std::mem::take(&mut self.is_empty) {
            self.bytes.push(b',');
        }
        write(&mut self.bytes, name, name)?;
        self.bytes.push(b':');
        Ok(&mut self.bytes)
    }

    /// Writes a member as it is.
    pub fn member(&mut self, name: &str, value: &impl Serialize) -> Result<(), Failure> {
        write(self.name(name)?, name, value)
    }

    /// Writes a member that is to be read back.
    pub fn stored<T: Data>(&mut self, name: &str, value: &T) -> Result<(), Failure> {
        write_stored(self.name(name)?, name, value)
    }

    pub(crate) fn finish(mut self) -> Vec<u8> {
        self.bytes.push(b'}');
        self.bytes
    }
}
