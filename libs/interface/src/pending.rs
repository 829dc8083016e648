//! Checks the steps' declarations about work under way: the values of timers, messages, callbacks and runs.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    Argument, Finding, FindingKind, Interface, Kind, Method,
    breaks::bounded,
    rows::{DELAYED, leaves},
};

/// The most alternatives that one search for numbers visits. A larger type counts as having some.
const MAX_VISITS: usize = 200_000;

/// One call in a step's `pending`.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Declared {
    /// Empty for the main type.
    pub(crate) of: String,
    name: String,
    part: Part,
    /// Empty for another part.
    argument: String,
    layout: u32,
    /// Whether a result is converted in the runs that await it, and on its way there. SDK 0.3.0 does neither.
    #[serde(default, rename = "inParents")]
    in_parents: bool,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Part {
    Argument,
    Signal,
    Result,
    Unchanged,
    UnchangedResult,
    #[serde(other)]
    Unknown,
}

/// A value of work under way: its part, the name of its method, workflow or signal, and that of an argument.
pub(crate) type Subject<'a> = (Part, &'a str, &'a str);

/// The version with the lower layout first.
fn ordered<'a>(one: &'a Interface, other: &'a Interface) -> [&'a Interface; 2] {
    if one.layout <= other.layout { [one, other] } else { [other, one] }
}

impl Interface {
    /// The layouts whose steps name a value of this type.
    pub(crate) fn layouts_naming(&self, subject: Subject<'_>) -> impl Iterator<Item = u32> {
        let is_named = move |one: &&Declared| (one.part, &*one.name, &*one.argument) == subject;
        self.pending.iter().filter(is_named).map(|one| one.layout)
    }

    /// Whether a switch between two versions of this type converts a value.
    pub(crate) fn converts(&self, other: &Interface, subject: Subject<'_>) -> bool {
        let [lower, higher] = ordered(self, other);
        higher.layouts_naming(subject).any(|layout| layout > lower.layout)
    }

    /// A made-up call for each argument that a step converts, with the step's layout and the added type.
    pub fn sample_calls(&self) -> impl Iterator<Item = (u32, Option<&str>, String)> {
        self.types().flat_map(|of| {
            of.pending.iter().filter(|one| one.part == Part::Argument).map(|one| {
                (
                    one.layout,
                    of.added_name(),
                    format!("{} {}", one.name, json!({ &one.argument: 123 })),
                )
            })
        })
    }

    /// The layouts whose steps convert arguments of a method.
    pub(crate) fn layouts_converting(&self, method: &str) -> impl Iterator<Item = u32> {
        let converts = move |one: &&Declared| one.part == Part::Argument && one.name == method;
        self.pending.iter().filter(converts).map(|one| one.layout)
    }

    /// Whether a message has a child's result that only a step which this version lacks can hold.
    pub fn refuses_result(&self, payload: &[u8]) -> bool {
        let Some(rest) = payload.strip_prefix(b"$layout ") else { return false };
        let mut results = self.types().flat_map(|of| &of.pending).filter(|one| one.in_parents);
        !results.any(|one| rest.starts_with(format!("{} ", one.layout).as_bytes()))
    }

    pub(crate) fn own_method(&self, name: &str) -> Option<&Method> {
        self.methods.iter().find(|method| method.name == name)
    }

    /// Those of a method or a workflow.
    pub(crate) fn arguments_of(&self, name: &str) -> Option<&[Argument]> {
        let workflow = self.workflows.iter().find(|workflow| workflow.name == name);
        self.own_method(name).map(|one| &*one.arguments).or(workflow.map(|one| &*one.arguments))
    }

    fn has(&self, Declared { part, name, argument, .. }: &Declared) -> bool {
        match part {
            Part::Argument => self
                .arguments_of(name)
                .is_some_and(|all| all.iter().any(|one| one.name == *argument)),
            Part::Result => self.workflows.iter().any(|workflow| workflow.name == *name),
            // A signal's name may be computed.
            Part::Signal | Part::Unchanged | Part::UnchangedResult | Part::Unknown => true,
        }
    }

