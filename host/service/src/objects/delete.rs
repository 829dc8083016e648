//! An operator's deletion of an object, past its methods. The plugin's SDK removes the rows.

use raft_kv_users::Role;
use serde::Deserialize;
use serde_json::json;

use super::{ObjectFront, text, types};
use crate::{
    RequestTerms, ServiceError, WriteOptions,
    request::{authorize, check_once, command},
};

impl ObjectFront {
    /// Deletes an object, or a page of a large one. Says whether rows are left.
    #[doc(hidden)]
    pub async fn delete(
        &self,
        object_type: Option<&str>,
        key: &[u8],
        options: WriteOptions,
    ) -> Result<bool, ServiceError> {
        #[derive(Deserialize)]
        struct Answer {
            more: bool,
        }
        let (space, slot, route) = self.locate(Some(key), options.call)?;
        if let Some(caller) = options.call.caller {
            caller.check_role_in(&space.name, Role::Admin)?;
        }
        let described = self.interfaces.of(&route).await?;
        let added = types::added_name(&described.interface, object_type)?;
        let payload = types::query("$delete", added, &json!({ "key": text("key", key)? }));
        let (terms, routing) = (RequestTerms::of_command(options), &self.router.routing);
        let terms = authorize(&options.call, &space.name, (key, &payload), terms)?;
        check_once(routing, terms.once, &route, || routing.unix_ms())?;
        let command = command(slot, key, payload, terms);
        let answer =
            self.router.apply_to_slot(&route, command, options.call).await.map_err(explain)?;
        let malformed = |_| ServiceError::Internal("the plugin's answer is malformed".to_owned());
        Ok(serde_json::from_slice::<Answer>(&answer).map_err(malformed)?.more)
    }
}

fn explain(error: ServiceError) -> ServiceError {
    if error.object_error().is_none_or(|refusal| refusal.name != "unknown_method") {
        return error;
    }
    let message = "the plugin's SDK is too old to delete an object: build the same source with the \
                   present SDK, under a new version, and deploy it";
    ServiceError::Conflict { message: message.to_owned() }
}
