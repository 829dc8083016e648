//! The text of a `.proto` file. It imports nothing, so that generators need no include path.

use std::collections::BTreeSet;

use super::{
    Count, Field, Kind, Message, Schema, Shape,
    labels::{package_of, pascal, snake},
};
use crate::{
    Interface,
    generate::{NOTICE, joined, prefixed, quoted, types::docs},
};

/// These fields have the numbers and wire forms of `raftkv.v1.CallObjectRequest`.
const KEY: &str = "// The object's key.\nstring key = 1;\n";
const ONCE: &str = "CallOnce once = 4;\n";
const STALE: &str = "// Lets any replica answer, from a state that may be old.\nbool stale = 5;\n";

const CALL_ONCE: &str = "
// Makes a command take effect once, as `raftkv.v1.Once` does. The metadata `idempotency-key` is simpler.
message CallOnce {
  uint64 session = 1;
  uint64 sequence = 2;
  uint64 not_after_ms = 3;
  uint64 acked_below = 4;
}
";

/// The services of a plugin that runs in `keyspace`, which has to be a valid name.
pub fn file(interface: &Interface, keyspace: &str) -> String {
    let (schema, package) = (Schema::new(interface), package_of(keyspace));
    let rpcs = || schema.services.iter().flat_map(|service| &service.rpcs);
    let printer =
        Printer { schema: &schema, package: &package, rpcs: rpcs().map(|it| &*it.name).collect() };
    let mut text = format!(
        "// {NOTICE}
// A field's number is a hash of its name and type, and is the same in every version.
syntax = \"proto3\";

package {package};

option go_package = \"raftkv/ks/{short}pb\";
option java_multiple_files = true;
option java_outer_classname = \"{}_Proto\";
option java_package = \"io.raftkv.ks.{short}pb\";
",
        pascal(keyspace),
        short = snake(keyspace),
    );
    for service in &schema.services {
        let rpcs = service.rpcs.iter().map(|rpc| {
            let [request, response] =
                [rpc.request, rpc.response].map(|index| printer.kind(Kind::Message(index)));
            format!("{}rpc {}({request}) returns ({response});\n", comment(&rpc.docs), rpc.name)
        });
        text += &definition(&service.docs, "service", &service.name, &joined(rpcs, ""));
    }
    let queries = BTreeSet::from_iter(rpcs().filter(|rpc| rpc.is_query).map(|rpc| rpc.request));
    for (index, message) in schema.messages.iter().enumerate() {
        let fields = joined(message.fields.iter().map(|field| printer.field(message, field)), "");
        let body = match message.shape {
            Shape::Request if queries.contains(&index) => format!("{KEY}{fields}{STALE}"),
            Shape::Request => format!("{KEY}{fields}{ONCE}"),
            Shape::OneOf(_) => format!("oneof variant {{\n{}}}", prefixed("  ", &fields)),
            _ => fields,
        };
        text += &definition(&message.docs, "message", &message.name, &body);
    }
    for one in &schema.enums {
        let values = one.values.iter();
        let values =
            values.map(|it| format!("{}{} = {};\n", comment(&it.docs), it.name, it.number));
        let body = format!("{} = 0;\n{}", one.zero, joined(values, ""));
        text += &definition(&one.docs, "enum", &one.name, &body);
    }
    if schema.messages.iter().flat_map(|one| &one.fields).any(|field| field.kind == Kind::Unit) {
        text += "\nmessage NoData {}\n";
    }
    text + CALL_ONCE
}

fn definition(about: &str, keyword: &str, name: &str, body: &str) -> String {
    let body = if body.is_empty() { String::new() } else { format!("\n{}", prefixed("  ", body)) };
    format!("\n{}{keyword} {name} {{{body}}}\n", comment(about))
}

/// Generators copy comments into docstrings and block comments without escaping them.
fn comment(text: &str) -> String {
    let text = docs(text).replace('\\', "/").replace("\"\"", "''").replace("*/", "* /");
    prefixed("// ", &text.replace('\u{feff}', ""))
}

struct Printer<'a> {
    schema: &'a Schema,
    package: &'a str,
    rpcs: BTreeSet<&'a str>,
}

impl Printer<'_> {
    fn field(&self, owner: &Message, field: &Field) -> String {
        let (kind, mut about) = (self.kind(field.kind), field.docs.clone());
        let ty = match (field.count, field.kind, &owner.shape) {
            (Count::List, ..) => format!("repeated {kind}"),
            (Count::Map, ..) => format!("map<string, {kind}>"),
            (_, Kind::Message(_), _) | (.., Shape::OneOf(_)) => kind,
            _ => format!("optional {kind}"),
        };
        let mut usual = snake(&field.member);
        if field.kind == Kind::Json {
            about += "\nJSON text: this type has no protobuf form.";
            usual += "_json";
        }
        if field.name != usual {
            about += &format!("\nThe plugin calls it {}.", quoted(&field.member));
        }
        format!("{}{ty} {} = {};\n", comment(&about), field.name, field.number)
    }

    fn kind(&self, kind: Kind) -> String {
        let name = match kind {
            Kind::Bool => "bool",
            Kind::Integer { is_signed: true, is_wide: true } => "int64",
            Kind::Integer { is_signed: true, .. } => "int32",
            Kind::Integer { is_wide: true, .. } => "uint64",
            Kind::Integer { .. } => "uint32",
            Kind::Double => "double",
            Kind::Text | Kind::Json => "string",
            Kind::Bytes => "bytes",
            Kind::Unit => "NoData",
            Kind::Enum(index) => &self.schema.enums[index].name,
            Kind::Message(index) => &self.schema.messages[index].name,
        };
        // A map `log` declares a nested `LogEntry`, and a method hides a message of its name.
        match name.ends_with("Entry") || self.rpcs.contains(name) {
            true => format!(".{}.{name}", self.package),
            false => name.to_owned(),
        }
    }
}
