//! Finds the breaking changes between two versions of an interface: for callers, watchers, pending
//! timers, messages and runs, and stored data. Values that a step converts can be judged only by their rows.

use serde_json::Value;

use crate::{
    Argument, Finding,
    FindingKind::{self, Layout, Message, Other, RemovedType, Run, Timer, Warning},
    Interface, Kind, Method, Workflow,
    enums::{self, Change},
    pending::Part,
    reading::{Flow, MAX_STEPS, difference},
    steps::Crossing,
};

const MAX_BREAKS: usize = 50;
const MAX_LINE_CHARACTERS: usize = 300;

impl Interface {
    fn names_messages(&self) -> bool {
        self.endpoints().chain(self.keyspaces()).next().is_some()
            || self.types().flat_map(|one| &one.methods).any(|one| one.message || one.callback)
    }

    /// One line for each thing that works with `self` and may fail with `next`; at most 50.
    pub fn broken_by(&self, next: &Interface) -> Vec<String> {
        self.breaks_in(next).into_iter().map(|finding| finding.text).collect()
    }

    /// The same with their kinds.
    pub fn breaks_in(&self, next: &Interface) -> Vec<Finding> {
        let (mut lines, mut steps) = (Vec::from_iter(self.type_moved_in(next).map(other)), 0);
        let removed = self.added.iter().filter(|old| next.stored_as(old.added_name()).is_none());
        lines.extend(removed.map(|Interface { name, .. }| {
            Finding::new(RemovedType, format!("the type {name} is removed: its calls fail, and its objects and timers are suspended until it returns"))
        }));
        lines.extend(self.steps_of_absent_types(next).into_iter().map(other));
        if self.names_messages() && !next.names_messages() && !next.has_workflows() {
            lines.push(Finding::new(Message, "messages under way that are delayed may never go: this version names no handler, callback or destination"));
        }
        let has_callbacks = next.types().flat_map(|one| &one.methods).any(|method| method.callback)
            || next.has_workflows();
        let mut has_moved_names = false;
        for old in self.types() {
            let Some(new) = next.stored_as(old.added_name()) else { continue };
            let mut report = Report {
                old,
                new,
                has_callbacks,
                lines: Vec::new(),
                doubts: Vec::new(),
                has_moved_names,
                steps,
            };
            old.methods.iter().for_each(|method| report.method(method));
            old.workflows.iter().for_each(|workflow| report.workflow(workflow));
            report.events();
            report.signals();
            report.stored();
            lines.extend(report.lines.into_iter().chain(report.doubts));
            (has_moved_names, steps) = (report.has_moved_names, report.steps);
        }
        if self.layout == next.layout && !has_moved_names {
            lines.extend(self.renumbered_in(next).map(other));
        }
        let is_crossed =
            |layout: &&u32| (self.layout.saturating_add(1)..=next.layout).contains(layout);
        lines.extend(next.irreversible.iter().filter(is_crossed).map(|layout| {
            other(format!("the step to layout {layout} has no `down`: neither a failed canary nor a rollback can undo it"))
        }));
        if steps > MAX_STEPS {
            lines.insert(0, Finding::new(Other, "the types are too large to be compared in full"));
        }
        bounded(lines)
    }

