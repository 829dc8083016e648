//! Follows the names of fields and tables through the steps between two layouts.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::Value;

use crate::Interface;

/// A call in a step: `field`, `table` or `remove` with a name, or `rename` with two.
type Action = Vec<String>;

/// The step to a layout. A direction is absent if the build could not run it.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Step {
    layout: u32,
    /// Its type, unless that is the main one.
    of: Option<String>,
    up: Option<Vec<Action>>,
    down: Option<Vec<Action>>,
}

/// Stands for a type's step to a layout that changes only other types.
static UNCHANGED: Step = Step { layout: 0, of: None, up: Some(Vec::new()), down: Some(Vec::new()) };

impl Step {
    pub(crate) fn id(&self) -> (u32, Option<&str>) {
        (self.layout, self.of.as_deref())
    }
}

/// One version's data after the steps to another's layout.
pub(crate) struct Crossing<'a> {
    /// The fields by their new names, with the schemas of those that no step has converted.
    pub(crate) fields: BTreeMap<&'a str, Option<&'a Value>>,
    /// The schemas of the rows that no step has converted.
    pub(crate) tables: BTreeMap<&'a str, &'a Value>,
    pub(crate) mistakes: Vec<String>,
}

impl<'a> Crossing<'a> {
    /// None if a step is not described.
    pub(crate) fn of(from: &'a Interface, to: &'a Interface) -> Option<Self> {
        let is_up = from.layout < to.layout;
        let mut actions = Vec::new();
        for lower in (from.layout..to.layout).chain((to.layout..from.layout).rev()) {
            let step = if is_up { to } else { from }.step(lower + 1)?;
            let all = if is_up { &step.up } else { &step.down }.as_ref()?;
            actions.extend(
                all.iter()
                    .map(|action| (lower + 1, Vec::from_iter(action.iter().map(String::as_str)))),
            );
        }
        let mut fields: BTreeMap<_, _> =
            from.fields.iter().map(|(name, schema)| (&**name, Some(schema))).collect();
        let mut tables: BTreeMap<_, _> =
            from.tables.iter().map(|(name, table)| (&**name, &table.value)).collect();
        // A layout in between may have had fields that neither version knows. Some step then renames or removes them.
        let passing: BTreeSet<_> = actions
            .iter()
            .filter(|(_, action)| {
                from.layout.abs_diff(to.layout) > 1
                    && matches!(action[..], ["rename" | "remove", _, ..])
            })
            .map(|(_, action)| action[1])
            .collect();
        let mut mistakes = Vec::new();
        for (layout, action) in actions {
            let step = format!("`{}` of step {layout}", if is_up { "up" } else { "down" });
            let [kind, name, ..] = action[..] else { return None };
            if kind == "table" {
                tables.remove(name);
                if from.fields.contains_key(name) && !to.tables.contains_key(name) {
                    mistakes.push(format!("{step} takes the field {name} for a table"));
                }
                continue;
            }
            match (&action[..], fields.remove(name)) {
                (_, None) if passing.contains(name) => {}
                (["field", _], None)
                    if to.fields.contains_key(name) && !from.fields.contains_key(name) => {}
                (_, None) => mistakes.push(format!(
                    "{step} names the field {name}, which the object does not have at that point"
                )),
                (["field", _], Some(_)) => _ = fields.insert(name, None),
                (&["rename", _, renamed], Some(schema)) => {
                    let replaced = fields.insert(renamed, schema);
                    mistakes.extend(
                        replaced
                            .map(|_| format!("{step} overwrites the field {renamed} with {name}")),
                    );
                }
                _ => {}
            }
        }
        Some(Crossing { fields, tables, mistakes })
    }
}

impl Interface {
    /// The fields and tables whose values this type's step converts. None if it is not described.
    pub(crate) fn converted_names(&self, layout: u32) -> Option<Vec<&str>> {
        let names = self.step(layout)?.up.as_ref()?.iter().filter_map(|action| match &action[..] {
            [kind, name] if kind == "field" || kind == "table" => Some(&**name),
            _ => None,
        });
        Some(names.collect())
    }

    pub(crate) fn step(&self, layout: u32) -> Option<&Step> {
        let steps = self.all_steps();
        match steps.binary_search_by_key(&(layout, self.added_name()), Step::id) {
            Ok(at) => Some(&steps[at]),
            Err(_) => {
                steps.binary_search_by_key(&layout, |step| step.layout).ok().map(|_| &UNCHANGED)
            }
        }
    }

    /// Whether it has an added type, or at least that type's step to a layout.
    fn knows(&self, layout: u32, name: &str) -> bool {
        self.stored_as(Some(name)).is_some() || self.has_step(layout, name)
    }

    fn has_step(&self, layout: u32, name: &str) -> bool {
        self.steps.binary_search_by_key(&(layout, Some(name)), Step::id).is_ok()
    }

    /// Whether the next version keeps a layout, but drops an added type together with its step to it.
    pub fn step_dropped_in(&self, next: &Interface, layout: u32, name: &str) -> bool {
        layout <= next.layout && self.has_step(layout, name) && !next.knows(layout, name)
    }

    /// A line for each doubtful step of a type that one of the versions lacks.
    pub(crate) fn steps_of_absent_types(&self, next: &Interface) -> Vec<String> {
        let line = |step: &Step| {
            let (layout, name) = (step.layout, step.of.as_deref()?);
            let problem = match () {
                () if self.step_dropped_in(next, layout, name) => {
                    "is removed, so a rollback would not convert that type's rows: keep the step"
                }
                () if self.knows(layout, name) => return None,
                () if layout <= self.layout => {
                    "does not run, as the data has that layout: put the change in a new layout"
                }
                () if next.stored_as(Some(name)).is_some() => return None,
                () => "names a type that neither version has: check the name",
            };
            Some(format!("step {layout} of {name} {problem}"))
        };
        self.steps.iter().chain(&next.steps).filter_map(line).collect()
    }

    /// A line for each step of both versions whose `up` acts on other names in the next.
    pub(crate) fn steps_changed_in(&self, next: &Interface) -> Vec<String> {
        let line = |layout: u32| {
            let [old, new] = [self.step(layout)?.up.as_ref()?, next.step(layout)?.up.as_ref()?]
                .map(BTreeSet::from_iter);
            let action = new.difference(&old).chain(old.difference(&new)).next()?.join(" ");
            Some(format!(
                "step {layout} was changed after it ran ({action}), and does not run again: put the change in a new layout"
            ))
        };
        let layouts = BTreeSet::from_iter(self.all_steps().iter().map(|step| step.layout));
        layouts.into_iter().filter_map(line).collect()
    }
}
