//! Compiles the protocol definitions without needing `protoc`, and writes `operation_calls!`.

use std::{env, error::Error, fmt::Write, fs, path::PathBuf};

use prost::Message;
use protox::prost_reflect::{
    DescriptorPool, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, MethodDescriptor,
};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Calls with a `request_id` that get no row: an upload carries a module, switches of plugins and a
/// new keyspace have builders in the client library, and a leader transfer or a dry run begins no operation.
const IRREGULAR_CALLS: [&str; 7] = [
    "UploadPlugin",
    "ActivatePlugin",
    "CreateKeyspace",
    "TransferLeader",
    "TryRollBackPlugin",
    "PreviewActivation",
    "PreviewRollback",
];
/// Fields that say how a call is made, not what its operation does.
const CALL_FIELDS: [&str; 4] = ["timeout_ms", "request_id", "dry_run", "replicas"];
/// Messages that have to keep `Eq` and `Hash`, which prost derives for none that contains a list of messages.
const HASHED: [&str; 2] = ["GrantsResponse", "Confirmation"];
/// Messages that the feature `serde` makes serializable.
const VIEWS: &[&str] = &[
    "ActiveShard",
    "ClockStatus",
    "ClusterFault",
    "FailedReplica",
    "FailedRuns",
    "KeyspaceBacklog",
    "LevelStatus",
    "NodeInfo",
    "PluginInfo",
    "PluginManifest",
    "PluginView",
    "RemovalPreview",
    "RowSample",
    "ShardReplica",
    "ShardStatus",
    "ShardTrial",
    "SlotLock",
    "SlotRange",
    "StatusResponse",
];
/// Their fields that need a `serde` attribute to appear as they do over HTTP.
const VIEW_FIELDS: &[(&str, &str)] = &[
    ("ActiveShard.shard", r#"rename = "shard_id""#),
    ("ClusterFault.entry", UNLESS_EMPTY),
    ("ClusterFault.nodes", r#"skip_serializing_if = "Vec::is_empty""#),
    ("PluginView.refusals", r#"skip_serializing_if = "std::collections::HashMap::is_empty""#),
    ("PluginView.source_hash", UNLESS_EMPTY),
    ("RowSample.shard", "skip"),
    ("ShardReplica.reason", UNLESS_EMPTY),
    ("ShardStatus.reason", UNLESS_EMPTY),
    ("ShardTrial.refusal", UNLESS_EMPTY),
    ("ShardTrial.shard", r#"rename = "shard_id""#),
];
const UNLESS_EMPTY: &str = r#"skip_serializing_if = "String::is_empty""#;

fn main() -> Result<()> {
    let files = [
        "kv",
        "state_machine",
        "objects",
        "timers",
        "outbox",
        "admin",
        "call_log",
        "cuts",
        "history",
        "live",
        "locks",
        "recorded_calls",
        "workflows",
        "transactions",
        "users",
        "raft_service",
    ]
    .map(|name| format!("raftkv/v1/{name}.proto"));
    println!("cargo:rerun-if-changed=proto/raftkv");

    // The files for nodes belong to another crate, whose folder a packaged crate cannot reach.
    let out = PathBuf::from(env::var("OUT_DIR")?);
    fs::create_dir_all(out.join("raftkv/v1"))?;
    fs::write(out.join("raftkv/peer.proto"), raft_kv_formats::PEER_PROTO)?;
    fs::write(out.join("raftkv/v1/raft_service.proto"), raft_kv_formats::RAFT_SERVICE_PROTO)?;

    let descriptors = protox::compile(&files, [&PathBuf::from("proto"), &out])?;
    fs::write(out.join("raftkv_descriptor.bin"), descriptors.encode_to_vec())?;
    let pool = DescriptorPool::from_file_descriptor_set(descriptors.clone())?;
    fs::write(out.join("operation_calls.rs"), operation_calls(&pool)?)?;
    let mut builder = tonic_prost_build::configure().message_attribute(".", "#[non_exhaustive]");
    for message in HASHED {
        builder = builder.message_attribute(format!(".raftkv.v1.{message}"), "#[derive(Eq, Hash)]");
    }
    if cfg!(feature = "serde") {
        let path = |name| format!(".raftkv.v1.{name}");
        for view in VIEWS {
            builder = builder.message_attribute(path(view), "#[derive(serde::Serialize)]");
        }
        for (field, attribute) in VIEW_FIELDS {
            builder = builder.field_attribute(path(field), format!("#[serde({attribute})]"));
        }
    }
    builder
        .bytes(".")
        .codec_path("crate::codec::BoundedCodec")
        .extern_path(".raftkv.peer", "::raft_kv_formats::peer")
        .compile_fds(descriptors)?;
    let generated = out.join("raftkv.v1.rs");
    fs::write(
        &generated,
        with_default_bodies(&fs::read_to_string(&generated)?) + &field_counts(&pool),
    )?;
    Ok(())
}

/// Lets the methods of the servers' traits answer `UNIMPLEMENTED` by default, so that a new one
/// breaks no implementation. A method that returns the implementation's stream type stays required.
///
/// tonic's `generate_default_stubs` would remove those associated types, which programs name.
fn with_default_bodies(source: &str) -> String {
    const BODY: &str = r#"{ Err(tonic::Status::unimplemented("this server lacks the method")) }"#;
    let complete = |statement: &str| {
        // The clients' methods begin with `pub`.
        let is_declaration =
            statement.lines().any(|line| line.trim_start().starts_with("async fn "));
        match statement.strip_suffix(";\n") {
            Some(head) if is_declaration && !head.contains("Self::") => format!("{head} {BODY}\n"),
            _ => statement.to_owned(),
        }
    };
    source.split_inclusive(";\n").map(complete).collect()
}

/// Gives each message its number of fields. With that, the node checks that a view fills them all.
fn field_counts(pool: &DescriptorPool) -> String {
    let is_own = |message: &MessageDescriptor| {
        message.package_name() == "raftkv.v1" && message.parent_message().is_none()
    };
    let count = |message: MessageDescriptor| {
        let (name, fields) = (message.name(), message.fields().len());
        format!("impl {name} {{ #[doc(hidden)] pub const FIELDS: usize = {fields}; }}\n")
    };
    pool.all_messages().filter(is_own).map(count).collect()
}

/// The source of `operation_calls!`; the crate's documentation describes its rows.
fn operation_calls(pool: &DescriptorPool) -> Result<String> {
    let admin = pool.get_service_by_name("raftkv.v1.Admin").ok_or("there is no service Admin")?;
    let begins_operation = |call: &MethodDescriptor| {
        call.input().get_field_by_name("request_id").is_some()
            && !IRREGULAR_CALLS.contains(&call.name())
    };
    let calls = admin.methods().filter(begins_operation);
    let rows = calls.map(|call| row(&call)).collect::<Result<String>>()?;
    Ok(format!(
        "/// Passes [the table of operations](crate#the-table-of-operations) to a macro.\n\
         #[macro_export]\n\
         macro_rules! operation_calls {{ ($reader:ident) => {{ $reader! {{\n{rows}}} }} }}\n"
    ))
}

fn row(call: &MethodDescriptor) -> Result<String> {
    let (name, request, response) = (call.name(), call.input(), call.output());
    let mut row = doc(&call.parent_file(), call.path(), call.full_name())?;
    let method = snake_case(name);
    writeln!(row, "{name} = {method}({}) -> {} {{", request.name(), response.name())?;
    for field in request.fields().filter(|field| !CALL_FIELDS.contains(&field.name())) {
        row += &doc(&field.parent_file(), field.path(), field.full_name())?;
        let name = field.name();
        writeln!(row, "{} = {name}: {},", name.trim_end_matches("_id"), rust_type(&field)?)?;
    }
    Ok(row + "}\n")
}

/// The comment above a call or field, as an attribute. It is required: it is the command line's help.
fn doc(file: &FileDescriptor, path: &[i32], name: &str) -> Result<String> {
    let source = file.file_descriptor_proto().source_code_info.as_ref();
    let place = source.and_then(|source| source.location.iter().find(|place| place.path == path));
    let comment = place.and_then(|place| place.leading_comments.as_deref());
    let comment = comment.ok_or_else(|| format!("{name} requires a comment above it"))?;
    Ok(format!("#[doc = {:?}]\n", comment.trim_end()))
}

fn rust_type(field: &FieldDescriptor) -> Result<&'static str> {
    match (field.kind(), field.is_list()) {
        (Kind::String, false) => Ok("String"),
        (Kind::String, true) => Ok("Vec<String>"),
        (Kind::Bool, false) => Ok("bool"),
        (Kind::Uint64, false) => Ok("u64"),
        _ => {
            let name = field.full_name();
            Err(format!("{name} must be a string, a repeated string, a bool or a uint64").into())
        }
    }
}

fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
    }
    snake
}
