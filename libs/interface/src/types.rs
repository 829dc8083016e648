//! The object types that a plugin adds to its main one. They share its layout, its steps and its named schemas.

use std::{collections::BTreeMap, iter, sync::Arc};

use serde::Deserialize;
use serde_json::{Map, Value};

use crate::{Interface, steps::Step};

const MAX_ADDED: usize = 31;

/// The part of a section that describes them.
#[derive(Deserialize)]
pub(crate) struct Added {
    #[serde(default)]
    types: Vec<Map<String, Value>>,
}

/// An added type's copy of the parts that belong to the whole plugin.
#[derive(Debug)]
pub(crate) struct Shared {
    definitions: BTreeMap<String, Value>,
    steps: Vec<Step>,
}

impl Interface {
    pub(crate) fn add_types(&mut self, Added { types }: Added) -> Result<(), String> {
        if types.len() > MAX_ADDED {
            return Err(format!("it adds {} types; the limit is {MAX_ADDED}", types.len()));
        }
        let shared = (!types.is_empty()).then(|| {
            Arc::new(Shared { definitions: self.definitions.clone(), steps: self.steps.clone() })
        });
        for (place, mut members) in types.into_iter().enumerate() {
            members.insert("layout".to_owned(), self.layout.into());
            let added: Interface = serde_json::from_value(members.into())
                .map_err(|error| format!("types[{place}]: {:.200}", error.to_string()))?;
            if !added.name.is_ascii() {
                return Err(format!(
                    "the name of the added type {:.128} must be ASCII",
                    added.name
                ));
            }
            let pending = self.pending.extract_if(.., |one| one.of == added.name).collect();
            self.added.push(Interface { shared: shared.clone(), pending, ..added });
        }
        self.pending.retain(|one| one.of.is_empty());
        Ok(())
    }

    /// The main type, and then the added ones.
    pub fn types(&self) -> impl Iterator<Item = &Interface> {
        iter::once(self).chain(&self.added)
    }

    /// The types besides the main one, in the author's order.
    pub fn added_types(&self) -> &[Interface] {
        &self.added
    }

    /// This type's name, unless it is the main type, whose name is in no call and no row.
    pub fn added_name(&self) -> Option<&str> {
        self.shared.is_some().then_some(&self.name)
    }

    /// The methods and workflows of all types. Those of an added type are `Type.name`.
    pub fn call_names(&self) -> impl Iterator<Item = String> {
        self.types().flat_map(|one| {
            let prefix = one.added_name().map(|name| format!("{name}.")).unwrap_or_default();
            let methods = one.methods.iter().map(|method| &method.name);
            let workflows = one.workflows().iter().map(|workflow| &workflow.name);
            methods.chain(workflows).map(move |name| format!("{prefix}{name}"))
        })
    }

    /// The type with this [`added_name`](Self::added_name).
    pub fn stored_as(&self, added_name: Option<&str>) -> Option<&Interface> {
        self.types().find(|one| one.added_name() == added_name)
    }

    /// The main or added type of this name.
    ///
    /// # Errors
    /// A message that names the known types.
    pub fn object_type(&self, name: &str) -> Result<&Interface, String> {
        self.types().find(|one| one.name == name).ok_or_else(|| {
            let known = Vec::from_iter(self.types().map(|one| &*one.name)).join(", ");
            format!("the plugin has no type {:?}: its types are {known}", format!("{name:.128}"))
        })
    }

    /// A method's name as a module takes it: without the name of the main type.
    pub fn sent_name<'a>(&self, method: &'a str) -> &'a str {
        match method.split_once('.') {
            Some((owner, bare)) if owner == self.name && !bare.contains('.') => bare,
            _ => method,
        }
    }

    /// The name by which clients call a method of this type.
    pub(crate) fn qualified(&self, method: &str) -> String {
        self.added_name().map_or_else(|| method.to_owned(), |name| format!("{name}.{method}"))
    }

    /// The beginning of a report's lines about this type.
    pub fn label(&self) -> String {
        self.added_name().map(|name| format!("{name}: ")).unwrap_or_default()
    }

    /// Why `next` would give one type the objects of another, if it would.
    pub fn type_moved_in(&self, next: &Interface) -> Option<String> {
        let (old, new) = (&self.name, &next.name);
        let change = match (next.stored_as(Some(old)), self.stored_as(Some(new))) {
            (Some(_), _) => format!("the main type {old} becomes an added type"),
            (_, Some(_)) => format!("the added type {new} becomes the main type"),
            _ => return None,
        };
        Some(format!("{change}, so {new} would get the objects of {old}"))
    }

    pub(crate) fn definition(&self, name: &str) -> Option<&Value> {
        self.shared.as_ref().map_or(&self.definitions, |shared| &shared.definitions).get(name)
    }

    /// The steps of all types, sorted.
    pub(crate) fn all_steps(&self) -> &[Step] {
        self.shared.as_ref().map_or(&self.steps, |shared| &shared.steps)
    }
}
