//! From a value to the JSON of its checked copy.

use super::marks::{Mark, Marks, note, note_all};
use super::plan::{Member, Plan};
use super::text::{append, is_uuid, plain_len};
use super::{MAX_DEPTH, TIMES_MS, builtins, time, time_of};
use crate::js::{Atom, Js};

impl Plan {
    pub fn write(&self, value: &Js, marks: Option<&mut Marks>) -> Option<String> {
        let mut writer = Writer { json: Vec::with_capacity(128), marks };
        writer.value(self, value, MAX_DEPTH)?;
        String::from_utf8(writer.json).ok()
    }
}

struct Writer<'a> {
    json: Vec<u8>,
    marks: Option<&'a mut Marks>,
}

/// Whether both have the same class and prototype.
fn is_like(value: &Js, sample: &Js) -> bool {
    value.class() == sample.class()
        && matches!((value.prototype(), sample.prototype()), (Ok(one), Ok(other)) if one.is(&other))
}

impl Writer<'_> {
    #[inline(always)]
    fn put(&mut self, text: impl AsRef<[u8]>) {
        append(&mut self.json, text.as_ref());
    }

    /// Replaces the comma that follows each element.
    fn close(&mut self, bracket: u8) -> Option<()> {
        match self.json.last_mut()? {
            last @ b',' => *last = bracket,
            _ => self.json.push(bracket),
        }
        Some(())
    }

    fn value(&mut self, plan: &Plan, value: &Js, depth: usize) -> Option<()> {
        let (depth, builtins) = (depth.checked_sub(1)?, builtins());
        let is_array = || value.class() == builtins.array.class();
        let is_ordinary = || value.class() == builtins.object.class();
        if value.is_nullish() {
            return plan.absent(value).map(|_| self.put("null"));
        }
        match plan {
            Plan::Text | Plan::Any if value.is_string() => self.string(value),
            Plan::Uuid if value.is_string() && value.with_bytes(is_uuid) => self.string(value),
            Plan::Boolean | Plan::Any if value.as_bool().is_some() => {
                value.as_bool().map(|value| self.put(if value { "true" } else { "false" }))
            }
            Plan::Any if value.is_bigint() => self.bigint(value),
            Plan::Double | Plan::Int64 | Plan::Uint32 | Plan::Any if !value.is_object() => {
                self.number(plan, value)
            }
            Plan::Time | Plan::Any if is_like(value, &builtins.date) => self.time(value),
            Plan::Any if is_array() => self.array(&|_| Some(plan), value, depth).map(drop),
            Plan::Array(item) if is_array() => self.array(&|_| Some(item), value, depth).map(drop),
            Plan::Tuple(items) if is_array() => {
                (self.array(&|place| items.get(place), value, depth)? == items.len()).then_some(())
            }
            Plan::Any => self.record(plan, value, depth),
            Plan::Record(member) => self.record(member, value, depth),
            Plan::Object(members) if is_ordinary() => self.object(members, value, depth),
            Plan::Constants(all) => {
                all.iter().find(|(one, _)| one.equals(value)).map(|(_, json)| self.put(json))
            }
            Plan::Checked { write, .. } => {
                let json = write.call(std::slice::from_ref(value)).ok()?;
                note_all(&mut self.marks, value);
                json.is_string().then(|| json.with_bytes(|json| self.put(json)))
            }
            Plan::Optional(plan, _) => self.value(plan, value, depth),
            Plan::Defined(plan) => self.value(plan.get()?, value, depth),
            Plan::Tagged(name, plans) if is_ordinary() => {
                let tag = value.own(name)?;
                self.value(&plans.iter().find(|(one, _)| one.equals(&tag))?.1, value, depth)
            }
            Plan::Either(plans) => {
                let start = self.json.len();
                plans.iter().find_map(|plan| {
                    self.json.truncate(start);
                    self.value(plan, value, depth)
                })
            }
            _ => None,
        }
    }

    #[inline(never)]
    fn string(&mut self, value: &Js) -> Option<()> {
        value.with_bytes(|text| {
            if plain_len(text) < text.len() {
                // Lone surrogates are no UTF-8.
                return serde_json::to_writer(&mut self.json, str::from_utf8(text).ok()?).ok();
            }
            self.json.push(b'"');
            self.put(text);
            self.json.push(b'"');
            Some(())
        })
    }

    #[inline(never)]
    fn number(&mut self, plan: &Plan, value: &Js) -> Option<()> {
        let number = value.as_number().filter(|number| plan.allows(*number))?;
        if Plan::Int64.allows(number) {
            return serde_json::to_writer(&mut self.json, &(number as i64)).ok();
        }
        value.with_bytes(|text| self.put(text));
        Some(())
    }

    #[inline(never)]
    fn bigint(&mut self, value: &Js) -> Option<()> {
        // Authors often add this method.
        value.get(Atom::TO_JSON).ok().filter(Js::is_undefined)?;
        value.with_bytes(|digits| self.put(digits));
        Some(())
    }

    #[inline(never)]
    fn time(&mut self, date: &Js) -> Option<()> {
        let ms = time_of(date).filter(|ms| TIMES_MS.contains(ms))?;
        note(&mut self.marks, || Mark::Time(date.clone(), ms));
        self.put(time::write(ms));
        Some(())
    }

    fn member(&mut self, object: &Js, name: &Atom) -> Option<Js> {
        let value = object.own(name)?;
        note(&mut self.marks, || Mark::Member(name.clone(), object.clone(), value.clone()));
        Some(value)
    }

    /// Gives its length.
    #[inline(never)]
    fn array<'p>(
        &mut self,
        plan: &dyn Fn(usize) -> Option<&'p Plan>,
        array: &Js,
        depth: usize,
    ) -> Option<usize> {
        let len = self.member(array, Atom::LENGTH)?.place();
        self.json.push(b'[');
        for place in 0..len {
            let item = self.member(array, &Atom::index(place as u32))?;
            self.value(plan(place)?, &item, depth)?;
            self.json.push(b',');
        }
        self.close(b']').map(|()| len)
    }

    #[inline(never)]
    fn record(&mut self, plan: &Plan, object: &Js, depth: usize) -> Option<()> {
        let names = is_like(object, &builtins().object).then(|| object.names())?;
        self.json.push(b'{');
        for name in &names {
            let (start, value) = (self.json.len(), self.member(object, name)?);
            self.string(&name.name())?;
            if value.is_nullish() && plan.absent(&value)?.is_undefined() {
                self.json.truncate(start);
                continue;
            }
            self.json.push(b':');
            self.value(plan, &value, depth)?;
            self.json.push(b',');
        }
        note(&mut self.marks, || Mark::Names(names, object.clone()));
        self.close(b'}')
    }

    #[inline(never)]
    fn object(&mut self, members: &[Member], object: &Js, depth: usize) -> Option<()> {
        object.get(Atom::TO_STRING_TAG).ok().filter(Js::is_undefined)?;
        self.json.push(b'{');
        for Member { name, label, plan } in members {
            let value = self.member(object, name)?;
            if !value.is_nullish() || !plan.absent(&value)?.is_undefined() {
                self.put(label);
                self.value(plan, &value, depth)?;
                self.json.push(b',');
            }
        }
        self.close(b'}')
    }
}
