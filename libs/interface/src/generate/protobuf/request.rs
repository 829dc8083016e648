//! A request as the JSON arguments of its method. The plugin judges them, as for any other caller.

use std::{collections::BTreeMap, fmt::Display, io::Write};

use prost::encoding::{WireType, decode_key, decode_varint};
use serde::{Serialize, de::IgnoredAny};

use super::{COPIES, Count, Field, Kind, MAX_DEPTH, Message, Rpc, Schema, Shape};

/// The object's key and the call's options.
const OWN_FIELDS: [u32; 3] = [1, 4, 5];
const CHANGED_COPY: &str = "has differing values for two versions of the plugin: discard the unknown \
                            fields of a result before you change it and send it back";

/// Why a request has no arguments.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BadRequest {
    /// It is no protobuf message of this type.
    Malformed,
    /// It has too many fields and items.
    TooManyItems,
    /// Its JSON is too long.
    TooLong,
    /// A field cannot be passed on. The text says which, and why.
    Field(String),
}

type Outcome<T = ()> = Result<T, BadRequest>;

impl Schema {
    /// The JSON object of a request's arguments, sorted by name, of at most `most_bytes`.
    ///
    /// # Errors
    /// See [`BadRequest`].
    pub fn arguments(
        &self,
        rpc: &Rpc,
        request: &[u8],
        most_bytes: usize,
        most_items: usize,
    ) -> Outcome<Vec<u8>> {
        let json = Vec::with_capacity(most_bytes.min(request.len() + 64));
        let mut reader =
            Reader { schema: self, json, most_bytes, items_left: most_items, depth: 0 };
        reader.message(&self.messages[rpc.request], &[Piece::Bytes(request)])?;
        reader.check_length()?;
        Ok(reader.json)
    }
}

/// A value on the wire.
#[derive(Clone, Copy)]
enum Piece<'a> {
    Varint(u64),
    Double(f64),
    Bytes(&'a [u8]),
}

impl<'a> Piece<'a> {
    fn take(wire_type: WireType, rest: &mut &'a [u8]) -> Outcome<Self> {
        let mut take = || match wire_type {
            WireType::Varint => decode_varint(rest).ok().map(Self::Varint),
            WireType::SixtyFourBit => {
                Some(Self::Double(f64::from_le_bytes(rest.split_off(..8)?.try_into().ok()?)))
            }
            WireType::LengthDelimited => {
                let length = usize::try_from(decode_varint(rest).ok()?).ok()?;
                rest.split_off(..length).map(Self::Bytes)
            }
            _ => None,
        };
        take().ok_or(BadRequest::Malformed)
    }

    fn bytes(self) -> Outcome<&'a [u8]> {
        if let Self::Bytes(bytes) = self { Ok(bytes) } else { Err(BadRequest::Malformed) }
    }

    fn text(self) -> Outcome<&'a str> {
        str::from_utf8(self.bytes()?).map_err(|_| BadRequest::Malformed)
    }
}

struct Reader<'a> {
    schema: &'a Schema,
    json: Vec<u8>,
    most_bytes: usize,
    items_left: usize,
    depth: usize,
}

fn wrong(owner: &Message, field: &Field, problem: impl Display) -> BadRequest {
    BadRequest::Field(format!("{}.{} {problem}", owner.name, field.name))
}

