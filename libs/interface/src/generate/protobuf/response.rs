//! A method's JSON result as its response. No tree of the JSON is built, and numbers are read from their digits.

use std::fmt;

use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};
use serde::de::{self, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::{COPIES, Count, Field, Kind, MAX_DEPTH, Message, Rpc, Schema, Shape};

const MAX_BYTES: usize = 64 << 20;
/// Each level of nesting and each form reads its part of the JSON again.
const MAX_READINGS: usize = 4 * MAX_DEPTH;

/// Stands for the JSON of a variant without data.
const NO_DATA: &str = "";

/// The error names the place and the problem.
type Outcome = Result<(), String>;

impl Schema {
    /// Appends the response for a result. Members that no version declares are left out.
    ///
    /// # Errors
    /// The place at which the result does not fit its type, or the limit that it exceeds.
    pub fn response(&self, rpc: &Rpc, result: &[u8], out: &mut Vec<u8>) -> Outcome {
        let json = str::from_utf8(result).map_err(|_| "it is not UTF-8")?.trim_ascii();
        let unread = Some(json.len().saturating_mul(MAX_READINGS));
        let mut writer = Writer { schema: self, out, unread, depth: 0 };
        writer.message(&self.messages[rpc.response], json)
    }
}

struct Writer<'a> {
    schema: &'a Schema,
    out: &'a mut Vec<u8>,
    /// The bytes that may still be read. None once any limit is exceeded, which no other form can mend.
    unread: Option<usize>,
    depth: usize,
}