    /// A line for each conversion of this type that cannot work as it is declared.
    pub(crate) fn pending_mistakes(&self, next: &Interface) -> Vec<String> {
        let [lower, higher] = ordered(self, next);
        let line = |one: &Declared| {
            let Declared { layout, part, name, argument, .. } = one;
            let what = match part {
                Part::Argument => format!("the argument {argument} of {name}"),
                Part::Result => format!("the result of {name}"),
                Part::Signal => format!("the signal {name:?}"),
                Part::Unchanged | Part::UnchangedResult | Part::Unknown => return None,
            };
            let method = higher.own_method(name).filter(|_| *part != Part::Signal);
            let [before, after] =
                [self, next].map(|of| of.pending.iter().filter(|other| *other == one).count());
            let is_in_both = [self, next]
                .iter()
                .all(|of| of.layouts_naming((*part, name, argument)).any(|own| own == *layout));
            let is_of_workflow = |of: &Interface| of.workflows.iter().any(|one| one.name == *name);
            let skips_parents = *part == Part::Result && !one.in_parents && is_of_workflow(higher);
            let problem = if after > 1 {
                " twice"
            } else if skips_parents && *layout > lower.layout {
                ", but not in the runs that await it as a child: build that version again with the present SDK"
            } else if *layout <= lower.layout {
                // A child's arguments and its result are messages too.
                let takes_messages = |of: &Interface| {
                    of.own_method(name).is_some_and(|one| one.message) || is_of_workflow(of)
                };
                match () {
                    () if is_in_both && before != after && skips_parents => {
                        ", which SDK 0.3.0 sends to a parent unconverted: allow the break when no run awaits it as a child"
                    }
                    () if is_in_both => return None,
                    () if before == after || !(self.has(one) && next.has(one)) => return None,
                    () if takes_messages(self) && takes_messages(next) => {
                        " in only one of the versions, so each would misread the other's messages: keep the step as it ran"
                    }
                    () if self.step(*layout).and(next.step(*layout)).is_none() => return None,
                    () => {
                        " in only one of the versions, and does not run again: put the change in a new layout"
                    }
                }
            } else if *part == Part::Result && method.is_some() {
                ", which is no workflow: keep the meaning of a method's result, or add another method"
            } else if *layout == higher.layout && !lower.has(one) && !higher.has(one) {
                &format!(
                    ", which neither version has in {}: check the names, and the step's `of`",
                    higher.name
                )
            } else if method.is_some_and(|method| method.kind != Kind::Timer) {
                ", but not for the clients and keyspaces that call this public method"
            } else {
                return None;
            };
            Some(format!("`pending` of step {layout} converts {what}{problem}"))
        };
        BTreeSet::from_iter(self.pending.iter().chain(&next.pending))
            .into_iter()
            .filter_map(line)
            .collect()
    }
}

/// Finds the numbers of work under way that a switch neither converts nor declares as unchanged.
pub struct Numbers<'a> {
    lower: &'a Interface,
    higher: &'a Interface,
    /// The layouts whose steps change numbers, each with the type.
    changes: BTreeSet<(u32, Option<&'a str>)>,
    /// Messages can bring one type's numbers to any other.
    has_handlers: bool,
}

