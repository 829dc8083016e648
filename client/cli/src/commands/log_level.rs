//! `log-level`: levels belong to a node, so each endpoint is asked by itself.

use std::time::Duration;

use raft_kv_client::{ClientBuilder, Error, LogLevelResponse, duration};
use serde_json::{Value, json};

use crate::{
    Printer, Remote, Result,
    args::{LogLevel, Output},
};

/// A node that fails does not keep the others from being asked; the first failure is the command's.
pub async fn log_level(remote: &Remote, printer: &mut Printer, command: LogLevel) -> Result {
    let mut failure = None;
    for endpoint in remote.endpoints.trim_end_matches(',').split(',') {
        match (ask(remote.options.clone().endpoints(endpoint), &command).await, printer.output) {
            (Ok(levels), Output::Text) => writeln!(printer.out, "{}", as_text(&levels))?,
            (Ok(levels), Output::Json) => printer.json(&as_json(&levels))?,
            (Err(error), _) => failure = failure.or(Some(error)),
        }
    }
    failure.map_or(Ok(()), |error| Err(error.into()))
}

async fn ask(node: ClientBuilder, command: &LogLevel) -> Result<LogLevelResponse, Error> {
    let admin = node.direct(false).connect().await?.admin();
    match command.filter.as_deref().or(command.reset.then_some("")) {
        Some(filter) => admin.set_log_level(filter, command.duration).await,
        None => admin.log_level().await,
    }
}

fn as_text(levels: &LogLevelResponse) -> String {
    let LogLevelResponse { node_id, configured, filter, expires_in_ms, .. } = levels;
    if filter.is_empty() {
        return format!("{node_id}: {configured}");
    }
    let end = match expires_in_ms.div_ceil(1000) {
        0 => "until the node stops".to_owned(),
        seconds => format!("for {}", duration::format(Duration::from_secs(seconds))),
    };
    format!("{node_id}: {configured}, overridden by {filter} {end}")
}

/// The same object as over HTTP.
fn as_json(levels: &LogLevelResponse) -> Value {
    let LogLevelResponse { node_id, configured, filter, expires_in_ms, .. } = levels;
    let mut object = json!({ "node_id": node_id, "configured": configured, "filter": filter });
    if *expires_in_ms > 0 {
        object["expires_in_ms"] = json!(expires_in_ms);
    }
    object
}
