//! The author's classes as objects of the SDK.

use std::borrow::Cow;
use std::cell::Cell;

use raft_kv_sdk::object::__private::schemars::{JsonSchema, Schema, SchemaGenerator};
use raft_kv_sdk::object::__private::{
    self as sdk, AddedType, Description, Dynamic, Field, Inspection, Members, Method, Writer,
};
use raft_kv_sdk::object::{Cx, Methods, Object, ObjectEvent, Table};
use raft_kv_sdk::storage::{Key, KeyBytes};
use raft_kv_sdk::{Failure, Layout, Response};
use serde::{Deserialize, Deserializer, Serialize, de::Error};
use serde_json::{Value, value::RawValue};

use crate::class::Class;
use crate::program::{self, ObjectType};
use crate::{key, script};

thread_local! {
    /// The table whose keys and rows are being read. The SDK reads them by their types alone.
    static TABLE: Cell<usize> = const { Cell::new(0) };
}

/// A value of any type.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
pub struct Json(pub Box<RawValue>);

impl Json {
    pub fn new(text: String) -> Self {
        Self(RawValue::from_string(text).expect("the library writes JSON"))
    }
}

impl ObjectEvent for Json {}

/// A key of the table that is being read.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
pub struct TableKey(Value, #[serde(skip)] Vec<u8>);

impl TableKey {
    /// `None` if the JSON is no such key, nor the beginning of one.
    pub fn new(table: usize, json: &str) -> Option<Self> {
        Some(Self(Value::Null, key::encode(&program::get().tables[table].key, json)?))
    }

    pub fn stored(bytes: &[u8]) -> Self {
        Self(Value::Null, bytes.to_vec())
    }

    pub fn bytes(&self) -> &[u8] {
        &self.1
    }
}

impl KeyBytes for TableKey {
    fn encode_key(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&self.1);
    }
}

impl Key for TableKey {
    type First = Self;

    fn decode_key(bytes: &mut &[u8]) -> Option<Self> {
        let all = *bytes;
        let key = key::decode(&program::get().tables[TABLE.get()].key, bytes)?;
        Some(Self(key, all[..all.len() - bytes.len()].to_vec()))
    }
}

/// A row that has the type of the table that is being read.
#[derive(Serialize)]
struct Checked;

impl<'de> Deserialize<'de> for Checked {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Json(row) = Json::deserialize(deserializer)?;
        let problem: Option<String> = script::hook("checkRow", (TABLE.get(), row.get()));
        problem.map_or(Ok(Self), |problem| Err(D::Error::custom(problem)))
    }
}

/// The SDK requires schemas, but the interface comes from the TypeScript types.
macro_rules! without_schema {
    ($($name:ident),*) => {$(
        impl JsonSchema for $name {
            fn schema_name() -> Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                true.into()
            }
        }
    )*};
}

without_schema!(Json, TableKey, Checked);

/// The running call's table at this place of the declaration.
pub fn table(place: usize) -> Table<TableKey, Json> {
    TABLE.set(place);
    sdk::table(&program::get().tables[place].name)
}

/// The JSON of the plain fields, in the order of the declaration. One that is not stored is `None`.
pub struct Scripted(Vec<Option<String>>);

/// The code of every method.
pub fn call(object: &mut Scripted, _: &Cx, given: &mut Members<'_>) -> Result<Response, Failure> {
    let ObjectType { place: of, methods, .. } = program::running();
    let place = sdk::method(|name| methods.iter().position(|method| method.name == name));
    let place = place.expect("the SDK calls a declared method");
    let arguments = methods[place].arguments.iter().map(|name| sdk::take_member(given, name));
    let (result, values) = Class::at(*of).call(place, &object.0, arguments)?;
    for (field, new) in object.0.iter_mut().zip(values) {
        *field = (!new.is_empty()).then_some(new);
    }
    Ok(result.into())
}

impl Object for Scripted {
    const PLUGIN: &str = "typescript";
    const LAYOUT: Layout = Layout::new(1, &[]);

    fn load(stored: &mut Members<'_>) -> Result<Self, Failure> {
        let of = program::running();
        let fields = of.fields.iter().map(|name| sdk::take_member(stored, name).map(str::to_owned));
        let object = Self(fields.collect());
        if sdk::method(|name| name == "$check") {
            Class::at(of.place).check_fields(&object.0)?;
        }
        Ok(object)
    }

    fn save(&self, stored: &mut Writer) -> Result<(), Failure> {
        let fields = program::running().fields.iter().zip(&self.0);
        let mut fields = fields.filter_map(|(name, value)| Some((name, value.as_ref()?)));
        fields.try_for_each(|(name, value)| sdk::write_member(stored, name, value))
    }

    fn inspect(inspection: &mut Inspection<'_, '_>) -> Result<(), Failure> {
        let (of, tables) = (inspection.object_type(), program::get().tables.iter().enumerate());
        tables.filter(|(_, table)| table.of == of).try_for_each(|(place, table)| {
            TABLE.set(place);
            Table::<TableKey, Checked>::inspect(&table.name, inspection)
        })
    }

    fn describe(_: &mut Description) {}

    fn __indexes(of: &str) -> &'static [sdk::IndexDefinition] {
        &program::object_type(of).indexes
    }

    fn __layout() -> u32 {
        program::get().layout.__number()
    }

    fn __pending() -> Option<sdk::Declare> {
        crate::steps::pending()
    }

    fn __has_indexes() -> bool {
        program::get().types.iter().any(|one| !one.indexes.is_empty())
    }
}

impl Methods for Scripted {
    const METHODS: &[Method<Self>] = &[];
    const TAKES_MAIL: bool = true;
    const HAS_WORKFLOWS: bool = true;
    const HAS_WEB: bool = true;
    #[cfg(not(target_arch = "wasm32"))]
    type Handle<'a> = raft_kv_sdk::testing::TestObject<'a, Self>;

    fn added() -> &'static [AddedType] {
        &program::get().added
    }

    fn methods(of: &str) -> &'static [Method<Self>] {
        &program::object_type(of).methods
    }

    fn __source() -> sdk::workflow::SourceHash {
        program::get().source
    }

    fn __replay(workflow: &str, arguments: &str) -> Result<Option<sdk::workflow::End>, Failure> {
        crate::workflows::replay(workflow, arguments)
    }

    fn describe_methods(_: &mut Description) {}
}

impl Dynamic for Scripted {
    fn layout() -> Layout {
        program::get().layout
    }

    fn interface() -> &'static str {
        &program::get().interface
    }
}
