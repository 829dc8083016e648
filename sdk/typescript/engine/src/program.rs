//! The loaded program's declaration: `Declaration` in `../src/host.ts`.

use std::sync::OnceLock;

use raft_kv_sdk::Layout;
use raft_kv_sdk::object::__private::{self as sdk, AddedType, Kind, Method, workflow::SourceHash};
use serde::Deserialize;

use crate::{key::Part, object, object::Scripted, steps};

static PROGRAM: OnceLock<Program> = OnceLock::new();

pub struct Program {
    /// The main type is the first.
    pub types: Vec<ObjectType>,
    pub added: Vec<AddedType>,
    /// Those of all types.
    pub tables: Vec<Table>,
    pub layout: Layout,
    pub steps: Vec<Step>,
    pub pending: Vec<Conversion>,
    pub interface: String,
    pub source: SourceHash,
}

pub struct ObjectType {
    pub place: usize,
    /// Empty for the main type.
    pub name: String,
    pub methods: Vec<Method<Scripted>>,
    pub fields: Vec<String>,
    pub indexes: Vec<sdk::IndexDefinition>,
    pub workflows: Vec<String>,
}

#[derive(Deserialize)]
pub struct Table {
    pub of: String,
    pub name: String,
    pub key: Vec<Part>,
    #[serde(default)]
    pub indexes: Vec<crate::indexes::Declared>,
}

#[derive(Deserialize)]
pub struct Step {
    pub layout: u32,
    pub of: String,
    pub gradual: bool,
}

#[derive(Deserialize)]
pub struct Conversion {
    pub layout: u32,
    pub of: String,
    pub part: sdk::Part,
    pub name: String,
    pub argument: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Declaration {
    #[serde(default)]
    code: u32,
    types: Vec<DeclaredType>,
    tables: Vec<Table>,
    layout: u32,
    steps: Vec<Step>,
    pending: Vec<Conversion>,
    interface: String,
}

#[derive(Deserialize)]
struct DeclaredType {
    name: String,
    methods: Vec<DeclaredMethod>,
    fields: Vec<String>,
    workflows: Vec<String>,
}

#[derive(Deserialize)]
struct DeclaredMethod {
    name: String,
    kind: String,
    web: bool,
    arguments: Vec<String>,
}

pub fn declare(json: &str) {
    let Declaration { types, tables, layout, steps, pending, interface, code } =
        serde_json::from_str(json).expect("the library writes a declaration");
    let method = |DeclaredMethod { name, kind, web, arguments }| Method {
        name: name.leak(),
        kind: match &*kind {
            "query" => Kind::Query,
            "command" => Kind::Command,
            "handler" => Kind::Handler,
            "callback" => Kind::Callback,
            "webhook" => Kind::Webhook,
            _ => Kind::Timer,
        },
        is_web: web,
        arguments: Vec::from_iter(arguments.into_iter().map(|name| &*name.leak())).leak(),
        call: object::call,
    };
    let object_type = |(place, DeclaredType { name, methods, fields, workflows })| ObjectType {
        place,
        indexes: crate::indexes::definitions(&tables, &name),
        name,
        methods: methods.into_iter().map(method).collect(),
        fields,
        workflows,
    };
    let types = Vec::from_iter(types.into_iter().enumerate().map(object_type));
    PROGRAM.get_or_init(|| Program {
        added: types[1..].iter().map(|one| AddedType::declared::<Scripted>(&one.name)).collect(),
        types,
        tables,
        layout: steps::layout(layout, &steps),
        steps,
        pending,
        interface,
        source: SourceHash::NONE.with(&code.to_le_bytes()),
    });
}

pub fn is_declared() -> bool {
    PROGRAM.get().is_some()
}

pub fn get() -> &'static Program {
    PROGRAM.get().expect("the plugin tool has loaded a program")
}

pub fn object_type(name: &str) -> &'static ObjectType {
    get().types.iter().find(|one| one.name == name).expect("the SDK names a declared type")
}

/// The type of the running call's object.
pub fn running() -> &'static ObjectType {
    object_type(sdk::object_type())
}
