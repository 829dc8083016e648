//! Finds the values that JSON turns into `null`: floats that are not finite, and `Some(None)`.
//! An `Option` of NaN counts as `None`.

use std::io;

use serde::{Serialize, Serializer, ser};
use serde_json::{Error, ser::Formatter};

type Result<T = ()> = std::result::Result<T, Error>;

/// Appends a value as JSON, and says whether that has a `null`. Only then is a search worth its fuel.
pub(super) fn write(bytes: &mut Vec<u8>, value: &(impl Serialize + ?Sized)) -> Result<bool> {
    let mut has_null = false;
    value.serialize(&mut serde_json::Serializer::with_formatter(bytes, NoteNull(&mut has_null)))?;
    Ok(has_null)
}

struct NoteNull<'a>(&'a mut bool);

impl Formatter for NoteNull<'_> {
    fn write_null<W: io::Write + ?Sized>(&mut self, writer: &mut W) -> io::Result<()> {
        *self.0 = true;
        writer.write_all(b"null")
    }
}

/// The name of the innermost member, or an empty one, and the value in words.
type Loss = (&'static str, &'static str);

/// The parts of a value that become `null`.
#[derive(Default)]
pub(super) struct Losses {
    pub(super) count: usize,
    /// The first of each kind.
    pub(super) float: Option<Loss>,
    pub(super) nested: Option<Loss>,
}

impl Losses {
    pub(super) fn of(value: &(impl Serialize + ?Sized)) -> Self {
        let mut found = Self::default();
        // Writing the value has reported any error.
        _ = value.serialize(Search { found: &mut found, member: "", somes: 0 });
        found
    }
}

pub(super) fn describe(what: &str, (member, value): Loss) -> String {
    let comma = if member.is_empty() { "" } else { ", member " };
    format!("{what}{comma}{member}: {value} would become null")
}

struct Search<'a> {
    found: &'a mut Losses,
    member: &'static str,
    /// The `Some`s directly around the value.
    somes: usize,
}

impl Search<'_> {
    fn part(&mut self, member: &'static str, value: &(impl Serialize + ?Sized)) -> Result {
        value.serialize(Search { found: self.found, member, somes: 0 })
    }
}

macro_rules! skip {
    ($($name:ident($($kind:ty),*))*) => {
        $(fn $name(self, $(_: $kind),*) -> Result {
            Ok(())
        })*
    };
}

macro_rules! enter {
    ($($parts:ident $name:ident($($kind:ty),*))*) => {
        $(type $parts = Self;
        fn $name(self, $(_: $kind),*) -> Result<Self> {
            Ok(self)
        })*
    };
}

impl Serializer for Search<'_> {
    type Ok = ();
    type Error = Error;

    skip! {
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_unit() serialize_unit_struct(&str) serialize_unit_variant(&str, u32, &str)
    }

    enter! {
        SerializeSeq serialize_seq(Option<usize>)
        SerializeMap serialize_map(Option<usize>)
        SerializeTuple serialize_tuple(usize)
        SerializeTupleStruct serialize_tuple_struct(&str, usize)
        SerializeTupleVariant serialize_tuple_variant(&str, u32, &str, usize)
        SerializeStruct serialize_struct(&str, usize)
        SerializeStructVariant serialize_struct_variant(&str, u32, &str, usize)
    }

    fn collect_str<T: ?Sized>(self, _: &T) -> Result {
        Ok(())
    }

    fn serialize_f32(self, value: f32) -> Result {
        self.serialize_f64(value.into())
    }

    fn serialize_f64(self, value: f64) -> Result {
        let name = match value {
            f64::INFINITY => "inf",
            f64::NEG_INFINITY => "-inf",
            _ if value.is_finite() => return Ok(()),
            _ if self.somes > 0 => return Self { somes: self.somes - 1, ..self }.serialize_none(),
            _ => "NaN",
        };
        self.found.count += 1;
        self.found.float.get_or_insert((self.member, name));
        Ok(())
    }

    fn serialize_none(self) -> Result {
        if self.somes > 0 {
            self.found.count += 1;
            self.found.nested.get_or_insert((self.member, "`Some(None)`"));
        }
        Ok(())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result {
        value.serialize(Self { somes: self.somes + 1, ..self })
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &str, value: &T) -> Result {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        mut self,
        _: &str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result {
        self.part(variant, value)
    }
}

macro_rules! parts {
    ($($parts:ident: $($name:ident($($member:ident)?))+;)*) => {
        $(impl ser::$parts for Search<'_> {
            type Ok = ();
            type Error = Error;

            $(fn $name<T: Serialize + ?Sized>(&mut self, $($member: &'static str,)? value: &T) -> Result {
                $(self.member = $member;)?
                self.part(self.member, value)
            })+

            fn end(self) -> Result {
                Ok(())
            }
        })*
    };
}

parts! {
    SerializeSeq: serialize_element();
    SerializeMap: serialize_key() serialize_value();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeStruct: serialize_field(member);
    SerializeStructVariant: serialize_field(member);
}
