//! The loaded program's declaration: `Declaration` in `../src/host.ts`.

use std::sync::OnceLock;

use raft_kv_sdk::Layout;
use raft_kv_sdk::object::__private::{Kind, Method};
use serde::Deserialize;

use crate::{key::Part, object, object::Scripted, steps};

static PROGRAM: OnceLock<Program> = OnceLock::new();

pub struct Program {
    pub methods: Vec<Method<Scripted>>,
    pub fields: Vec<String>,
    pub tables: Vec<Table>,
    pub layout: Layout,
    /// The layout of each step.
    pub steps: Vec<u32>,
    pub interface: String,
}

#[derive(Deserialize)]
pub struct Table {
    pub name: String,
    pub key: Vec<Part>,
}

#[derive(Deserialize)]
pub struct Step {
    pub layout: u32,
    pub gradual: bool,
}

#[derive(Deserialize)]
struct Declaration {
    methods: Vec<DeclaredMethod>,
    fields: Vec<String>,
    tables: Vec<Table>,
    layout: u32,
    steps: Vec<Step>,
    interface: String,
}

#[derive(Deserialize)]
struct DeclaredMethod {
    name: String,
    kind: String,
    arguments: Vec<String>,
}

pub fn declare(json: &str) {
    let Declaration { methods, fields, tables, layout, steps, interface } =
        serde_json::from_str(json).expect("the library writes a declaration");
    let method = |DeclaredMethod { name, kind, arguments }| Method {
        name: name.leak(),
        kind: match &*kind {
            "query" => Kind::Query,
            "command" => Kind::Command,
            _ => Kind::Timer,
        },
        arguments: Vec::from_iter(arguments.into_iter().map(|name| &*name.leak())).leak(),
        call: object::call,
    };
    PROGRAM.get_or_init(|| Program {
        methods: methods.into_iter().map(method).collect(),
        fields,
        tables,
        layout: steps::layout(layout, &steps),
        steps: steps.iter().map(|step| step.layout).collect(),
        interface,
    });
}

pub fn is_declared() -> bool {
    PROGRAM.get().is_some()
}

pub fn get() -> &'static Program {
    PROGRAM.get().expect("the plugin tool has loaded a program")
}
