//! Finds the enums whose values stand for other members in another version.
//!
//! A schema lists its members under [`NAMES`]. On the schema of a map, they are those of its keys.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::{Holder, Interface, reading::MAX_STEPS, schema::Case};

/// The keyword whose object has the value of each member of an enum.
pub(crate) const NAMES: &str = "x-raftkv-names";
/// The keyword of an enum whose numbers follow from the order of its members.
const COUNTED: &str = "x-raftkv-counted";
const MAX_PATH_CHARACTERS: usize = 200;

/// A change of meaning. Its text follows the name of the value, and has the path within it.
pub(crate) enum Change {
    Certain(String),
    /// The older interface has no names, and the newer one's numbers may have shifted.
    Possible(String),
}

/// The first change of meaning between two schemas.
pub(crate) fn change(
    (old, before): (&Interface, &Value),
    (new, after): (&Interface, &Value),
    steps: &mut usize,
) -> Option<Change> {
    let (mut waiting, mut seen) =
        (vec![(String::new(), vec![before], vec![after])], BTreeSet::new());
    let mut possible = None;
    while let Some((path, before, after)) = waiting.pop().filter(|_| *steps <= MAX_STEPS) {
        let id =
            [&before, &after].map(|all| Vec::from_iter(all.iter().map(|one| &raw const **one)));
        if before.is_empty() || after.is_empty() || !seen.insert(id) {
            continue;
        }
        let (before, after) = (Place::of(old, &before, steps), Place::of(new, &after, steps));
        if let Some(problem) = before.moved_in(&after, None).or_else(|| before.replaced_in(&after))
        {
            return Some(Change::Certain(format!(" has changed{}: {problem}", at(&path))));
        }
        if before.names.is_empty() && after.is_counted() {
            possible.get_or_insert(Change::Possible(format!(
                " may have changed{}, since the running version does not name the members of that \
                 enum: write out each member's number, as it is there",
                at(&path)
            )));
        }
        for step in before.steps() {
            *steps += 1 + (before.cases.len() + after.cases.len()) / 16;
            if *steps <= MAX_STEPS {
                waiting.push((step.after(&path), before.inner(step), after.inner(step)));
            }
        }
    }
    possible
}

fn at(path: &str) -> String {
    path.strip_prefix('.').map(|path| format!(" at {path}")).unwrap_or_default()
}

impl Interface {
    /// Whether an enum in a field or a table has other values in `next`, whether or not a step converts it.
    pub fn moves_stored_names(&self, next: &Interface) -> bool {
        let fields =
            self.fields.iter().filter_map(|(name, old)| Some((old, next.fields.get(name)?)));
        let tables = self.tables.iter();
        let tables =
            tables.filter_map(|(name, old)| Some((&old.value, &next.tables.get(name)?.value)));
        let mut steps = 0;
        fields.chain(tables).any(|(old, new)| {
            matches!(change((self, old), (next, new), &mut steps), Some(Change::Certain(_)))
        })
    }

    /// A line for each part of a row in which the steps leave a value whose member has another one in `next`.
    pub fn misread_in(
        &self,
        next: &Interface,
        holder: Holder<'_>,
        rows: [&[u8]; 2],
    ) -> Vec<String> {
        let [Ok(before), Ok(after)] = rows.map(serde_json::from_slice::<Value>) else {
            return Vec::new();
        };
        let line = |what: String, schemas: Option<(&Value, &Value)>, values: [&Value; 2]| {
            let (path, problem) =
                misread([self, next], [vec![schemas?.0], vec![schemas?.1]], values, &mut 0)?;
            Some(format!("{what} would be misread{}: {problem}", at(&path)))
        };
        match holder {
            Holder::Fields => Vec::from_iter(self.fields.iter().filter_map(|(name, old)| {
                let schemas = Some(old).zip(next.fields.get(name));
                line(format!("the field {name}"), schemas, [&before[name], &after[name]])
            })),
            Holder::Table(name) => {
                let [old, new] = [self, next].map(|of| of.tables.get(name).map(|one| &one.value));
                let what = format!("a row of the table {name}");
                Vec::from_iter(line(what, old.zip(new), [&before, &after]))
            }
            Holder::Timer | Holder::Callback => Vec::new(),
        }
    }

    /// A line for each named enum whose numbers have changed. A Rust map's schema does not refer to that of its keys.
    pub(crate) fn renumbered_in(&self, next: &Interface) -> impl Iterator<Item = String> {
        let has_numbers = |schema: &Value| {
            schema[NAMES].as_object().is_some_and(|names| names.values().any(Value::is_number))
        };
        let enums = self.definitions.iter().filter(move |(_, schema)| has_numbers(schema));
        enums.filter_map(move |(name, before)| {
            let [before, after] = [(self, before), (next, next.definition(name)?)]
                .map(|(of, schema)| Place::of(of, &[schema], &mut 0));
            let problem = before.moved_in(&after, None).or_else(|| before.replaced_in(&after))?;
            Some(format!("the enum {name} has changed: {problem}"))
        })
    }
}