impl<'a> Numbers<'a> {
    /// `changed` has the [labels](Interface::label) of the types in whose rows the steps were seen to change a number.
    pub fn between(one: &'a Interface, other: &'a Interface, changed: &[String]) -> Self {
        let [lower, higher] = ordered(one, other);
        let described = higher.all_steps().iter().map(|step| step.id().0);
        let layouts = BTreeSet::from_iter(described.chain([higher.layout]));
        let mut changes = BTreeSet::new();
        for new in higher.types() {
            let Some(old) = lower.stored_as(new.added_name()) else { continue };
            let is_seen = changed.contains(&new.label());
            for layout in layouts.iter().copied().filter(|layout| *layout > lower.layout) {
                let converts = |one: &Declared| {
                    one.layout == layout
                        && !matches!(one.part, Part::Unchanged | Part::UnchangedResult)
                };
                let rescales = |name: &&str| {
                    let [before, after] = [old, new].map(|of| {
                        of.fields.get(*name).or(of.tables.get(*name).map(|table| &table.value))
                    });
                    before == after && after.is_some_and(|one| is_number(one["type"].as_str(), one))
                };
                let names = new.converted_names(layout);
                if new.pending.iter().any(converts)
                    || names.iter().flatten().any(rescales)
                    || (is_seen && names.is_none_or(|names| !names.is_empty()))
                {
                    changes.insert((layout, new.added_name()));
                }
            }
        }
        let has_handlers = lower.types().flat_map(|one| &one.methods).any(|one| one.message);
        Numbers { lower, higher, changes, has_handlers }
    }

    fn is_undeclared(&self, of: &Interface, subject: Subject<'_>) -> bool {
        let part = if subject.0 == Part::Result { Part::UnchangedResult } else { Part::Unchanged };
        let unchanged = of.layouts_naming((part, subject.1, ""));
        let declared = BTreeSet::from_iter(of.layouts_naming(subject).chain(unchanged));
        self.changes.iter().any(|(layout, changed)| {
            (self.has_handlers || *changed == of.added_name()) && !declared.contains(layout)
        })
    }

    /// Those that the types allow. Work can begin after a check, so it does not matter whether any is under way.
    pub fn in_types(&self) -> Vec<Finding> {
        self.judged(&[], true)
    }

    /// The same, given the labelled names of the methods and workflows for which work waits. Without such work,
    /// a public method gets only a warning, since it keeps its meaning for clients. So does everything in a test
    /// kit, which has no clients during a switch.
    pub fn judged(&self, waiting: &[String], has_clients: bool) -> Vec<Finding> {
        // Without `pending`, an author lets the timers and callbacks end before the switch.
        let declares = self.higher.types().any(|one| !one.pending.is_empty());
        let needs_declaration = |one: &Method| one.kind == Kind::Timer && (one.message || declares);
        let has_delayed = waiting.iter().any(|one| one.ends_with(DELAYED));
        let (mut found, mut visits) = (Vec::new(), 0);
        for new in self.higher.types() {
            let Some(old) = self.lower.stored_as(new.added_name()) else { continue };
            let mut is_open = |subject, owner: &Interface, schema| {
                self.is_undeclared(new, subject) && owner.may_hold_numbers(schema, &mut visits)
            };
            let is_break = |name: &str| {
                let method = old.own_method(name);
                waiting.contains(&(new.label() + name))
                    || (has_delayed && method.is_some_and(|one| one.message || one.callback))
                    || (has_clients && method.is_none_or(needs_declaration))
            };
            let judge = |one, is_break| {
                if is_break { one } else { Finding { kind: FindingKind::Warning, ..one } }
            };
            let methods = old.methods.iter().filter_map(|one| {
                Some((
                    one.carriers()?,
                    &one.name,
                    &one.arguments,
                    one.message.then_some(&one.result),
                ))
            });
            let workflows = old
                .workflows
                .iter()
                .map(|one| ("runs", &one.name, &one.arguments, Some(&one.result)));
            for (carriers, name, arguments, result) in methods.chain(workflows) {
                if new.arguments_of(name).is_none() {
                    continue;
                }
                let open = arguments
                    .iter()
                    .filter(|one| is_open((Part::Argument, name, &one.name), old, &one.schema));
                let open = Vec::from_iter(open.map(|one| &*one.name)).join(", ");
                if !open.is_empty() {
                    let place = format!("{carriers} will pass to {name} ({open})");
                    found.push(judge(finding(new, &place), is_break(name)));
                }
                if result.is_some_and(|schema| is_open((Part::Result, name, ""), old, schema)) {
                    let mut one = finding(new, &format!("{name} returns"));
                    if old.own_method(name).is_some() {
                        one.text += " as an unchanged result, and keep their old unit";
                    }
                    found.push(judge(one, is_break(name)));
                }
            }
            for (name, schema) in new.signals.iter().filter(|_| !old.workflows.is_empty()) {
                if is_open((Part::Signal, name, ""), new, schema) {
                    found.push(judge(
                        of_signal(new, name),
                        old.workflows.iter().any(|one| is_break(&one.name)),
                    ));
                }
            }
        }
        found.sort_by_key(|one| one.kind);
        bounded(found)
    }

