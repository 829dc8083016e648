//! Finds the breaking changes between two versions of an interface: for callers, watchers, pending
//! timers, messages and runs, and stored data. Values that a step converts can be judged only by their rows.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::{Argument, Interface, Kind, Method, Workflow, schema::Case, steps::Crossing};

/// The most pairs of alternatives that one comparison of interfaces looks at, and their deepest nesting.
const MAX_STEPS: usize = 200_000;
const MAX_DEPTH: usize = 48;
const MAX_BREAKS: usize = 50;
const MAX_LINE_CHARACTERS: usize = 300;

impl Interface {
    fn names_messages(&self) -> bool {
        self.endpoints().chain(self.keyspaces()).next().is_some()
            || self.types().flat_map(|one| &one.methods).any(|one| one.message || one.callback)
    }

    /// One line for each thing that works with `self` and may fail with `next`; at most 50.
    pub fn broken_by(&self, next: &Interface) -> Vec<String> {
        let (mut lines, mut steps) = (Vec::from_iter(self.type_moved_in(next)), 0);
        let removed = self.added.iter().filter(|old| next.stored_as(old.added_name()).is_none());
        lines.extend(removed.map(|Interface { name, .. }| {
            format!("the type {name} is removed: its calls fail, and its objects and timers are suspended until it returns")
        }));
        lines.extend(self.steps_of_absent_types(next));
        if self.names_messages() && !next.names_messages() && !next.has_workflows() {
            lines.push("messages under way that are delayed may never go: this version names no handler, callback or destination".to_owned());
        }
        let has_callbacks = next.types().flat_map(|one| &one.methods).any(|method| method.callback)
            || next.has_workflows();
        for old in self.types() {
            let Some(new) = next.stored_as(old.added_name()) else { continue };
            let mut report = Report { old, new, has_callbacks, lines: Vec::new(), steps };
            old.methods.iter().for_each(|method| report.method(method));
            old.workflows.iter().for_each(|workflow| report.workflow(workflow));
            report.events();
            report.stored();
            lines.extend(report.lines.iter().map(|line| old.label() + line));
            steps = report.steps;
        }
        let is_crossed =
            |layout: &&u32| (self.layout.saturating_add(1)..=next.layout).contains(layout);
        lines.extend(next.irreversible.iter().filter(is_crossed).map(|layout| {
            format!("the step to layout {layout} has no `down`: neither a failed canary nor a rollback can undo it")
        }));
        if steps > MAX_STEPS {
            lines.insert(0, "the types are too large to be compared in full".to_owned());
        }
        lines.iter().take(MAX_BREAKS).map(|line| format!("{line:.MAX_LINE_CHARACTERS$}")).collect()
    }
}

/// Which version writes a value, and which reads it.
#[derive(Clone, Copy, PartialEq)]
enum Flow {
    /// The new version reads what was made for the old one.
    In,
    /// Callers of the old version read what the new one makes.
    Out,
}

struct Report<'a> {
    old: &'a Interface,
    new: &'a Interface,
    /// In any type of the new version. Workflows count, since they read answers too.
    has_callbacks: bool,
    lines: Vec<String>,
    steps: usize,
}

impl<'a> Report<'a> {
    fn method(&mut self, old: &'a Method) {
        let name = &old.name;
        let new = self.new.methods.iter().find(|new| new.name == *name);
        let is_public = old.kind != Kind::Timer;
        if old.timer && new.is_none_or(|new| !new.takes_timers()) {
            self.lines.push(format!("timers that are set cannot call {name} any more"));
        }
        if old.message && new.is_none_or(|new| new.kind == Kind::Timer && !new.message) {
            self.lines.push(format!("messages under way cannot call {name} any more"));
        }
        if old.callback && new.is_none_or(|new| !new.callback) {
            self.lines.push(format!("messages under way cannot reply to {name} any more"));
        }
        if is_public && new.is_none_or(|new| new.kind == Kind::Timer) {
            self.lines.push(format!("the method {name} is removed"));
        } else if old.web && new.is_some_and(|new| !new.web) {
            self.lines.push(format!("end users cannot call {name} any more"));
        }
        if old.webhook && new.is_none_or(|new| !new.webhook) {
            self.lines.push(format!("webhooks cannot call {name} any more"));
        }
        let Some(new) = new else { return };
        if (old.kind, new.kind) == (Kind::Query, Kind::Command) {
            self.lines.push(format!("{name} is no longer a query"));
        }
        self.arguments(name, &old.arguments, &new.arguments);
        for error in old.errors.iter().filter(|_| is_public) {
            if !new
                .errors
                .iter()
                .any(|same| (&same.name, same.status) == (&error.name, error.status))
            {
                self.lines
                    .push(format!("{name} no longer fails with {} ({})", error.name, error.status));
            }
        }
        // A callback of the new version also reads the answers of the old one.
        if old.message && self.has_callbacks && new.result["type"] != "null" {
            let what = format!("for messages under way, the result of {name}");
            self.compare(&what, &old.result, &new.result, Flow::In);
        }
        if (is_public || old.message) && old.result["type"] != "null" {
            self.compare(&format!("the result of {name}"), &old.result, &new.result, Flow::Out);
        }
    }