impl Reader<'_> {
    fn next<'b>(&mut self, rest: &mut &'b [u8]) -> Outcome<(u32, Piece<'b>)> {
        self.items_left = self.items_left.checked_sub(1).ok_or(BadRequest::TooManyItems)?;
        let (number, wire_type) = decode_key(rest).map_err(|_| BadRequest::Malformed)?;
        Ok((number, Piece::take(wire_type, rest)?))
    }

    /// The pieces of each field. A message that comes several times is merged, as protobuf prescribes.
    fn fields<'b>(
        &mut self,
        message: &Message,
        parts: &[Piece<'b>],
    ) -> Outcome<BTreeMap<usize, Vec<Piece<'b>>>> {
        let (mut given, mut copies) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for part in parts {
            let mut rest = part.bytes()?;
            while !rest.is_empty() {
                let (number, piece) = self.next(&mut rest)?;
                match message.by_number.get(&number) {
                    Some(&index) => given.entry(index).or_default().push(piece),
                    None if number == COPIES => {
                        let Piece::Varint(copy) = piece else { return Err(BadRequest::Malformed) };
                        copies.extend(message.by_number.get(&(copy as u32)));
                    }
                    None if message.shape == Shape::Request && OWN_FIELDS.contains(&number) => {}
                    None => {
                        return Err(BadRequest::Field(format!(
                            "{} has no field {number} in the running plugin: generate the stubs again",
                            message.name
                        )));
                    }
                }
            }
        }
        match copies.into_iter().find(|index: &usize| !given.contains_key(index)) {
            Some(cleared) => Err(wrong(message, &message.fields[cleared], CHANGED_COPY)),
            None => Ok(given),
        }
    }

    fn message(&mut self, message: &Message, parts: &[Piece<'_>]) -> Outcome {
        let whole = |problem: &str| BadRequest::Field(format!("{} {problem}", message.name));
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(whole(&format!("is nested more than {MAX_DEPTH} deep")));
        }
        let given = self.fields(message, parts)?;
        let mut members = BTreeMap::<&str, Vec<_>>::new();
        for (index, pieces) in &given {
            let field = &message.fields[*index];
            members.entry(&field.member).or_default().push((field, &pieces[..]));
        }
        match &message.shape {
            Shape::OneOf(_) => match members.pop_first() {
                Some((_, forms)) if members.is_empty() => self.agreeing(message, &forms)?,
                _ => return Err(whole("needs exactly one variant")),
            },
            Shape::Wrapper(empty) => match members.pop_first() {
                Some((_, forms)) => self.agreeing(message, &forms)?,
                None => self.json.extend(empty.bytes()),
            },
            shape => {
                let is_tuple = matches!(shape, Shape::Tuple(_));
                self.json.push(if is_tuple { b'[' } else { b'{' });
                if let Shape::Record(Some((tag, variant))) = shape {
                    self.name(tag);
                    self.write(variant);
                }
                for (member, fields) in &message.by_member {
                    let (forms, own) = (members.get(&**member), &message.fields[fields[0]]);
                    match (forms.is_some() || own.unset.is_some(), is_tuple) {
                        (true, true) => self.separate(),
                        (true, false) => self.name(member),
                        (false, true) => return Err(wrong(message, own, "is not set")),
                        (false, false) => continue,
                    }
                    match forms {
                        Some(forms) => self.agreeing(message, forms)?,
                        None => self.json.extend(own.unset.unwrap_or_default().bytes()),
                    }
                }
                self.json.push(if is_tuple { b']' } else { b'}' });
            }
        }
        self.depth -= 1;
        Ok(())
    }

    /// Writes a member whose forms have to hold one value.
    fn agreeing(&mut self, owner: &Message, forms: &[(&Field, &[Piece<'_>])]) -> Outcome {
        let start = self.json.len();
        for (place, (field, pieces)) in forms.iter().enumerate() {
            let end = self.json.len();
            self.field(owner, field, pieces)?;
            if place > 0 && self.json.split_off(end) != self.json[start..] {
                return Err(wrong(owner, field, CHANGED_COPY));
            }
        }
        Ok(())
    }

    fn field(&mut self, owner: &Message, field: &Field, pieces: &[Piece<'_>]) -> Outcome {
        let wire_type = field.kind.wire_type();
        match field.count {
            Count::One if owner.shape == Shape::OneOf(None) && field.kind != Kind::Unit => {
                self.json.push(b'{');
                self.name(&field.member);
                self.value(owner, field, pieces)?;
                self.json.push(b'}');
            }
            Count::One => self.value(owner, field, pieces)?,
            Count::List => {
                self.json.push(b'[');
                for piece in pieces {
                    let mut item = |piece| {
                        self.separate();
                        self.value(owner, field, &[piece])
                    };
                    match *piece {
                        Piece::Bytes(mut packed) if wire_type != WireType::LengthDelimited => {
                            while !packed.is_empty() {
                                item(Piece::take(wire_type, &mut packed)?)?;
                            }
                        }
                        piece => item(piece)?,
                    }
                }
                self.json.push(b']');
            }
            Count::Map => {
                let mut entries = BTreeMap::new();
                for piece in pieces {
                    let zero = Piece::take(wire_type, &mut &[0; 8][..])?;
                    let (mut key, mut value, mut rest) = ("", vec![zero], piece.bytes()?);
                    while !rest.is_empty() {
                        match self.next(&mut rest)? {
                            (1, piece) => key = piece.text()?,
                            (2, piece) => value.push(piece),
                            _ => return Err(BadRequest::Malformed),
                        }
                    }
                    entries.insert(key, value);
                }
                self.json.push(b'{');
                for (key, value) in entries {
                    self.name(key);
                    self.value(owner, field, &value)?;
                }
                self.json.push(b'}');
            }
        }
        Ok(())
    }

    /// Of a scalar's pieces, the last one counts.
    fn value(&mut self, owner: &Message, field: &Field, pieces: &[Piece<'_>]) -> Outcome {
        match (field.kind, pieces[pieces.len() - 1]) {
            (Kind::Message(index), _) => self.message(&self.schema.messages[index], pieces)?,
            (Kind::Bool, Piece::Varint(number)) => self.write(&(number != 0)),
            (Kind::Integer { is_signed: true, .. }, Piece::Varint(number)) => {
                self.write(&number.cast_signed());
            }
            (_, Piece::Varint(number)) if field.may_have_sign && number.cast_signed() < 0 => {
                let problem = "is negative for the stubs of another version: send less than 2^63, \
                               or delete that version";
                return Err(wrong(owner, field, problem));
            }
            (Kind::Integer { .. }, Piece::Varint(number)) => self.write(&number),
            (Kind::Double, Piece::Double(number)) if !number.is_finite() => {
                return Err(wrong(owner, field, format!("is {number}: send a finite number")));
            }
            // Without a fraction it also fits a version that takes an integer.
            (Kind::Double, Piece::Double(number))
                if number.fract() == 0.0 && number.abs() < 9e15 =>
            {
                write!(self.json, "{number}").expect("a vector takes all bytes");
            }
            (Kind::Double, Piece::Double(number)) => self.write(&number),
            (Kind::Text, piece) => self.write(piece.text()?),
            (Kind::Bytes, Piece::Bytes(bytes)) => self.write(bytes),
            (Kind::Unit, Piece::Bytes(_)) => self.write(&field.member),
            (Kind::Json, piece) => {
                serde_json::from_str::<IgnoredAny>(piece.text()?).map_err(|error| {
                    wrong(owner, field, format!("has to be JSON text: {error}"))
                })?;
                self.json.extend(piece.bytes()?.trim_ascii());
            }
            (Kind::Enum(index), Piece::Varint(number)) => {
                let known = &self.schema.enums[index];
                let value = known.values.iter().find(|value| u64::from(value.number) == number);
                let problem = || format!("is {number}, which is no variant of {}", known.name);
                self.write(&value.ok_or_else(|| wrong(owner, field, problem()))?.member);
            }
            _ => return Err(BadRequest::Malformed),
        }
        self.check_length()
    }

    fn check_length(&self) -> Outcome {
        if self.json.len() > self.most_bytes { Err(BadRequest::TooLong) } else { Ok(()) }
    }

    fn write(&mut self, value: &(impl Serialize + ?Sized)) {
        serde_json::to_writer(&mut self.json, value).expect("a vector takes all bytes");
    }

    /// No value ends with an opening bracket.
    fn separate(&mut self) {
        if !matches!(self.json.last(), Some(b'[' | b'{')) {
            self.json.push(b',');
        }
    }

    fn name(&mut self, member: &str) {
        self.separate();
        self.write(member);
        self.json.push(b':');
    }
}