    /// A warning for each kind of value that `next` may store or send, and that `self` could not read after a rollback.
    pub fn widened_in(&self, next: &Interface) -> Vec<Finding> {
        let (mut found, mut steps) = (Vec::new(), 0);
        for new in next.types() {
            let mut warn = |what: String| {
                found.push(Finding::new(
                    Warning,
                    format!("{}a rollback could not read {what}", new.label()),
                ));
            };
            let Some(old) = self.stored_as(new.added_name()) else {
                warn("the objects of this new type".to_owned());
                continue;
            };
            let mut pairs = Vec::new();
            if let Some(Crossing { fields, tables, .. }) = Crossing::of(new, old) {
                for (name, after) in fields {
                    pairs.push((format!("the field {name}"), old.fields.get(name).zip(after)));
                }
                for (name, after) in tables {
                    let schemas = old.tables.get(name).map(|before| (&before.value, after));
                    pairs.push((format!("the table {name}"), schemas));
                }
            }
            let methods = new
                .methods
                .iter()
                .filter_map(|one| Some((one.carriers()?, &one.name, &one.arguments)));
            let workflows = new.workflows.iter().map(|one| ("runs", &one.name, &one.arguments));
            for (carriers, name, arguments) in methods.chain(workflows) {
                let Some(known) = old.arguments_of(name) else {
                    warn(format!("{carriers} for {name}, which is new"));
                    continue;
                };
                for after in arguments {
                    let what = format!("the argument {} in {carriers} for {name}", after.name);
                    match known.iter().find(|before| before.name == after.name) {
                        None => warn(what),
                        Some(_) if old.converts(new, (Part::Argument, name, &after.name)) => {}
                        Some(before) => pairs.push((what, Some((&before.schema, &after.schema)))),
                    }
                }
            }
            for (what, schemas) in pairs {
                if let Some((before, after)) = schemas
                    && let Some(place) =
                        difference((old, before), (new, after), Flow::Out, &mut steps)
                {
                    warn(format!("new values of {what}{place}"));
                }
            }
        }
        bounded(found)
    }
}

fn other(line: String) -> Finding {
    Finding::new(Other, line)
}

pub(crate) fn bounded(found: Vec<Finding>) -> Vec<Finding> {
    let cut = |Finding { kind, text }| Finding::new(kind, format!("{text:.MAX_LINE_CHARACTERS$}"));
    found.into_iter().take(MAX_BREAKS).map(cut).collect()
}

struct Report<'a> {
    old: &'a Interface,
    new: &'a Interface,
    /// In any type of the new version. Workflows count, since they read answers too.
    has_callbacks: bool,
    lines: Vec<Finding>,
    /// The enums that cannot be compared. No step is their remedy.
    doubts: Vec<Finding>,
    has_moved_names: bool,
    steps: usize,
}

impl<'a> Report<'a> {
    fn method(&mut self, old: &'a Method) {
        let name = &old.name;
        let new = self.new.methods.iter().find(|new| new.name == *name);
        let is_public = old.kind != Kind::Timer;
        if old.timer && new.is_none_or(|new| !new.takes_timers()) {
            self.note(Timer, &format!("timers that are set cannot call {name} any more"));
        }
        if old.message && new.is_none_or(|new| new.kind == Kind::Timer && !new.message) {
            self.note(Message, &format!("messages under way cannot call {name} any more"));
        }
        if old.callback && new.is_none_or(|new| !new.callback) {
            self.note(Message, &format!("messages under way cannot reply to {name} any more"));
        }
        if is_public && new.is_none_or(|new| new.kind == Kind::Timer) {
            self.note(Other, &format!("the method {name} is removed"));
        } else if old.web && new.is_some_and(|new| !new.web) {
            self.note(Other, &format!("end users cannot call {name} any more"));
        }
        if old.webhook && new.is_none_or(|new| !new.webhook) {
            self.note(Other, &format!("webhooks cannot call {name} any more"));
        }
        let Some(new) = new else { return };
        if (old.kind, new.kind) == (Kind::Query, Kind::Command) {
            self.note(Other, &format!("{name} is no longer a query"));
        }
        self.arguments([name, name], &old.arguments, &new.arguments);
        for error in old.errors.iter().filter(|_| is_public) {
            if !new
                .errors
                .iter()
                .any(|same| (&same.name, same.status) == (&error.name, error.status))
            {
                self.note(
                    Other,
                    &format!("{name} no longer fails with {} ({})", error.name, error.status),
                );
            }
        }
        // A callback of the new version also reads the answers of the old one.
        if old.message && self.has_callbacks && new.result["type"] != "null" {
            let what = format!("for messages under way, the result of {name}");
            let first = self.lines.len();
            self.compare(&what, &old.result, &new.result, Flow::In);
            self.lines[first..].iter_mut().for_each(|line| line.kind = Message);
        }
        if (is_public || old.message) && old.result["type"] != "null" {
            self.compare(&format!("the result of {name}"), &old.result, &new.result, Flow::Out);
        }
    }

