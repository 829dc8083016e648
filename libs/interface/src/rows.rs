//! Checks stored values against an interface.
//!
//! A general validator would not do: members that a schema does not name are valid, and are just what has to be found.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use crate::{Interface, Kind, Method, pending::Part, reading::range, schema::Case};

/// The alternatives that the check of a row looks at: this many, and some for each of its bytes.
const STEPS: usize = 20_000;
const STEPS_PER_BYTE: usize = 16;
const MAX_UNREAD: usize = 16;
/// The method of a timer that sends a delayed message. No interface lists it.
const SEND: &str = "$send";
pub(crate) const DELAYED: &str = "delayed messages";
/// It runs the callback of one that was dropped.
const REFUSE: &str = "$refuse";
/// The member of a message's arguments with the oldest layout that can read them.
const LAYOUT: &str = "$layout";
/// Likewise, those of a workflow's timers.
const OF_WORKFLOWS: [&str; 2] = ["$resume", "$forget"];

/// The part of an object that a stored row holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Holder<'a> {
    /// Its plain fields.
    Fields,
    /// An entry of this table.
    Table(&'a str),
    /// A pending timer's method and arguments.
    Timer,
    /// The callback of a message under way, and its arguments.
    Callback,
}

impl Interface {
    /// A line for each part of a stored row that this version cannot read, or ignores.
    pub fn misfits(&self, holder: Holder<'_>, row: &[u8]) -> BTreeSet<String> {
        self.fit(holder, row, true)
    }

    /// The same without the parts that it ignores.
    pub fn unreadable(&self, holder: Holder<'_>, row: &[u8]) -> BTreeSet<String> {
        self.fit(holder, row, false)
    }