    /// Only a replay can tell whether its steps still fit.
    fn workflow(&mut self, old: &'a Workflow) {
        let name = format!("the workflow {}", old.name);
        let Some(new) = self.new.workflows.iter().find(|new| new.name == old.name) else {
            self.lines.push(format!("{name} is removed, so its runs cannot go on"));
            return;
        };
        self.arguments(&name, &old.arguments, &new.arguments);
        if old.result["type"] != "null" {
            self.compare(&format!("the result of {name}"), &old.result, &new.result, Flow::Out);
        }
    }

    fn arguments(&mut self, name: &str, old: &'a [Argument], new: &'a [Argument]) {
        for before in old {
            if new.iter().all(|after| after.name != before.name) {
                self.lines.push(format!("{name} no longer takes {}", before.name));
            }
        }
        for after in new {
            let before = old.iter().find(|before| before.name == after.name);
            let what = format!("the argument {} of {name}", after.name);
            match before {
                Some(before) if before.required || !after.required => {
                    self.compare(&what, &before.schema, &after.schema, Flow::In);
                }
                _ if after.required => self.lines.push(format!("{what} is now required")),
                _ => {}
            }
        }
    }

    fn events(&mut self) {
        match (&self.old.events, &self.new.events) {
            (Some(_), None) => self.lines.push("events are no longer sent".to_owned()),
            (Some(old), Some(new)) => self.compare("an event", old, new, Flow::Out),
            (None, _) => {}
        }
    }

    /// A step can change values, but not a table's name or keys.
    fn stored(&mut self) {
        let (old, new) = (self.old, self.new);
        let first = self.lines.len();
        let crossing = Crossing::of(old, new);
        for (name, before) in crossing.iter().flat_map(|crossing| &crossing.fields) {
            let what = format!("the stored field {name}");
            match (before, new.fields.get(*name)) {
                (_, None) => self.lines.push(format!("{what} is no longer read")),
                (Some(before), Some(after)) => self.compare(&what, before, after, Flow::In),
                (None, Some(_)) => {}
            }
        }
        for (name, before) in crossing.iter().flat_map(|crossing| &crossing.tables) {
            if let Some(after) = new.tables.get(*name) {
                self.compare(&format!("a stored row of {name}"), before, &after.value, Flow::In);
            }
        }
        for line in &mut self.lines[first..] {
            *line += &match old.layout == new.layout {
                true => format!(", and the layout is still {}", new.layout),
                false => ", and no step converts it".to_owned(),
            };
        }
        let way_back = (old.layout < new.layout).then(|| Crossing::of(new, old)).flatten();
        self.lines
            .extend(crossing.into_iter().chain(way_back).flat_map(|crossing| crossing.mistakes));
        self.lines.extend(old.steps_changed_in(new));
        for (name, before) in &old.tables {
            match new.tables.get(name) {
                Some(after) if after.key == before.key => {}
                Some(_) => {
                    self.lines.push(format!("the keys of the table {name} have another type"))
                }
                None => self.lines.push(format!("the table {name} is no longer read")),
            }
        }
    }

    fn compare(&mut self, what: &str, old: &'a Value, new: &'a Value, flow: Flow) {
        let ((writer, written), (reader, read)) = match flow {
            Flow::In => ((self.old, old), (self.new, new)),
            Flow::Out => ((self.new, new), (self.old, old)),
        };
        let (open, steps) = (BTreeSet::new(), &mut self.steps);
        if let Err(path) = (Reading { writer, reader, flow, open, steps }).schema(written, read) {
            let place = if path.is_empty() { path } else { format!(" at {}", &path[1..]) };
            self.lines.push(format!("{what} has changed{place}"));
        }
    }
}

/// The check that every value of one schema can be read by another. An error is the path to the difference.
struct Reading<'a, 's> {
    writer: &'a Interface,
    reader: &'a Interface,
    flow: Flow,
    /// The pairs that are being compared. A recursive type meets them again.
    open: BTreeSet<(*const Value, *const Value)>,
    steps: &'s mut usize,
}

