//! `/admin/locks`: the slots that transactions have locked.

use axum::{Json, extract::State, response::IntoResponse};
use serde::{Deserialize, Serialize};
use utoipa::openapi::path::HttpMethod::Get;

use super::{Answer, Fronts, InQuery, routes::Routes};

#[derive(utoipa::OpenApi)]
#[openapi(paths(list_locks))]
struct Description;

pub(super) fn add_to(routes: Routes) -> Routes {
    routes.describe::<Description>().serve(Get, "/admin/locks", list_locks)
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct Selection {
    /// Only the locks of this keyspace.
    keyspace: Option<String>,
}

#[derive(Serialize, utoipa::ToSchema)]
struct SlotLocks {
    /// The oldest first; at most 1,000.
    locks: Vec<SlotLock>,
    /// The number of further, younger locks.
    omitted: u64,
    /// The nodes that did not answer. The list lacks any shards that they lead.
    missing_nodes: Vec<String>,
}

#[derive(Serialize, utoipa::ToSchema)]
struct SlotLock {
    keyspace: String,
    shard_id: String,
    /// Counted from the first slot of the keyspace.
    slot: u32,
    age_ms: u64,
    /// In hex. It is the same for all locks of one attempt.
    transaction: String,
    /// The shard that decides the transaction; empty if it was deleted.
    deciding_shard: String,
    /// What has to happen before the lock is released, in words.
    waits_for: String,
    /// The proposals that are queued behind it.
    waiting: u32,
}

/// The slots that transactions have locked, and what they wait for.
#[utoipa::path(
    get, path = "/admin/locks", tag = "admin", params(Selection),
    responses((status = 200, body = SlotLocks))
)]
async fn list_locks(
    State(Fronts(parts)): State<Fronts>,
    InQuery(Selection { keyspace }): InQuery<Selection>,
) -> Answer {
    let list = parts.admin.inspection.slot_locks(keyspace.unwrap_or_default()).await?;
    let locks = Vec::from_iter(list.locks.into_iter().map(|lock| SlotLock {
        keyspace: lock.keyspace,
        shard_id: lock.shard_id,
        slot: lock.slot,
        age_ms: lock.age_ms,
        transaction: lock.transaction,
        deciding_shard: lock.deciding_shard,
        waits_for: lock.waits_for,
        waiting: lock.waiting,
    }));
    let (omitted, missing_nodes) = (list.omitted, list.missing_nodes);
    Ok(Json(SlotLocks { locks, omitted, missing_nodes }).into_response())
}