    /// The method that one of the plugin's own messages names, if this version cannot take the message.
    pub fn refused_message<'m>(&self, payload: &'m [u8]) -> Option<&'m str> {
        let (qualified, mut given) = call_of(payload)?;
        let (added, name) =
            qualified.split_once('.').map_or((None, qualified), |(of, name)| (Some(of), name));
        let written_for = given.remove(LAYOUT).and_then(|layout| layout.as_u64()).unwrap_or(0);
        let of = self.stored_as(added).filter(|of| {
            written_for == 0
                || of.layouts_converting(name).any(|step| written_for == u64::from(step))
        });
        let fits = of.is_some_and(|of| {
            let is_converted = |argument: &str| {
                of.layouts_naming((Part::Argument, name, argument))
                    .any(|step| written_for < step.into())
            };
            let method = of.own_method(name).filter(|one| one.message || one.kind != Kind::Timer);
            method.is_some_and(|method| {
                Fit::of(of, payload, false).takes(method, given, is_converted)
            })
        });
        (!fits).then_some(qualified)
    }

    /// The same for the row of a timer that sends one.
    pub fn refused_delayed_message(&self, row: &[u8]) -> Option<String> {
        let (_, delayed) = call_of(row).filter(|(name, _)| *name == SEND)?;
        delayed.get("to").filter(|to| *to == "own")?;
        self.refused_message(delayed.get("payload")?["text"].as_str()?.as_bytes())
            .map(str::to_owned)
    }

    /// For a message that this version converts when it arrives: its layout, its added type, and its call.
    pub fn converted_message<'m>(
        &self,
        payload: &'m [u8],
    ) -> Option<(u32, Option<&'m str>, String)> {
        let (qualified, given) = call_of(payload)?;
        let (added, name) =
            qualified.split_once('.').map_or((None, qualified), |(of, name)| (Some(of), name));
        let written_for = given.get(LAYOUT).and_then(Value::as_u64).unwrap_or(0);
        let first = self
            .stored_as(added)?
            .layouts_converting(name)
            .filter(|step| written_for < u64::from(*step))
            .min()?;
        // As text, which keeps long integers. White space at its end is the message's cause.
        let call = str::from_utf8(&payload[qualified.len() - name.len()..]).ok()?.trim_ascii_end();
        let bare = call.strip_suffix(&format!(",\"{LAYOUT}\":{written_for}}}"));
        Some((first - 1, added, bare.map_or_else(|| call.to_owned(), |bare| format!("{bare}}}"))))
    }

    /// Whether the arguments in a call have their types; others may be missing. None for an unknown name.
    pub fn takes_values(&self, call: &[u8]) -> Option<bool> {
        let ((name, given), mut fit) = (call_of(call)?, Fit::of(self, call, false));
        let known = self.arguments_of(name)?;
        given.iter().try_fold(true, |fits, (name, value)| {
            let argument = known.iter().find(|one| one.name == *name)?;
            Some(fits && fit.value(&argument.schema, value).is_ok())
        })
    }

    fn fit(&self, holder: Holder<'_>, row: &[u8], lists_ignored: bool) -> BTreeSet<String> {
        let mut fit = Fit::of(self, row, lists_ignored);
        match (holder, serde_json::from_slice(row)) {
            (Holder::Timer | Holder::Callback, _) => fit.call(holder == Holder::Callback, row),
            (Holder::Table("raftkv:workflows"), _) => {}
            (Holder::Table(name), Ok(value)) => {
                fit.part(
                    ("a row of the table", name),
                    self.tables.get(name).map(|table| &table.value),
                    &value,
                );
            }
            (Holder::Fields, Ok(Value::Object(fields))) => {
                for (name, value) in &fields {
                    fit.part(("the field", name), self.fields.get(name), value);
                }
            }
            _ => _ = fit.lines.insert("a row cannot be read as JSON".to_owned()),
        }
        fit.lines
    }

    /// Whether the two versions have the same types for all that is stored, timers and callbacks included.
    pub fn stores_like(&self, other: &Interface) -> bool {
        self.added.len() == other.added.len()
            && self.types().all(|own| {
                other.stored_as(own.added_name()).is_some_and(|other| own.has_rows_like(other))
            })
    }

    fn has_rows_like(&self, other: &Interface) -> bool {
        let [own, others] = [self, other].map(|interface| {
            let fields = interface.fields.iter().map(|(name, schema)| (["$fields", name], schema));
            let tables =
                interface.tables.iter().map(|(name, table)| (["$tables", name], &table.value));
            let timers =
                interface.methods.iter().filter(|method| method.carriers().is_some()).flat_map(
                    |method| {
                        let arguments = method
                            .arguments
                            .iter()
                            .map(|one| ([&*method.name, &one.name], &one.schema));
                        arguments.chain([([&*method.name, ""], &Value::Null)])
                    },
                );
            let stored = BTreeMap::from_iter(fields.chain(tables).chain(timers));
            (interface.definitions_of(stored.values().copied().collect()), stored)
        });
        own == others
    }

    /// The method of a pending timer or callback that has a number among its arguments, whose unit a step may outdate.
    pub fn timer_with_number(row: &[u8]) -> Option<&str> {
        let (name, arguments) = call_of(row)?;
        let has_number =
            |arguments: &Map<_, _>| arguments.values().flat_map(leaves).any(Value::is_number);
        if name != SEND {
            return has_number(&arguments).then_some(name);
        }
        let calls = ["payload", "reply"]
            .map(|part| call_of(arguments.get(part)?["text"].as_str()?.as_bytes()));
        calls.iter().flatten().any(|(_, arguments)| has_number(arguments)).then_some(DELAYED)
    }

    /// The named schemas that these refer to, directly or not.
    fn definitions_of<'a>(&'a self, mut waiting: Vec<&'a Value>) -> BTreeMap<&'a str, &'a Value> {
        let mut found = BTreeMap::new();
        while let Some(schema) = waiting.pop() {
            for name in leaves(schema).filter_map(|leaf| leaf.as_str()?.strip_prefix("#/$defs/")) {
                waiting.extend(
                    self.definition(name).filter(|named| found.insert(name, *named).is_none()),
                );
            }
        }
        found
    }
}

/// The values within a value that are no arrays or objects.
pub(crate) fn leaves(value: &Value) -> impl Iterator<Item = &Value> {
    let mut waiting = vec![value];
    std::iter::from_fn(move || {
        loop {
            match waiting.pop()? {
                Value::Array(items) => waiting.extend(items),
                Value::Object(members) => waiting.extend(members.values()),
                leaf => return Some(leaf),
            }
        }
    })
}

/// Whether each number in the original JSON is somewhere in the value.
pub fn keeps_numbers(value: &[u8], original: &[u8]) -> bool {
    let numbers = |json| {
        let value: Value = serde_json::from_slice(json).unwrap_or_default();
        // Decimals are stored as strings.
        let number = |leaf: &Value| leaf.as_f64().or_else(|| leaf.as_str()?.parse().ok());
        BTreeSet::from_iter(leaves(&value).filter_map(number).map(f64::to_bits))
    };
    value == original || numbers(original).is_subset(&numbers(value))
}

/// Whether a stored value has everything that another has. In JSON, the order of members and added ones do not count.
pub fn holds_all_of(value: &[u8], original: &[u8]) -> bool {
    value == original
        || matches!([value, original].map(serde_json::from_slice), [Ok(value), Ok(original)] if holds(&value, &original))
}

