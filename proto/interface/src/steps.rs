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
    up: Option<Vec<Action>>,
    down: Option<Vec<Action>>,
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
            actions
                .extend(all.iter().map(|action| {
                    (step.layout, Vec::from_iter(action.iter().map(String::as_str)))
                }));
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
    fn step(&self, layout: u32) -> Option<&Step> {
        self.steps.iter().find(|step| step.layout == layout)
    }

    /// A line for each step of both versions whose `up` acts on other names in the next.
    pub(crate) fn steps_changed_in(&self, next: &Interface) -> Vec<String> {
        let line = |step: &Step| {
            let [old, new] =
                [step.up.as_ref()?, next.step(step.layout)?.up.as_ref()?].map(BTreeSet::from_iter);
            let action = new.difference(&old).chain(old.difference(&new)).next()?.join(" ");
            Some(format!(
                "step {} was changed after it ran ({action}), and does not run again: put the change in a new layout",
                step.layout
            ))
        };
        self.steps.iter().filter_map(line).collect()
    }
}
