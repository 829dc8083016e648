//! An object type's interface as JSON, which `raft-kv-plugin build` puts into the module.

use std::{collections::BTreeMap, mem::take};

use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Map, Value, json};

use super::machine::{Data, Kind};
use super::outcome::Outcome;
use super::{Methods, Pending, Refusal, StoredRow, enums, json::invalid, migrate::actions};
use crate::Failure;

type StepFn = fn(&mut StoredRow) -> super::Result;

/// An interface that is being put together.
#[derive(Default)]
pub struct Description {
    schemas: SchemaGenerator,
    name: &'static str,
    about: &'static str,
    fields: Map<String, Value>,
    tables: Map<String, Value>,
    events: Option<Value>,
    irreversible: &'static [u32],
    steps: Vec<(u32, &'static str, StepFn, StepFn)>,
    methods: Vec<Value>,
    workflows: Vec<Value>,
    /// The schemas of each signal, from all places that await it.
    signals: BTreeMap<String, Vec<Value>>,
    /// An enum that is stored as numbers without its names.
    unnamed: Option<String>,
    /// The arguments of the next method.
    arguments: Vec<Value>,
    /// The lists `endpoints` and `keyspaces`.
    destinations: Map<String, Value>,
}

impl Description {
    fn schema<T: JsonSchema>(&mut self) -> Value {
        let schema = self.schemas.subschema_for::<T>().to_value();
        self.check(&schema, |_| None);
        schema
    }

    /// The same for a type that the plugin reads.
    fn data<T: Data>(&mut self) -> Value {
        let schema = self.schemas.subschema_for::<T>().to_value();
        self.check(&schema, |json| serde_json::from_str::<T>(json).err());
        schema
    }

    fn check(&mut self, schema: &Value, parse: enums::Parse) {
        if self.unnamed.is_none() {
            self.unnamed = enums::unnamed(schema, self.schemas.definitions(), parse);
        }
    }

    /// Names the type, and the layouts whose steps are irreversible.
    pub fn object(
        &mut self,
        name: &'static str,
        about: &'static str,
        irreversible: &'static [u32],
    ) {
        (self.name, self.about, self.irreversible) = (name, about, irreversible);
    }

    /// Adds a type's step to a layout.
    pub fn step(&mut self, layout: u32, of: &'static str, up: StepFn, down: StepFn) {
        self.steps.push((layout, of, up, down));
    }

    /// Gives the type of its events.
    pub fn events<E: JsonSchema>(&mut self) {
        self.events = Some(self.schema::<E>());
    }

    pub(super) fn field<T: Data>(&mut self, name: &str) {
        let schema = self.data::<T>();
        self.fields.insert(name.to_owned(), schema);
    }

    pub(super) fn table<K: Data, V: Data>(&mut self, name: &str) {
        let table = json!({ "key": self.schema::<K>(), "value": self.data::<V>() });
        self.tables.insert(name.to_owned(), table);
    }

    /// Adds an argument to the next method.
    pub fn argument<T: Data>(&mut self, name: &str) {
        let required = serde_json::from_str::<T>("null").is_err();
        let argument = json!({ "name": name, "schema": self.data::<T>(), "required": required });
        self.arguments.push(argument);
    }

    /// Adds a method.
    pub fn method<R: Outcome>(&mut self, name: &str, kind: Kind, is_timer: bool, about: &str) {
        let errors = R::Error::VARIANTS.iter().map(|(name, kind, about)| {
            json!({ "name": name, "status": *kind as u16, "description": about })
        });
        let method = json!({
                    "name": name,
                    "kind": match kind {
                        Kind::Query => "query",
                        Kind::Command => "command",
                        // Released readers know no other kind.
        Kind::Timer | Kind::Handler | Kind::Callback | Kind::Webhook => "timer",
                    },
                    "timer": is_timer,
                    "description": about,
                    "arguments": take(&mut self.arguments),
                    "result": self.schema::<R::Value>(),
                    "errors": Vec::from_iter(errors),
                });
        self.methods.push(method);
    }

    /// Adds a workflow.
    pub fn workflow<R: Outcome>(&mut self, name: &str, about: &str) {
        let workflow = json!({
            "name": name,
            "description": about,
            "arguments": take(&mut self.arguments),
            "result": self.schema::<R::Value>(),
        });
        self.workflows.push(workflow);
    }

    /// Adds a signal.
    pub fn signal<T: Data>(&mut self, name: &str) {
        let schema = self.data::<T>();
        self.signals.entry(name.to_owned()).or_default().push(schema);
    }

    /// Adds a signal whose type is inferred or local.
    pub fn untyped_signal(&mut self, name: &str) {
        self.signals.entry(name.to_owned()).or_default().push(true.into());
    }

    /// Marks the last method as `message`, `callback`, `web` or `webhook`.
    pub fn mark(&mut self, mark: &str) {
        self.methods.last_mut().expect("a method precedes its mark")[mark] = true.into();
    }

    /// Adds a name to the list `endpoints` or `keyspaces`.
    pub fn destination(&mut self, list: &str, name: &str) {
        if let Value::Array(names) = self.destinations.entry(list).or_insert(json!([]))
            && !names.contains(&name.into())
        {
            names.push(name.into());
        }
    }
}

/// The interface's `steps`. They are asked for separately, because a step may panic at a made-up row.
pub(super) fn steps<O: Methods>() -> Value {
    let mut description = Description::default();
    O::describe(&mut description);
    let step = |(layout, of, up, down): (_, &str, _, _)| {
        let mut step = json!({ "layout": layout, "up": actions(up), "down": actions(down) });
        if !of.is_empty() {
            step["of"] = of.into();
        }
        step
    };
    description.steps.into_iter().map(step).collect()
}

/// The members that each type has. Only its schemas stay in the description.
pub(super) fn object_type<O: Methods>(description: &mut Description) -> Value {
    O::describe(description);
    O::describe_methods(description);
    let mut members = json!({
        "name": description.name,
        "description": description.about,
        "methods": take(&mut description.methods),
        "fields": take(&mut description.fields),
        "tables": take(&mut description.tables),
        "events": description.events.take(),
    });
    if O::HAS_WORKFLOWS {
        members["workflows"] = take(&mut description.workflows).into();
    }
    for (name, mut schemas) in take(&mut description.signals) {
        schemas.dedup();
        members["signals"][name] = json!({ "anyOf": schemas });
    }
    members
}

pub(super) fn interface<O: Methods>() -> Result<Value, Failure> {
    let mut description = Description::default();
    let mut interface = object_type::<O>(&mut description);
    if let Some(declare) = O::__pending() {
        interface["pending"] = json!(Pending::of(declare).all);
    }
    interface["format"] = 1.into();
    interface["layout"] = O::LAYOUT.number.into();
    interface["irreversible"] = description.irreversible.into();
    if !O::added().is_empty() {
        interface["types"] =
            O::added().iter().map(|added| (added.describe)(&mut description)).collect();
    }
    for (list, names) in description.destinations {
        interface[&list] = names;
    }
    if let Some(name) = description.unnamed {
        return Err(invalid(format!(
            "the enum {name} is stored as numbers, so a switch needs the names of its members: \
             write `#[stored]` above its `#[derive(Serialize_repr, Deserialize_repr)]`, and derive no schema"
        )));
    }
    interface["$defs"] = description.schemas.take_definitions(true).into();
    #[cfg(feature = "decimal")]
    super::decimals::describe(&mut interface);
    Ok(interface)
}