/// The fields that a row does not hold all of: each one's name, its original JSON, and its present JSON.
pub fn lost_fields(row: &[u8], original: &[u8]) -> Vec<[String; 3]> {
    let [row, original] =
        [row, original].map(|row| serde_json::from_slice::<Value>(row).unwrap_or_default());
    let lost = original
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(name, value)| !holds(&row[name], value));
    lost.map(|(name, value)| [name.clone(), value.to_string(), row[name].to_string()]).collect()
}

fn holds(value: &Value, original: &Value) -> bool {
    match (value, original) {
        (Value::Object(_), Value::Object(members)) => {
            members.iter().all(|(name, member)| holds(&value[name], member))
        }
        (Value::Array(items), Value::Array(originals)) => {
            items.len() == originals.len()
                && items.iter().zip(originals).all(|(item, original)| holds(item, original))
        }
        (Value::Number(one), Value::Number(other)) if one.is_f64() != other.is_f64() => {
            let (float, whole) = if one.is_f64() { (one, other) } else { (other, one) };
            float
                .as_f64()
                .is_some_and(|float| float.fract() == 0.0 && Some(float as i128) == whole.as_i128())
        }
        // Signals and the callbacks of delayed messages are JSON within a string.
        (Value::String(one), Value::String(other)) if one != other && one.len() == other.len() => {
            one.find(['{', '[']).is_some_and(|start| {
                let [(head, json), (same, original)] =
                    [one, other].map(|text| text.as_bytes().split_at(start));
                head == same && holds_all_of(json, original)
            })
        }
        _ => value == original,
    }
}

fn call_of(row: &[u8]) -> Option<(&str, Map<String, Value>)> {
    let (name, arguments) = str::from_utf8(row).ok()?.split_once(' ')?;
    Some((name, serde_json::from_str(arguments).ok()?))
}

/// The paths of the members that are ignored, or the path of one that cannot be read.
type Unread = Result<BTreeSet<String>, String>;

struct Fit<'a> {
    interface: &'a Interface,
    /// The steps left.
    steps: usize,
    lists_ignored: bool,
    lines: BTreeSet<String>,
}

impl<'a> Fit<'a> {
    fn of(interface: &'a Interface, row: &[u8], lists_ignored: bool) -> Self {
        Fit {
            interface,
            steps: STEPS + STEPS_PER_BYTE * row.len(),
            lists_ignored,
            lines: BTreeSet::new(),
        }
    }

    fn part(&mut self, (what, name): (&str, &str), schema: Option<&'a Value>, value: &Value) {
        match schema.map(|schema| self.value(schema, value)) {
            None if value.is_null() => {}
            None | Some(Ok(_)) if !self.lists_ignored => {}
            Some(_) if self.steps == 0 && !self.lists_ignored => {}
            None => _ = self.lines.insert(format!("{what} {name} would be ignored")),
            Some(_) if self.steps == 0 => {
                _ = self
                    .lines
                    .insert(format!("the type of {what} {name} is too large to be checked"))
            }
            Some(Ok(unread)) => {
                self.lines.extend(unread.iter().map(|path| {
                    format!("the member {} in {what} {name} would be ignored", &path[1..])
                }));
            }
            Some(Err(path)) => {
                let place =
                    path.strip_prefix('.').map(|path| format!(" at {path}")).unwrap_or_default();
                self.lines.insert(format!("{what} {name} cannot be read{place}"));
            }
        }
    }

    fn call(&mut self, is_callback: bool, row: &[u8]) {
        let Some((name, given)) = call_of(row).filter(|(name, _)| !OF_WORKFLOWS.contains(name))
        else {
            return;
        };
        if !is_callback && [SEND, REFUSE].contains(&name) {
            let reply = given.get("reply").and_then(|reply| reply["text"].as_str());
            return self.call(true, reply.unwrap_or_default().as_bytes());
        }
        let method = self
            .interface
            .own_method(name)
            .filter(|method| if is_callback { method.callback } else { method.takes_timers() });
        if !method.is_some_and(|method| self.takes(method, given, |_| false)) {
            self.lines.insert(match is_callback {
                true => format!("messages under way would fail to reply to {name}"),
                false => format!("timers that are set would fail to call {name}"),
            });
        }
    }