impl Writer<'_> {
    fn message(&mut self, message: &Message, json: &str) -> Outcome {
        let misfit = || format!("{} cannot hold its value", message.name);
        let forms = |member: &str| message.by_member.get(member).map(Vec::as_slice);
        let mut write = |forms: Option<&[usize]>, json: &str| {
            self.member(message, forms.ok_or_else(misfit)?.iter().copied(), json)
        };
        match &message.shape {
            Shape::Request | Shape::Record(_) => each(json, '{', misfit, |member, json| {
                forms(member).map_or(Ok(()), |forms| write(Some(forms), json))
            }),
            Shape::Tuple(_) => {
                let mut places = message.by_member.values().map(Vec::as_slice);
                each(json, '[', misfit, |_, json| write(places.next(), json))
            }
            Shape::Wrapper(_) => self.member(message, 0..message.fields.len(), json),
            Shape::OneOf(None) => match serde_json::from_str::<String>(json) {
                Ok(variant) => write(forms(&variant), NO_DATA),
                Err(_) => {
                    let mut known = 0;
                    each(json, '{', misfit, |variant, json| {
                        known += usize::from(forms(variant).is_some());
                        forms(variant).map_or(Ok(()), |forms| write(Some(forms), json))
                    })?;
                    (known == 1).then_some(()).ok_or_else(misfit)
                }
            },
            Shape::OneOf(Some(tag)) => {
                let mut variant = None;
                each(json, '{', misfit, |member, json| {
                    if member == tag {
                        variant = serde_json::from_str::<String>(json).ok();
                    }
                    Ok(())
                })?;
                write(variant.as_deref().and_then(forms), json)
            }
        }
    }

    /// Writes a value in each form that holds it.
    fn member(
        &mut self,
        owner: &Message,
        forms: impl Iterator<Item = usize>,
        json: &str,
    ) -> Outcome {
        let (mut outcome, mut last, mut copies) = (None, None, Vec::new());
        for field in forms.map(|index| &owner.fields[index]) {
            let start = self.out.len();
            match self.field(owner, field, json) {
                Ok(()) => {
                    outcome = Some(Ok(()));
                    if self.out.len() > start {
                        copies.extend(last.replace(field.number));
                    }
                }
                Err(problem) if self.unread.is_none() => return Err(problem),
                Err(problem) => {
                    self.out.truncate(start);
                    outcome.get_or_insert(Err(problem));
                }
            }
        }
        for number in last.filter(|_| !copies.is_empty()).into_iter().chain(copies) {
            prost::encoding::uint32::encode(COPIES, &number, self.out);
        }
        outcome.unwrap_or(Ok(()))
    }

    fn field(&mut self, owner: &Message, field: &Field, json: &str) -> Outcome {
        let (wire_type, misfit) = (field.kind.wire_type(), || misfit(owner, field));
        let keyed = |writer: &mut Self, number, json: &str| {
            encode_key(number, wire_type, writer.out);
            writer.value(owner, field, json)
        };
        match field.count {
            _ if json == "null" && !self.holds_null(field) => Ok(()),
            Count::One => keyed(self, field.number, json),
            Count::List if json == "[]" => Ok(()),
            Count::List if wire_type == WireType::LengthDelimited => {
                each(json, '[', misfit, |_, json| keyed(self, field.number, json))
            }
            Count::List => {
                encode_key(field.number, WireType::LengthDelimited, self.out);
                self.delimited(|it| each(json, '[', misfit, |_, json| it.value(owner, field, json)))
            }
            Count::Map => each(json, '{', misfit, |key, json| {
                encode_key(field.number, WireType::LengthDelimited, self.out);
                self.delimited(|writer| {
                    encode_key(1, WireType::LengthDelimited, writer.out);
                    writer.bytes(key.as_bytes());
                    keyed(writer, 2, json)
                })
            }),
        }
    }

    /// Whether a field is set for null.
    fn holds_null(&self, field: &Field) -> bool {
        match (field.count, field.kind) {
            (Count::One, Kind::Json) => true,
            (Count::One, Kind::Message(index)) => {
                self.schema.messages[index].shape == Shape::Wrapper("null")
            }
            _ => false,
        }
    }

    fn value(&mut self, owner: &Message, field: &Field, json: &str) -> Outcome {
        let unread = self.unread.take().and_then(|unread| unread.checked_sub(json.len()));
        if self.depth >= MAX_DEPTH || unread.is_none() {
            return Err(format!("it is nested too deeply: the limit is {MAX_DEPTH} messages"));
        } else if self.out.len() > MAX_BYTES {
            return Err(format!("it takes more than {MAX_BYTES} bytes"));
        }
        self.unread = unread;
        let Kind::Message(index) = field.kind else {
            return self.scalar(field.kind, json).ok_or_else(|| misfit(owner, field));
        };
        self.delimited(|writer| writer.message(&writer.schema.messages[index], json))
    }

    fn scalar(&mut self, kind: Kind, json: &str) -> Option<()> {
        let text = || serde_json::from_str::<String>(json).ok();
        match kind {
            Kind::Bool => self.out.push(json.parse::<bool>().ok()?.into()),
            Kind::Integer { .. } => {
                let digits = json.strip_suffix(".0").unwrap_or(json);
                let number = digits.parse().or_else(|_| digits.parse().map(i64::cast_unsigned));
                encode_varint(number.ok()?, self.out);
            }
            Kind::Double => self.out.extend(json.parse::<f64>().ok()?.to_le_bytes()),
            Kind::Text => self.bytes(text()?.as_bytes()),
            Kind::Bytes if json.starts_with('[') => {
                self.bytes(&serde_json::from_str::<Vec<u8>>(json).ok()?);
            }
            Kind::Json if json != NO_DATA => self.bytes(json.as_bytes()),
            Kind::Unit if json == NO_DATA => self.bytes(&[]),
            Kind::Enum(index) => {
                let (text, mut values) = (text()?, self.schema.enums[index].values.iter());
                encode_varint(values.find(|value| value.member == text)?.number.into(), self.out);
            }
            _ => return None,
        }
        Some(())
    }

    fn bytes(&mut self, bytes: &[u8]) {
        encode_varint(bytes.len() as u64, self.out);
        self.out.extend(bytes);
    }

    /// Puts the length before all that `write` appends.
    fn delimited(&mut self, write: impl FnOnce(&mut Self) -> Outcome) -> Outcome {
        let start = self.out.len();
        self.depth += 1;
        let outcome = write(self);
        self.depth -= 1;
        let length = (self.out.len() - start) as u64;
        encode_varint(length, self.out);
        self.out[start..].rotate_right(encoded_len_varint(length));
        outcome
    }
}

fn misfit(owner: &Message, field: &Field) -> String {
    format!("{}.{} cannot hold its value", owner.name, field.name)
}

/// Visits the members of an object, or the items of an array with empty names.
fn each(
    json: &str,
    bracket: char,
    misfit: impl FnOnce() -> String,
    mut visit: impl FnMut(&str, &str) -> Outcome,
) -> Outcome {
    let mut problem = None;
    let mut goes_on = |name: &str, json: &str| {
        problem = visit(name, json).err();
        problem.is_none()
    };
    let mut parser = serde_json::Deserializer::from_str(json);
    match json.starts_with(bracket) && parser.deserialize_any(Parts(&mut goes_on)).is_ok() {
        true => Ok(()),
        false => Err(problem.unwrap_or_else(misfit)),
    }
}

struct Parts<'a>(&'a mut dyn FnMut(&str, &str) -> bool);

impl<'de> Visitor<'de> for Parts<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an array or an object")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        while let Some(item) = items.next_element::<&RawValue>()? {
            self.0("", item.get()).then_some(()).ok_or_else(|| de::Error::custom("stopped"))?;
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        while let Some((name, value)) = members.next_entry::<String, &RawValue>()? {
            self.0(&name, value.get()).then_some(()).ok_or_else(|| de::Error::custom("stopped"))?;
        }
        Ok(())
    }
}
