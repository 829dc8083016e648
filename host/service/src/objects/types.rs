//! The object type that a request names.

use std::collections::BTreeMap;

use bytes::Bytes;
use raft_kv_interface::Interface;
use raft_kv_proto::object::method_call;
use serde_json::Value;

use super::ObjectFront;
use crate::{CallOptions, ServiceError};

impl ObjectFront {
    /// Gives the name back if it is that of an added type, and none for the main type. One shard with the
    /// type is enough, as during a canary.
    ///
    /// # Errors
    /// For an unknown type, one that names the known types.
    pub async fn added_type<'a>(
        &self,
        object_type: Option<&'a str>,
        options: CallOptions,
    ) -> Result<Option<&'a str>, ServiceError> {
        let Some(name) = object_type else { return Ok(None) };
        let (space, table) = (self.locate(None, options)?.0, self.router.routing.table());
        let mut modules = BTreeMap::new();
        for slot in space.keyspace.range().slots() {
            let route = table.owner(options.keyspace, slot)?;
            modules.insert(route.module, route);
        }
        let mut fullest = String::new();
        for route in modules.values() {
            match self.interfaces.of(route).await?.interface.object_type(name) {
                Ok(found) => return Ok(found.added_name().map(|_| name)),
                Err(message) if message.len() > fullest.len() => fullest = message,
                Err(_) => {}
            }
        }
        Err(unknown(&fullest))
    }
}

/// The name of a type if it is an added one.
pub(super) fn added_name<'a>(
    interface: &'a Interface,
    object_type: Option<&str>,
) -> Result<Option<&'a str>, ServiceError> {
    let found = object_type.map(|name| interface.object_type(name)).transpose();
    Ok(found.map_err(|message| unknown(&message))?.and_then(Interface::added_name))
}

pub(super) fn unknown(message: &str) -> ServiceError {
    ServiceError::invalid("type", "one of the plugin's types", message)
}

/// The type is part of the name, because an older module would ignore a new member of the request.
pub(super) fn query(name: &str, added: Option<&str>, request: &Value) -> Bytes {
    let name = added.map_or_else(|| name.to_owned(), |added| format!("{name}.{added}"));
    method_call(&name, request.to_string().as_bytes())
}

/// Names the known types if a call failed for an unknown one. A module of an older SDK does not.
pub(super) fn explain(
    mut error: ServiceError,
    interface: &Interface,
    method: &str,
) -> ServiceError {
    if error.object_error().is_some_and(|refusal| refusal.name == "unknown_method")
        && let Some((name, _)) = method.split_once('.')
        && let Err(reason) = interface.object_type(name)
        && let ServiceError::Plugin { message, .. } = &mut error
    {
        *message = format!("unknown_method: {reason}");
    }
    error
}