    fn takes(
        &mut self,
        method: &'a Method,
        mut given: Map<String, Value>,
        is_converted: impl Fn(&str) -> bool,
    ) -> bool {
        let fits = method.arguments.iter().all(|argument| match given.remove(&argument.name) {
            Some(value) => {
                is_converted(&argument.name) || self.value(&argument.schema, &value).is_ok()
            }
            None => !argument.required,
        });
        fits && given.is_empty()
    }

    /// Takes the alternative that ignores the least.
    fn value(&mut self, schema: &'a Value, value: &Value) -> Unread {
        let mut best: Unread = Err(String::new());
        let cases = if self.steps == 0 { Vec::new() } else { self.interface.cases(schema) };
        self.steps = self.steps.saturating_sub(cases.len() + 1);
        for case in cases {
            match (self.case(&case, value), &best) {
                (Ok(unread), _) if unread.is_empty() => return Ok(unread),
                (Ok(unread), Ok(fewer)) if fewer.len() <= unread.len() => {}
                (Ok(unread), _) => best = Ok(unread),
                (Err(path), Err(shorter)) if shorter.len() < path.len() => best = Err(path),
                (Err(_), _) => {}
            }
        }
        best
    }

    fn case(&mut self, case: &Case<'a>, value: &Value) -> Unread {
        let schema = case.schema;
        let fits = match (case.kind, value) {
            _ if case.constant.is_some() => case.constant == Some(value),
            (Some("array"), Value::Array(items)) => return self.array(schema, items),
            (Some("object"), Value::Object(members)) => return self.object(case, members),
            (Some("integer"), Value::Number(number)) => {
                let ((least, most), size) = (range(schema), number.as_f64().unwrap_or(f64::NAN));
                // The parser gives integers beyond 64 bits as floats.
                (!number.is_f64() || size.abs() >= i64::MAX as f64)
                    && (least..=most).contains(&size)
            }
            (Some("string"), Value::String(text)) => match schema["format"].as_str() {
                Some("uuid") => begins_like(text, "00000000-0000-0000-0000-000000000000"),
                Some("date-time") => begins_like(text, "0000-00-00T00:00:00"),
                Some("decimal") => text.parse().is_ok_and(f64::is_finite),
                _ => true,
            },
            (None, _)
            | (Some("null"), Value::Null)
            | (Some("boolean"), Value::Bool(_))
            | (Some("number"), Value::Number(_)) => true,
            _ => false,
        };
        fits.then(BTreeSet::new).ok_or_else(String::new)
    }

    fn array(&mut self, schema: &'a Value, items: &[Value]) -> Unread {
        let bound = |name| schema[name].as_u64();
        if !(bound("minItems").unwrap_or(0)..=bound("maxItems").unwrap_or(u64::MAX))
            .contains(&(items.len() as u64))
        {
            return Err(String::new());
        }
        let mut unread = BTreeSet::new();
        for (at, item) in items.iter().enumerate() {
            let paths =
                self.value(schema["prefixItems"].get(at).unwrap_or(&schema["items"]), item)?;
            unread.extend(paths.into_iter().take(MAX_UNREAD - unread.len()));
        }
        Ok(unread)
    }

    fn object(&mut self, case: &Case<'a>, members: &Map<String, Value>) -> Unread {
        let required = case.parts().filter_map(|part| part["required"].as_array());
        if let Some(name) =
            required.flatten().filter_map(Value::as_str).find(|name| !members.contains_key(*name))
        {
            return Err(format!(".{name}"));
        }
        let by_pattern =
            case.schema["patternProperties"].as_object().and_then(|all| all.values().next());
        let others = by_pattern.or(case.schema.get("additionalProperties"));
        let mut unread = BTreeSet::new();
        for (name, member) in members {
            let named = case.parts().find_map(|part| part["properties"].get(name));
            let shown =
                if named.is_none() && others.is_some_and(Value::is_object) { "*" } else { name };
            let paths = match named.or(others) {
                Some(schema) => {
                    self.value(schema, member).map_err(|path| format!(".{shown}{path}"))?
                }
                None if member.is_null() => continue,
                None => BTreeSet::from([String::new()]),
            };
            unread.extend(
                paths.iter().map(|path| format!(".{shown}{path}")).take(MAX_UNREAD - unread.len()),
            );
        }
        Ok(unread)
    }
}

/// Whether a text begins with a pattern, in which 0 stands for any digit.
fn begins_like(text: &str, pattern: &str) -> bool {
    let matches = |(given, wanted): (u8, u8)| {
        given == wanted || (wanted == b'0' && given.is_ascii_hexdigit())
    };
    text.len() >= pattern.len() && text.bytes().zip(pattern.bytes()).all(matches)
}
