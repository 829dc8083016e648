//! `/admin/plugin`: upload, activation and rollback of plugins.

use axum::{Json, body::Body, extract::State, response::IntoResponse};
use http::Uri;
use raft_kv_client::duration;
use raft_kv_common::bounds::Bound;
use raft_kv_service::{
    Activation, AdminFront, MAX_LOG_LINES, MAX_MODULE_BYTES, OperationRequest, OperationView,
    PluginLog, ServiceError, SwitchOptions, canary_of, current_keyspace,
};
use raft_kv_topology::meta::RollBackRequest;
use serde::Deserialize;
use serde_json::Value;
use utoipa::openapi::path::HttpMethod::{Delete, Get, Post};

use super::{
    answer::{ActivateAnswer, PluginDeleted, PluginList, PluginVersions, Uploaded},
    request::{InPath, Sent, Terms, Wait},
    standing,
};
use crate::api::{
    http::{
        Answer, AtAdmin,
        body::{self, RawBytes},
        error::ApiError,
        extract::{parameters, query_bytes},
        json,
        routes::Routes,
    },
    operation,
};

#[derive(utoipa::OpenApi)]
#[openapi(paths(plugins, plugin_log, upload, plugin, activate, roll_back, delete_plugin))]
struct Description;

pub(super) fn add_to(routes: Routes) -> Routes {
    routes
        .describe::<Description>()
        .serve(Get, "/admin/plugin", plugins)
        .serve(Get, "/admin/plugin-log", plugin_log)
        .serve(Post, "/admin/plugin", upload)
        .serve(Get, "/admin/plugin/{name}", plugin)
        .serve(Post, "/admin/plugin/{name}/activate", activate)
        .serve(Post, "/admin/plugin/{name}/rollback", roll_back)
        .serve(Delete, "/admin/plugin/{name}/{version}", delete_plugin)
}

/// Which shards: `"all"`, or a list of names.
#[derive(Debug, Default, Deserialize)]
#[serde(try_from = "Value")]
struct Shards(Vec<String>);

impl TryFrom<Value> for Shards {
    type Error = String;

    fn try_from(value: Value) -> Result<Self, String> {
        let wrong = || "shards has to be \"all\" or a list of names".to_owned();
        match value {
            Value::String(all) if all == "all" => Ok(Shards(Vec::new())),
            Value::Array(names) if !names.is_empty() => {
                let name = |name: Value| name.as_str().map(str::to_owned).ok_or_else(wrong);
                names.into_iter().map(name).collect::<Result<_, _>>().map(Shards)
            }
            _ => Err(wrong()),
        }
    }
}

fn shards_schema() -> utoipa::openapi::schema::OneOfBuilder {
    use utoipa::openapi::schema::{ArrayBuilder, ObjectBuilder, OneOfBuilder, Type};

    let text = || ObjectBuilder::new().schema_type(Type::String);
    OneOfBuilder::new()
        .item(text().enum_values(Some(["all"])))
        .item(ArrayBuilder::new().items(text()).min_items(Some(1)))
        .description(Some("The shards; by default all of the request's keyspace."))
}

/// A number of seconds, or a duration such as `90s` or `5m`.
#[derive(Debug, Deserialize, utoipa::ToSchema)]
#[serde(untagged, expecting = "a number of seconds, or a duration such as \"5m\", is expected")]
enum Period {
    Seconds(u64),
    Text(String),
}

impl Period {
    fn milliseconds(self) -> Result<u64, ApiError> {
        match self {
            Period::Seconds(seconds) => Ok(seconds.saturating_mul(1_000)),
            Period::Text(text) => match duration::parse_or_seconds(&text) {
                Ok(time) => Ok(u64::try_from(time.as_millis()).unwrap_or(u64::MAX)),
                Err(error) => Err(ApiError::bad_request(format!("canary_time: {error}"))),
            },
        }
    }
}