/// The path and the problem of the first value that the steps have left as it was, while its member has moved.
fn misread<'a>(
    versions: [&'a Interface; 2],
    schemas: [Vec<&'a Value>; 2],
    [before, after]: [&Value; 2],
    steps: &mut usize,
) -> Option<(String, String)> {
    if schemas.iter().any(Vec::is_empty) || *steps > MAX_STEPS {
        return None;
    }
    let old = Place::of(versions[0], &schemas[0], steps);
    let new = Place::of(versions[1], &schemas[1], steps);
    let mut within = |step: Step<'_>, values: [&Value; 2]| {
        let (path, problem) = misread(versions, [old.inner(step), new.inner(step)], values, steps)?;
        Some((step.after("") + &path, problem))
    };
    match (before, after) {
        (Value::Object(before), Value::Object(after)) => before
            .iter()
            .find_map(|(name, one)| within(Step::Member(name), [one, after.get(name)?])),
        (Value::Array(before), Value::Array(after)) => {
            let mut items = before.iter().zip(after).enumerate();
            items.find_map(|(at, items)| within(Step::Item(at), items.into()))
        }
        _ if before == after => Some((String::new(), old.moved_in(&new, Some(before))?)),
        _ => None,
    }
}

/// The way from a value to one within it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step<'a> {
    Member(&'a str),
    /// To any value of a map.
    Entry,
    Item(usize),
}

impl Step<'_> {
    fn after(self, path: &str) -> String {
        match self {
            Step::Member(name) => format!("{:.MAX_PATH_CHARACTERS$}", format!("{path}.{name}")),
            Step::Entry | Step::Item(_) => path.to_owned(),
        }
    }
}

/// All that one version allows at a path. The tags of a union's alternatives make up one enum.
struct Place<'a> {
    cases: Vec<Case<'a>>,
    /// Each member with the JSON of its value.
    names: BTreeSet<(&'a str, String)>,
}

impl<'a> Place<'a> {
    fn of(interface: &'a Interface, schemas: &[&'a Value], steps: &mut usize) -> Self {
        let (mut cases, mut names, mut seen) =
            (Vec::<Case<'a>>::new(), BTreeSet::new(), BTreeSet::new());
        for schema in schemas {
            if cases.len() <= MAX_STEPS {
                cases.extend(interface.cases(schema));
            }
        }
        let named = cases.iter().filter_map(|case| case.named);
        for schema in named.filter(|schema| seen.insert(std::ptr::from_ref(*schema))) {
            let members = schema[NAMES].as_object().into_iter().flatten();
            names.extend(members.map(|(name, value)| (&**name, value.to_string())));
        }
        *steps += 1 + cases.len() + names.len();
        Self { cases, names }
    }

    fn is_counted(&self) -> bool {
        self.cases.iter().any(|case| case.named.is_some_and(|schema| schema[COUNTED] == true))
    }

    /// A member that has another value in `next`, if `only` is its value or none.
    fn moved_in(&self, next: &Self, only: Option<&Value>) -> Option<String> {
        let only = only.map(Value::to_string);
        self.names.difference(&next.names).find_map(|(name, value)| {
            let (same, now) = next.names.range((*name, String::new())..).next()?;
            (same == name && only.as_ref().is_none_or(|only| only == value))
                .then(|| format!("{name} was {value} and is now {now}"))
        })
    }

    /// A number that has passed to a new member. A string tells its own meaning, so its member may be renamed.
    fn replaced_in(&self, next: &Self) -> Option<String> {
        let kept =
            BTreeSet::from_iter(self.names.intersection(&next.names).map(|(_, value)| value));
        let owners = BTreeMap::from_iter(next.names.iter().map(|(name, value)| (value, name)));
        self.names.iter().find_map(|(name, value)| {
            let owner = owners.get(value).filter(|_| !kept.contains(value))?;
            (!value.starts_with('"')).then(|| format!("{value} was {name} and is now {owner}"))
        })
    }

    fn steps(&self) -> BTreeSet<Step<'a>> {
        let parts = self.cases.iter().flat_map(Case::parts);
        let members = parts.filter_map(|part| part["properties"].as_object()).flatten();
        let fixed = self.cases.iter().filter_map(|case| case.schema["prefixItems"].as_array());
        let items = (0..=fixed.map(Vec::len).max().unwrap_or(0)).map(Step::Item);
        members.map(|(name, _)| Step::Member(name)).chain(items).chain([Step::Entry]).collect()
    }

    fn inner(&self, step: Step<'_>) -> Vec<&'a Value> {
        let inner = |case: &Case<'a>| {
            let schema = case.schema;
            let entry = || {
                let patterns = schema["patternProperties"].as_object();
                patterns.and_then(|all| all.values().next()).or(schema.get("additionalProperties"))
            };
            match step {
                Step::Member(name) => {
                    case.parts().find_map(|part| part["properties"].get(name)).or_else(entry)
                }
                Step::Entry => entry(),
                Step::Item(at) => schema["prefixItems"].get(at).or(schema.get("items")),
            }
        };
        self.cases.iter().filter_map(inner).collect()
    }
}