    /// Only a replay can tell whether its steps still fit.
    fn workflow(&mut self, old: &'a Workflow) {
        let name = format!("the workflow {}", old.name);
        let Some(new) = self.new.workflows.iter().find(|new| new.name == old.name) else {
            self.note(Run, &format!("{name} is removed, so its runs cannot go on"));
            return;
        };
        self.arguments([&name, &old.name], &old.arguments, &new.arguments);
        if old.result["type"] != "null" {
            self.compare(&format!("the result of {name}"), &old.result, &new.result, Flow::Out);
        }
    }

    fn arguments(&mut self, [name, bare]: [&str; 2], old: &'a [Argument], new: &'a [Argument]) {
        for before in old {
            if new.iter().all(|after| after.name != before.name) {
                self.note(Other, &format!("{name} no longer takes {}", before.name));
            }
        }
        for after in new {
            let before = old.iter().find(|before| before.name == after.name);
            let what = format!("the argument {} of {name}", after.name);
            match before {
                Some(before) if before.required || !after.required => {
                    let subject = (Part::Argument, bare, &*after.name);
                    if !self.old.converts(self.new, subject) {
                        self.compare(&what, &before.schema, &after.schema, Flow::In);
                    }
                }
                _ if after.required => self.note(Other, &format!("{what} is now required")),
                _ => {}
            }
        }
    }

    fn events(&mut self) {
        match (&self.old.events, &self.new.events) {
            (Some(_), None) => self.note(Other, "events are no longer sent"),
            (Some(old), Some(new)) => self.compare("an event", old, new, Flow::Out),
            (None, _) => {}
        }
    }

    /// A value of another type rejects its step, so only a change of meaning counts.
    fn signals(&mut self) {
        let (old, new) = (self.old, self.new);
        for (name, before) in &old.signals {
            if let Some(after) = new.signals.get(name)
                && !old.converts(new, (Part::Signal, name, ""))
            {
                self.compare_names(&format!("the signal {name:?}"), before, after);
            }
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
                (_, None) => self.note(Other, &format!("{what} is no longer read")),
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
            if old.layout == new.layout {
                line.kind = Layout;
                line.text += &format!(", and the layout is still {}", new.layout);
            } else {
                line.text += ", and no step converts it";
            }
        }
        let way_back = (old.layout < new.layout).then(|| Crossing::of(new, old)).flatten();
        let mistakes = crossing.into_iter().chain(way_back).flat_map(|crossing| crossing.mistakes);
        for line in mistakes.chain(old.steps_changed_in(new)).chain(old.pending_mistakes(new)) {
            self.note(Other, &line);
        }
        for (name, before) in &old.tables {
            match new.tables.get(name) {
                Some(after) if after.key == before.key => {
                    let [before, after] =
                        [before, after].map(|one| one.named_key.as_ref().unwrap_or(&one.key));
                    self.compare_names(&format!("a key of the table {name}"), before, after);
                }
                Some(_) => {
                    self.note(Other, &format!("the keys of the table {name} have another type"))
                }
                None => self.note(Other, &format!("the table {name} is no longer read")),
            }
        }
    }

    fn compare(&mut self, what: &str, old: &'a Value, new: &'a Value, flow: Flow) {
        if !self.compare_names(what, old, new)
            && let Some(place) = difference((self.old, old), (self.new, new), flow, &mut self.steps)
        {
            self.note(Other, &format!("{what} has changed{place}"));
        }
    }

    /// Says whether an enum has changed its meaning.
    fn compare_names(&mut self, what: &str, old: &Value, new: &Value) -> bool {
        match enums::change((self.old, old), (self.new, new), &mut self.steps) {
            Some(Change::Certain(change)) => {
                self.note(Other, &format!("{what}{change}"));
                self.has_moved_names = true;
                return true;
            }
            Some(Change::Possible(change)) => {
                let doubt = other(format!("{}{what}{change}", self.old.label()));
                if !self.doubts.contains(&doubt) {
                    self.doubts.push(doubt);
                }
            }
            None => {}
        }
        false
    }

    fn note(&mut self, kind: FindingKind, line: &str) {
        self.lines.push(Finding::new(kind, self.old.label() + line));
    }
}