impl<'a> Reading<'a, '_> {
    fn schema(&mut self, written: &'a Value, read: &'a Value) -> Result<(), String> {
        let pair = (std::ptr::from_ref(written), std::ptr::from_ref(read));
        if self.open.len() >= MAX_DEPTH {
            *self.steps += MAX_STEPS;
        }
        if *self.steps > MAX_STEPS || !self.open.insert(pair) {
            return Ok(());
        }
        let (cases, readers) = (self.writer.cases(written), self.reader.cases(read));
        *self.steps += cases.len() + readers.len() + 1;
        let result = cases.into_iter().try_for_each(|case| {
            let mut nearest = String::new();
            for reader in &readers {
                match self.case(&case, reader) {
                    Ok(()) => return Ok(()),
                    Err(path) if path.len() > nearest.len() => nearest = path,
                    Err(_) => {}
                }
            }
            Err(nearest)
        });
        self.open.remove(&pair);
        result
    }

    fn case(&mut self, written: &Case<'a>, read: &Case<'a>) -> Result<(), String> {
        *self.steps += usize::from(read.constant.is_none());
        let (from, to) = (written.schema, read.schema);
        let holds = |condition: bool| if condition { Ok(()) } else { Err(String::new()) };
        match (written.kind, read.kind) {
            _ if *self.steps > MAX_STEPS => Ok(()),
            _ if read.constant.is_some() => holds(written.constant == read.constant),
            (_, None) | (Some("integer"), Some("number")) => Ok(()),
            (from, to) if from != to => holds(false),
            (_, Some("integer")) => {
                let ((least, most), (lowest, highest)) = (range(from), range(to));
                holds(written.constant.is_some() || (lowest <= least && most <= highest))
            }
            (_, Some("string")) => holds(to["format"].is_null() || to["format"] == from["format"]),
            (_, Some("array")) => self.array(from, to),
            (_, Some("object")) => self.object(written, read),
            _ => Ok(()),
        }
    }

    fn array(&mut self, from: &'a Value, to: &'a Value) -> Result<(), String> {
        if ["minItems", "maxItems"].iter().any(|end| !to[end].is_null() && to[end] != from[end]) {
            return Err(String::new());
        }
        let item =
            |schema: &'a Value, at| schema["prefixItems"].get(at).unwrap_or(&schema["items"]);
        let fixed = |schema: &Value| schema["prefixItems"].as_array().map_or(1, Vec::len);
        (0..fixed(from).max(fixed(to))).try_for_each(|at| self.schema(item(from, at), item(to, at)))
    }

    fn object(&mut self, from: &Case<'a>, to: &Case<'a>) -> Result<(), String> {
        let required = |case: &Case<'a>| -> BTreeSet<&str> {
            let lists = case.parts().filter_map(|part| part["required"].as_array());
            lists.flatten().filter_map(Value::as_str).collect()
        };
        let members = |case: &Case<'a>| -> BTreeMap<&String, &Value> {
            case.parts().filter_map(|part| part["properties"].as_object()).flatten().collect()
        };
        let (given, needed, written, read) =
            (required(from), required(to), members(from), members(to));
        *self.steps += given.len() + needed.len() + written.len() + read.len();
        if let Some(name) = needed.difference(&given).next() {
            return Err(format!(".{name}"));
        }
        for (name, written) in written {
            match read.get(name).copied().or_else(|| to.schema.get("additionalProperties")) {
                Some(read) => {
                    self.schema(written, read).map_err(|path| format!(".{name}{path}"))?
                }
                // Callers ignore a new member, but one that the plugin drops is lost.
                None if self.flow == Flow::In => return Err(format!(".{name}")),
                None => {}
            }
        }
        // A map: the pattern of its keys, if they have one, and the schema of its values.
        let map = |schema: &'a Value| {
            let by_pattern =
                schema["patternProperties"].as_object().and_then(|all| all.iter().next());
            let plain = schema.get("additionalProperties").map(|values| (None, values));
            by_pattern.map(|(keys, values)| (Some(keys), values)).or(plain)
        };
        match map(from.schema).zip(map(to.schema)) {
            Some(((keys, _), (Some(pattern), _))) if keys != Some(pattern) => Err(String::new()),
            Some(((_, written), (_, read))) => self.schema(written, read),
            None => Ok(()),
        }
    }
}

/// The least and the greatest value of an integer's schema, roughly.
pub(crate) fn range(schema: &Value) -> (f64, f64) {
    let format = schema["format"].as_str().unwrap_or_default();
    let bits = format.trim_start_matches(char::is_alphabetic).parse().unwrap_or(64);
    let size = 2_f64.powi(bits);
    let (least, most) =
        if format.starts_with('u') { (0.0, size) } else { (-size / 2.0, size / 2.0) };
    (schema["minimum"].as_f64().unwrap_or(least), schema["maximum"].as_f64().unwrap_or(most))
}
