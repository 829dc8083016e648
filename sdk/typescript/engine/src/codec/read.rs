//! From JSON to a checked value.

use serde::Deserialize;
use serde_json::value::RawValue;

use super::marks::{Mark, Marks, note, note_all};
use super::number::{self, EXACT_DIGITS};
use super::plan::{Member, Plan};
use super::text::{is_uuid, plain_len, strip};
use super::{MAX_DEPTH, MAX_SAFE_INTEGER, TIMES_MS, parse, time};
use crate::js::{Atom, Js};
use crate::unknown::MAY_HAVE_DROPPED;

/// JavaScript writes no longer number, and parsers may round longer ones differently.
const MAX_NUMBER_BYTES: usize = 25;

/// Whether undeclared members, and a time's digits below the millisecond, may be dropped unnoticed.
#[derive(Clone, Copy, PartialEq)]
pub enum Loss {
    Allowed,
    /// The marks then also show an undeclared member that is added.
    Refused,
}

impl Plan {
    #[inline(always)]
    pub fn read(&self, json: &[u8], loss: Loss, marks: Option<&mut Marks>) -> Option<Js> {
        let mut reader = Reader { rest: json, loss, marks };
        reader.value(self, MAX_DEPTH).filter(|_| reader.peek().is_none())
    }
}

struct Reader<'a> {
    rest: &'a [u8],
    loss: Loss,
    marks: Option<&'a mut Marks>,
}

impl<'a> Reader<'a> {
    /// The next byte after white space.
    #[inline(always)]
    fn peek(&mut self) -> Option<u8> {
        loop {
            let (&byte, rest) = self.rest.split_first()?;
            if byte > b' ' || !matches!(byte, b' ' | b'\n' | b'\r' | b'\t') {
                return Some(byte);
            }
            self.rest = rest;
        }
    }

    #[inline(always)]
    fn byte(&mut self, byte: u8) -> Option<()> {
        (self.peek()? == byte).then(|| self.rest = &self.rest[1..])
    }

    #[inline(always)]
    fn word(&mut self, word: &str) -> Option<()> {
        strip(self.rest, word.as_bytes()).map(|rest| self.rest = rest)
    }

    /// Whether another element follows. It takes the comma or the closing bracket.
    #[inline(always)]
    fn has_next(&mut self, is_first: bool, closing: u8) -> Option<bool> {
        let byte = self.peek()?;
        if byte == closing || (byte == b',' && !is_first) {
            self.rest = &self.rest[1..];
            return Some(byte != closing);
        }
        is_first.then_some(true)
    }

