//! An interface as gRPC services: their `.proto` file, and their messages translated to and from JSON.
//!
//! Invariants:
//! - a number is a hash of a member's name and wire form, so all nodes, versions and tools agree on it
//!   without any stored state. Generated stubs depend on these numbers: neither the hash nor the choice
//!   of a form may change;
//! - a request's unknown field is refused, and a field that is not set is not made up.

mod forms;
mod labels;
mod print;
mod request;
mod response;
mod unions;
mod versions;

use std::{collections::BTreeMap, sync::Arc};

use prost::encoding::WireType;

pub use labels::{PACKAGE_PREFIX, keyspace_of, service_names};
pub use print::file;
pub use request::BadRequest;
pub use versions::changes;

use crate::Interface;

/// The deepest nesting of messages, as in protobuf's own libraries.
const MAX_DEPTH: usize = 100;
/// The fields and enum values of a schema. Beyond them, types travel as JSON and no version is added.
const MAX_SIZE: usize = 20_000;
/// A field that no stub knows. It lists the fields of a result that hold one value in several forms. A stub that
/// sends the result back keeps the forms that it does not know, which must not stand in for one that it has cleared.
const COPIES: u32 = 2;

/// The messages and services of a plugin.
#[derive(Default)]
pub struct Schema {
    services: Vec<Service>,
    messages: Vec<Message>,
    enums: Vec<Enum>,
    size: usize,
}

struct Service {
    name: String,
    docs: String,
    rpcs: Vec<Arc<Rpc>>,
}

/// A method of a service.
pub struct Rpc {
    name: String,
    docs: String,
    method: String,
    is_query: bool,
    request: usize,
    response: usize,
}

struct Message {
    name: String,
    docs: String,
    shape: Shape,
    /// In the file's order. Those of other versions follow.
    fields: Vec<Field>,
    by_number: BTreeMap<u32, usize>,
    /// A member has one field for each form that it has in some version.
    by_member: BTreeMap<String, Vec<usize>>,
}

/// The JSON that a message stands for.
#[derive(Clone, PartialEq)]
enum Shape {
    /// A record with the object's key and the call's options beside it.
    Request,
    /// In a tagged union, it has the tag's name and value too.
    Record(Option<(String, String)>),
    Tuple(usize),
    /// The value of its only member, for the places where protobuf allows no list, map or null. With
    /// the JSON of an empty one.
    Wrapper(&'static str),
    /// With the name of its tag, or else as `"Variant"` and `{"Variant": …}`.
    OneOf(Option<String>),
}

#[derive(Clone)]
struct Field {
    /// Its name in JSON.
    member: String,
    name: String,
    docs: String,
    number: u32,
    count: Count,
    kind: Kind,
    /// The JSON of a field that is not set; none to leave its member out.
    unset: Option<&'static str>,
    /// Whether it is an integer that another version gives a sign.
    may_have_sign: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Count {
    One,
    List,
    Map,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Bool,
    Integer {
        is_signed: bool,
        is_wide: bool,
    },
    Double,
    Text,
    Bytes,
    Json,
    /// A variant without data.
    Unit,
    Enum(usize),
    Message(usize),
}

struct Enum {
    name: String,
    docs: String,
    /// The name of the value 0, which stands for no variant.
    zero: String,
    values: Vec<Field>,
}

impl Schema {
    /// The schema of one version.
    pub fn new(interface: &Interface) -> Self {
        let mut schema = Self::default();
        schema.services = forms::add(&mut schema, interface);
        schema
    }

    /// The number of its fields and enum values.
    pub fn size(&self) -> usize {
        self.size
    }

    /// A method, by the names of its service and itself, without the package.
    pub fn rpc(&self, service: &str, name: &str) -> Option<&Arc<Rpc>> {
        let service = self.services.iter().find(|one| one.name == service)?;
        service.rpcs.iter().find(|rpc| rpc.name == name)
    }

    /// The wire form that a field's number stands for. All integers have one, so they can be widened.
    fn form(&self, field: &Field) -> String {
        let count = match field.count {
            Count::One => "one",
            Count::List => "list",
            Count::Map => "map",
        };
        let kind = match field.kind {
            Kind::Bool => "bool",
            Kind::Integer { .. } => "integer",
            Kind::Double => "double",
            Kind::Text => "string",
            Kind::Bytes => "bytes",
            Kind::Json => "json",
            Kind::Unit => "unit",
            Kind::Enum(_) => "enum",
            Kind::Message(index) => match &self.messages[index].shape {
                Shape::Request | Shape::Record(_) => "record",
                Shape::Tuple(length) => &format!("tuple {length}"),
                Shape::Wrapper(empty) => &format!("wrapper {empty}"),
                Shape::OneOf(None) => "oneof",
                Shape::OneOf(Some(tag)) => &format!("oneof {tag}"),
            },
        };
        format!("{count} {kind}")
    }
}

impl Rpc {
    /// The object's method, which may begin with a type: `Stock.reserve`.
    pub fn method(&self) -> &str {
        &self.method
    }

    /// Whether it only reads.
    pub fn is_query(&self) -> bool {
        self.is_query
    }
}

impl Message {
    fn push(&mut self, field: Field) {
        self.by_number.insert(field.number, self.fields.len());
        self.by_member.entry(field.member.clone()).or_default().push(self.fields.len());
        self.fields.push(field);
    }
}

impl Kind {
    fn wire_type(self) -> WireType {
        match self {
            Self::Bool | Self::Integer { .. } | Self::Enum(_) => WireType::Varint,
            Self::Double => WireType::SixtyFourBit,
            _ => WireType::LengthDelimited,
        }
    }
}