    /// A warning for steps that convert values, if they were not seen to change a number and one is undeclared.
    pub fn doubt(&self) -> Option<Finding> {
        let labels = Vec::from_iter(self.higher.types().map(Interface::label));
        let suspected = Numbers::between(self.lower, self.higher, &labels);
        let text = "if the steps change a unit, convert it in timers, messages and runs too, with the step's `pending`";
        (self.changes.is_empty() && !suspected.in_types().is_empty())
            .then(|| Finding::new(FindingKind::Warning, text))
    }

    /// Those of the signals in a journal whose names the interface lacks.
    pub fn in_journal(&self, added: Option<&str>, journal: &[u8]) -> Vec<Finding> {
        let Some(of) = self.higher.stored_as(added).filter(|_| !self.changes.is_empty()) else {
            return Vec::new();
        };
        let journal: Value = serde_json::from_slice(journal).unwrap_or_default();
        let list = |name| journal[name].as_array().into_iter().flatten();
        let taken = list("steps").filter(|step| step["kind"] == "signal");
        let taken = taken.map(|step| (&step["target"], &step["end"][1]["done"]["text"]));
        let open = taken.chain(list("signals").map(|kept| (&kept[0], &kept[1]))).filter_map(
            |(name, value)| {
                let name = name.as_str()?;
                // A signal that is still awaited may bring anything.
                let value = value.as_str().and_then(|json| serde_json::from_str(json).ok());
                let is_open = !of.signals.contains_key(name)
                    && self.is_undeclared(of, (Part::Signal, name, ""));
                (is_open && value.is_none_or(|value| leaves(&value).any(Value::is_number)))
                    .then_some(name)
            },
        );
        BTreeSet::from_iter(open).into_iter().map(|name| of_signal(of, name)).collect()
    }
}

fn of_signal(of: &Interface, name: &str) -> Finding {
    finding(of, &format!("the signal {name:?} brings"))
}

fn finding(of: &Interface, place: &str) -> Finding {
    let text = format!(
        "{}the steps change numbers, but not those that {place}: name them in the step's `pending`",
        of.label()
    );
    Finding::new(FindingKind::Numbers, text)
}

fn is_number(kind: Option<&str>, schema: &Value) -> bool {
    matches!(kind, Some("integer" | "number")) || schema["format"] == "decimal"
}

impl Method {
    /// The word for the work under way that calls it, if any can.
    pub(crate) fn carriers(&self) -> Option<&'static str> {
        let all = [(self.message, "messages"), (self.callback, "replies"), (self.timer, "timers")];
        all.into_iter().find_map(|(calls, word)| calls.then_some(word))
    }
}

impl Interface {
    fn may_hold_numbers(&self, schema: &Value, visits: &mut usize) -> bool {
        let (mut waiting, mut seen) = (vec![schema], BTreeSet::new());
        while *visits < MAX_VISITS {
            let Some(schema) = waiting.pop() else { return false };
            for case in self.cases(schema) {
                *visits += 1;
                if case.kind.is_none() || is_number(case.kind, case.schema) {
                    return true;
                }
                for part in case.parts().filter(|part| seen.insert(std::ptr::from_ref(*part))) {
                    let named =
                        ["properties", "patternProperties"].map(|name| part[name].as_object());
                    waiting.extend(named.into_iter().flatten().flat_map(|all| all.values()));
                    waiting.extend(part["prefixItems"].as_array().into_iter().flatten());
                    waiting.extend(
                        ["items", "additionalProperties"].iter().filter_map(|name| part.get(name)),
                    );
                }
            }
        }
        true
    }
}