    #[inline(never)]
    fn parsed<T: Deserialize<'a>>(&mut self) -> Option<T> {
        let mut values = serde_json::Deserializer::from_slice(self.rest).into_iter();
        let value = values.next()?.ok()?;
        self.rest = &self.rest[values.byte_offset()..];
        Some(value)
    }

    /// Takes the shortest way for the most common members.
    #[inline(always)]
    fn member(&mut self, plan: &Plan, depth: usize) -> Option<Js> {
        match (plan, self.rest.first()?) {
            (Plan::Text, b'"') => self.string(),
            (Plan::Time, b'"') => self.time(),
            (Plan::Double | Plan::Int64, b'0'..=b'9') => self.number(plan),
            _ => self.value(plan, depth),
        }
    }

    fn value(&mut self, plan: &Plan, depth: usize) -> Option<Js> {
        let plan = if let Plan::Defined(plan) = plan { plan.get()? } else { plan };
        let depth = depth.checked_sub(1)?;
        match (plan, self.peek()?) {
            (_, b'n') => self.word("null").and_then(|()| plan.absent(&Js::NULL)),
            (Plan::Boolean | Plan::Any, b't') => self.word("true").map(|()| Js::boolean(true)),
            (Plan::Boolean | Plan::Any, b'f') => self.word("false").map(|()| Js::boolean(false)),
            (Plan::Text | Plan::Any, b'"') => self.string(),
            (Plan::Uuid, b'"') if is_uuid(self.plain()?) => self.string(),
            (Plan::Time, b'"') => self.time(),
            (Plan::Any, b'[' | b'{') if self.marks.is_none() => parse::unknown(&mut self.rest),
            (Plan::Any, b'[') => self.array(&|_| Some(plan), None, depth),
            (Plan::Array(item), b'[') => self.array(&|_| Some(item), None, depth),
            (Plan::Tuple(items), b'[') => self.array(&|at| items.get(at), Some(items.len()), depth),
            (Plan::Any, b'{') => self.record(plan, depth),
            (Plan::Record(member), b'{') => self.record(member, depth),
            (Plan::Object(members), b'{') => self.object(members, depth),
            (Plan::Double | Plan::Int64 | Plan::Uint32, _) => self.number(plan),
            (Plan::Any, _) => self.any_number(),
            (Plan::Constants(all), _) => all.iter().find_map(|(value, json)| {
                let rest = self.rest.strip_prefix(json.as_bytes());
                self.rest = rest.filter(|rest| !matches!(rest, [b'0'..=b'9' | b'.' | b'e', ..]))?;
                Some(value.clone())
            }),
            (Plan::Checked { read, .. }, _) => {
                let json = Js::string(self.parsed::<&RawValue>()?.get());
                let value = read.call(&[json, Js::boolean(self.loss == Loss::Allowed)]).ok()?;
                MAY_HAVE_DROPPED.set(true);
                note_all(&mut self.marks, &value);
                (!value.is_undefined()).then_some(value)
            }
            (Plan::Optional(plan, _), _) => self.value(plan, depth),
            (Plan::Tagged(name, plans), b'{') => {
                let tag = Reader { marks: None, ..*self }.tag(name)?;
                self.value(&plans.iter().find(|(value, _)| value.equals(&tag))?.1, depth)
            }
            (Plan::Either(plans), _) => {
                let start = self.rest;
                plans.iter().find_map(|plan| {
                    self.rest = start;
                    self.value(plan, depth)
                })
            }
            _ => None,
        }
    }

    /// The string that comes next, if it is plain.
    #[inline(always)]
    fn plain(&self) -> Option<&'a [u8]> {
        let [b'"', text @ ..] = self.rest else { return None };
        let len = plain_len(text);
        (*text.get(len)? == b'"').then(|| &text[..len])
    }

    fn string(&mut self) -> Option<Js> {
        let Some(text) = self.plain() else { return self.parsed::<String>().map(Js::string) };
        self.rest = &self.rest[text.len() + 2..];
        Some(Js::string(text))
    }

    #[inline(never)]
    fn number(&mut self, plan: &Plan) -> Option<Js> {
        self.double().filter(|number| plan.allows(*number)).map(Js::number)
    }

    #[inline(never)]
    fn any_number(&mut self) -> Option<Js> {
        let mut is_finite = true;
        number::read(&mut self.rest, &mut is_finite).filter(|_| is_finite)
    }

    fn double(&mut self) -> Option<f64> {
        let unsigned = if let [b'-', rest @ ..] = self.rest { rest } else { self.rest };
        if !matches!(unsigned, [b'0'..=b'9', ..]) || matches!(unsigned, [b'0', b'0'..=b'9', ..]) {
            return None;
        }
        let sign = if unsigned.len() < self.rest.len() { -1.0 } else { 1.0 };
        let (mut rest, mut digits, mut scale) = (unsigned, 0.0, 1.0);
        while let [digit @ b'0'..=b'9', after @ ..] = rest {
            (digits, rest) = (10.0 * digits + f64::from(digit - b'0'), after);
        }
        if let [b'.', b'0'..=b'9', ..] = rest {
            rest = &rest[1..];
            while let [digit @ b'0'..=b'9', after @ ..] = rest {
                (digits, scale, rest) =
                    (10.0 * digits + f64::from(digit - b'0'), 10.0 * scale, after);
            }
        }
        let text = if let [b'e' | b'E', ..] = rest {
            self.parsed::<&RawValue>()?.get()
        } else {
            let text = self.rest.split_off(..self.rest.len() - rest.len())?;
            if text.len() <= EXACT_DIGITS {
                return Some(sign * digits / scale);
            }
            // A larger integer may become a `bigint`.
            str::from_utf8(text).ok().filter(|_| scale > 1.0 || digits <= MAX_SAFE_INTEGER)?
        };
        text.parse().ok().filter(|_| text.len() <= MAX_NUMBER_BYTES)
    }

    fn time(&mut self) -> Option<Js> {
        let usual =
            self.rest.split_first_chunk().and_then(|(text, rest)| Some((time::read(text)?, rest)));
        let (ms, rest) = usual.or_else(|| {
            let text = str::from_utf8(self.plain()?).ok()?;
            let is_finer = |digits: &str| {
                digits.bytes().take_while(u8::is_ascii_digit).skip(3).any(|digit| digit != b'0')
            };
            if self.loss == Loss::Refused && text.split('.').skip(1).any(is_finer) {
                return None;
            }
            let ms = crate::host::parse_time(text).filter(|ms| TIMES_MS.contains(ms))?;
            Some((ms, &self.rest[text.len() + 2..]))
        })?;
        self.rest = rest;
        let date = Js::date(ms);
        note(&mut self.marks, || Mark::Time(date.clone(), ms));
        Some(date)
    }

    #[inline(never)]
    fn array<'p>(
        &mut self,
        plan: &dyn Fn(usize) -> Option<&'p Plan>,
        len: Option<usize>,
        depth: usize,
    ) -> Option<Js> {
        self.byte(b'[')?;
        let mut items = Vec::new();
        while self.has_next(items.is_empty(), b']')? {
            items.push(self.value(plan(items.len())?, depth)?);
        }
        let array = len.is_none_or(|len| len == items.len()).then(|| Js::array(&items))?;
        note(&mut self.marks, || {
            Mark::Member(Atom::LENGTH.clone(), array.clone(), Js::number(items.len() as f64))
        });
        for (place, item) in (0..).zip(items) {
            note(&mut self.marks, || Mark::Member(Atom::index(place), array.clone(), item));
        }
        Some(array)
    }

    fn name(&mut self) -> Option<Atom> {
        self.peek()?;
        let name = Atom::of(&self.string()?);
        self.byte(b':').map(|()| name)
    }

    #[inline(never)]
    fn tag(mut self, name: &Atom) -> Option<Js> {
        self.byte(b'{')?;
        while self.name()? != *name {
            self.parsed::<&RawValue>()?;
            self.byte(b',')?;
        }
        self.value(&Plan::Any, 1)
    }

    /// Gives the number of members that it adds.
    #[inline(always)]
    fn add(&mut self, object: &Js, name: &Atom, value: Js) -> Option<usize> {
        note(&mut self.marks, || Mark::Member(name.clone(), object.clone(), value.clone()));
        if value.is_undefined() { Some(0) } else { object.set(name, value).ok().map(|()| 1) }
    }

    #[inline(never)]
    fn record(&mut self, plan: &Plan, depth: usize) -> Option<Js> {
        self.byte(b'{')?;
        let (object, mut count) = (Js::object(), 0);
        while self.has_next(count == 0, b'}')? {
            let name = self.name().filter(|name| name != Atom::PROTO)?;
            // Such a member would have to remove an earlier one of its name.
            let value = self.value(plan, depth).filter(|value| !value.is_undefined())?;
            count += self.add(&object, &name, value)?;
        }
        note(&mut self.marks, || Mark::Names(object.names(), object.clone()));
        Some(object)
    }

    #[inline(never)]
    fn object(&mut self, members: &[Member], depth: usize) -> Option<Js> {
        self.byte(b'{')?;
        let (object, mut count, mut left) = (Js::object(), 0, members);
        let mut has_next = self.has_next(true, b'}')?;
        while has_next
            && let [member, others @ ..] = left
            && self.word(&member.label).is_some()
        {
            let value = self.member(&member.plan, depth)?;
            count += self.add(&object, &member.name, value)?;
            (has_next, left) = (self.has_next(false, b'}')?, others);
        }
        if has_next || !left.is_empty() {
            let found = if has_next { self.unordered(members, left, depth)? } else { Vec::new() };
            let mut found = found.into_iter();
            for member in left {
                let value =
                    found.next().flatten().or_else(|| member.plan.absent(&Js::UNDEFINED))?;
                count += self.add(&object, &member.name, value)?;
            }
        }
        if self.loss == Loss::Refused {
            note(&mut self.marks, || Mark::Count(count, object.clone()));
        }
        Some(object)
    }

    /// The values of the members that are `left`, from the rest of an object.
    #[inline(never)]
    fn unordered(
        &mut self,
        all: &[Member],
        left: &[Member],
        depth: usize,
    ) -> Option<Vec<Option<Js>>> {
        let mut found = vec![None; left.len()];
        loop {
            self.peek()?;
            if let Some(place) = left.iter().position(|member| self.word(&member.label).is_some()) {
                found[place] = Some(self.value(&left[place].plan, depth)?);
            } else {
                let name = self.name()?;
                if self.loss == Loss::Refused || all.iter().any(|member| member.name == name) {
                    return None;
                }
                MAY_HAVE_DROPPED.set(true);
                self.parsed::<&RawValue>()?;
            }
            if !self.has_next(false, b'}')? {
                return Some(found);
            }
        }
    }
}