#[derive(Debug, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
struct Activate {
    version: String,
    #[serde(default)]
    #[schema(schema_with = shards_schema)]
    shards: Shards,
    /// Only report what would happen on each shard.
    #[serde(default)]
    dry_run: bool,
    /// The shard that is to run it first.
    #[serde(default)]
    canary: String,
    /// How long the canary runs it alone. Also accepted as `canary_seconds`.
    #[serde(alias = "canary_seconds")]
    canary_time: Option<Period>,
    /// Fuel for each command; 0 for the default. If absent, the highest that the shards have.
    #[serde(default, deserialize_with = "json::whole")]
    fuel: Option<u64>,
    /// Memory of an instance; 0 for the default. If absent, the highest that the shards have.
    #[serde(default, deserialize_with = "json::whole")]
    memory_bytes: Option<u64>,
    /// The plugin's configuration, at most 4 KiB. If absent, each shard keeps its own.
    config: Option<String>,
    #[serde(default)]
    force: bool,
    /// Go on despite breaking changes. Otherwise one of them ends the activation before any shard switches.
    #[serde(default)]
    allow_breaking: bool,
}

#[derive(Debug, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
struct RollBack {
    #[serde(default)]
    #[schema(schema_with = shards_schema)]
    shards: Shards,
    #[serde(default)]
    force: bool,
    /// Only report what would happen on each shard.
    #[serde(default)]
    dry_run: bool,
}

/// Lists all versions of all plugins.
#[utoipa::path(
    get, path = "/admin/plugin", tag = "admin",
    responses((status = 200, body = PluginList))
)]
async fn plugins(State(admin): AtAdmin) -> Answer {
    Ok(Json(PluginList { plugins: admin.plugins.plugin_views() }).into_response())
}

/// Lists the versions of a plugin.
#[utoipa::path(
    get, path = "/admin/plugin/{name}", tag = "admin",
    params(("name" = String, Path)),
    responses((status = 200, body = PluginVersions))
)]
async fn plugin(State(admin): AtAdmin, InPath(name): InPath<String>) -> Answer {
    let views = admin.plugins.plugin_views().into_iter();
    let versions: Vec<_> = views.filter(|plugin| plugin.name == name).collect();
    match versions.is_empty() {
        true => Err(ServiceError::NotFound { what: "plugin".to_owned(), name }.into()),
        false => Ok(Json(PluginVersions { name, versions }).into_response()),
    }
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
struct Tail {
    /// Maximum number of lines; 100 by default, and capped at 1,000.
    limit: Option<u64>,
    /// Only the failures of calls.
    failures: Option<bool>,
}

/// The last log lines and faults of a keyspace's plugin, from all nodes.
#[utoipa::path(
    get, path = "/admin/plugin-log", tag = "admin",
    params(Tail, ("key" = Option<String>, Query, nullable = false, description = "Only the lines of this key and of the handlers of its messages; its first 256 bytes count.")),
    responses((status = 200, body = PluginLog))
)]
async fn plugin_log(State(admin): AtAdmin, uri: Uri) -> Answer {
    let Tail { limit, failures } = parameters(&uri)?;
    let lines = limit.unwrap_or(100).min(MAX_LOG_LINES.into()) as u32;
    let key = query_bytes(&uri, "key")?.unwrap_or_default();
    let log =
        admin.inspection.plugin_log(current_keyspace(), lines, key, failures.unwrap_or(false));
    Ok(Json(log.await).into_response())
}

/// Uploads a WebAssembly module to all nodes.
#[utoipa::path(
    post, path = "/admin/plugin", tag = "admin",
    params(Terms),
    request_body(content = RawBytes, content_type = "application/octet-stream"),
    responses((status = 200, body = Uploaded), (status = 202, body = Uploaded))
)]
async fn upload(State(admin): AtAdmin, terms: Terms, module: Body) -> Answer {
    let module = body::read(module, "module", MAX_MODULE_BYTES, Some(Bound::ModuleBytes)).await?;
    if module.is_empty() {
        return Err(ApiError::bad_request("the body is empty: send the module's bytes"));
    }
    let request_id = terms.token.request_id(&module);
    let (operation, plugin, breaks) =
        operation::upload(&admin, module, request_id, terms.within).await?;
    let (status, operation) = standing(operation)?;
    Ok((status, Json(Uploaded { plugin, operation, breaks })).into_response())
}

