//! Requests that are the first to use a shipped plugin. Only a valid one uploads it, and only once.

use bytes::Bytes;
use raft_kv_storage::Allowance;
use raft_kv_topology::meta::{Begin, Change, MetaState, Origin, PluginEntry, Request};

use crate::{
    MetaWatch, PluginKeeper, Routing, ServiceError,
    meta_client::{AdminCall, Claim},
    plugins::Shipped,
};

/// Runs meta's checks of a request on a copy of its state, as if `shipped` were uploaded.
pub(super) fn rehearse(
    meta: &MetaWatch,
    routing: &Routing,
    request: Request,
    shipped: Option<&Shipped>,
) -> Result<(), ServiceError> {
    let mut state = MetaState::clone(&meta.copy());
    if let Some(shipped) = shipped {
        let entry = PluginEntry::held_by(shipped.description.clone(), [].into());
        state.plugins.insert(entry.id(), entry);
    }
    let begin = Change::Begin(Begin::new(request, 0, &Origin::Operator));
    state.apply(&begin.to_bytes(), routing.unix_ms()).checked()?;
    Ok(())
}

/// Uploads a plugin unless the call has its outcome already: a retry must not bring back a module
/// that was deleted since.
pub(super) async fn upload_once(
    plugins: &PluginKeeper,
    call: &AdminCall<'_>,
    shipped: &Shipped,
    limits: Option<Allowance>,
    config: Option<Bytes>,
) -> Result<(), ServiceError> {
    match call.claim(Ok(())).await? {
        Claim::Pending(()) => plugins.upload_shipped(shipped, limits, config).await,
        Claim::Done(_, ()) => Ok(()),
    }
}