/// Switches shards to a version of a plugin.
#[utoipa::path(
    post, path = "/admin/plugin/{name}/activate", tag = "admin",
    params(("name" = String, Path), Terms),
    request_body = Activate,
    responses((status = 200, body = ActivateAnswer), (status = 202, body = OperationView))
)]
async fn activate(
    State(admin): AtAdmin,
    InPath(name): InPath<String>,
    terms: Terms,
    Sent(body): Sent<Activate>,
) -> Answer {
    let Shards(shards) = body.shards;
    let activation = Activation {
        plugin: name,
        version: body.version,
        shards,
        canary: canary_of(body.canary, body.canary_time.map_or(Ok(0), Period::milliseconds)?),
        fuel: body.fuel.unwrap_or(0),
        memory_bytes: body.memory_bytes.unwrap_or(0),
        force: body.force,
        keyspace: current_keyspace(),
        config: body.config.map(Into::into),
        ..Activation::default()
    };
    let mut options = SwitchOptions::new(terms.within);
    options.allow_breaking = body.allow_breaking;
    (options.keeps_fuel, options.keeps_memory) = (body.fuel.is_none(), body.memory_bytes.is_none());
    if body.dry_run {
        crate::api::audit::describe(&format!("dry run: {activation}"));
        let tried = admin.switches.preview_activation(activation, options).await?;
        return Ok(Json(ActivateAnswer::DryRun(tried)).into_response());
    }
    switch(&admin, OperationRequest::ActivatePlugin(activation), terms, options).await
}

/// Switches shards back to the plugin that they ran before.
#[utoipa::path(
    post, path = "/admin/plugin/{name}/rollback", tag = "admin",
    params(("name" = String, Path), Terms),
    request_body = RollBack,
    responses((status = 200, body = ActivateAnswer), (status = 202, body = OperationView))
)]
async fn roll_back(
    State(admin): AtAdmin,
    InPath(name): InPath<String>,
    terms: Terms,
    Sent(RollBack { shards: Shards(shards), force, dry_run }): Sent<RollBack>,
) -> Answer {
    let keyspace = current_keyspace();
    let request = RollBackRequest { keyspace, plugin: name, shards, force };
    if dry_run {
        crate::api::audit::describe(&format!("dry run: {request}"));
        let tried = admin.switches.preview_rollback(request, terms.within).await?;
        return Ok(Json(ActivateAnswer::DryRun(tried)).into_response());
    }
    let options = SwitchOptions::new(terms.within);
    switch(&admin, OperationRequest::RollBackPlugin(request), terms, options).await
}

async fn switch(
    admin: &AdminFront,
    request: OperationRequest,
    terms: Terms,
    options: SwitchOptions,
) -> Answer {
    let request_id = terms.token.request_id(&request.encode());
    let (status, operation) =
        standing(operation::carry_out_with(admin, request, request_id, options).await?)?;
    Ok((status, Json(ActivateAnswer::Operation(operation))).into_response())
}

/// Deletes a version that no shard needs. This is one step, which `timeout` does not limit.
#[utoipa::path(
    delete, path = "/admin/plugin/{name}/{version}", tag = "admin",
    params(("name" = String, Path), ("version" = String, Path), Wait),
    responses((status = 200, body = PluginDeleted))
)]
async fn delete_plugin(
    State(admin): AtAdmin,
    InPath((name, version)): InPath<(String, String)>,
    _: Wait,
) -> Answer {
    admin.switches.delete_plugin(&name, &version).await?;
    Ok(Json(PluginDeleted { name, version, deleted: true }).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_canary_period_is_seconds_or_a_duration() {
        let read = |text: &str| serde_json::from_str::<Period>(text).unwrap().milliseconds().ok();
        assert_eq!(read("30"), Some(30_000));
        assert_eq!(read("\"5m\""), Some(300_000));
        assert_eq!(read("\"soon\""), None);
    }

    #[test]
    fn the_canary_time_has_its_older_name_too() {
        for name in ["canary_time", "canary_seconds"] {
            let body = format!(r#"{{"version": "1.0.0", "{name}": "2m"}}"#);
            let period = serde_json::from_str::<Activate>(&body).unwrap().canary_time.unwrap();
            assert_eq!(period.milliseconds().unwrap(), 120_000);
        }
    }

    #[test]
    fn shards_are_all_or_named() {
        let read = |text: &str| serde_json::from_str::<Shards>(text).map(|Shards(names)| names);
        assert_eq!(read("\"all\"").unwrap(), Vec::<String>::new());
        assert_eq!(read(r#"["a", "b"]"#).unwrap(), ["a", "b"]);
        for wrong in ["\"some\"", "[]", "[1]", "null", "{}"] {
            let message = read(wrong).unwrap_err().to_string();
            assert!(message.contains("\"all\" or a list"), "{wrong}: {message}");
        }
    }
}
