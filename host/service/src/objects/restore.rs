//! Puts an object back to a moment of history. This node gets its earlier rows from one that has the moment open,
//! checks that the present plugin can read them, and proposes them. The engine checks the present state.

use std::{sync::Arc, time::Instant};

use bytes::Bytes;
use prost::Message;
use raft_kv_engine::{MAX_OBJECT_BYTES, ObjectReceipt, ObjectRestore, Obstacle, PastObject};
use raft_kv_interface::Interface;
use raft_kv_proto::{
    message,
    v1::{self, PastOrder, PastReport},
};
use raft_kv_storage::PluginId;
use raft_kv_topology::OBJECT_PROTOCOL;
use raft_kv_users::Role;
use raft_lite::Command;
use tokio::task::spawn_blocking;

use super::{Described, ObjectFront, types};
use crate::{
    HistoryFront, RequestTerms, ServiceError, WriteOptions,
    request::{authorize, check_once, command},
    with_caller,
};

/// The state of an object that has an [`Obstacle`].
#[derive(Clone, Copy)]
enum When {
    Then,
    Now,
}

impl ObjectFront {
    /// Replaces an object by its state at an open moment, or tells what that would do.
    ///
    /// # Errors
    /// [`ServiceError::Conflict`] if the object cannot go back whole. Nothing has changed then.
    pub async fn restore(
        &self,
        history: &HistoryFront,
        request: v1::RestoreObjectRequest,
        options: WriteOptions,
    ) -> Result<v1::RestoreObjectResponse, ServiceError> {
        let key = request.key.as_bytes();
        let (space, slot, route) = self.locate(Some(key), options.call)?;
        if let Some(caller) = options.call.caller {
            caller.check_role_in(&space.name, Role::Admin)?;
            caller.check_role_in(&space.name, Role::Backup)?;
        }
        // A retry has the fingerprint of the request, also if the moment is closed by then.
        let name = format!("$restore {} {} ", request.object_type, request.dry_run);
        let identity = Bytes::from([name.as_bytes(), &request.ticket[..]].concat());
        let (terms, routing) = (RequestTerms::of_command(options), &self.router.routing);
        let terms = authorize(&options.call, &space.name, (key, &identity), terms)?;
        check_once(routing, terms.once, &route, || routing.unix_ms())?;
        self.router.admission.admitted(space.admit(Instant::now))?;
        let write = Command { protocol: OBJECT_PROTOCOL, ..command(slot, key, identity, terms) };

        let prepare = async {
            let described = self.interfaces.of(&route).await?;
            let object_type = Some(request.object_type.as_str()).filter(|name| !name.is_empty());
            let added = types::added_name(&described.interface, object_type)?;
            let added = added.unwrap_or_default().to_owned();
            let wanted = PastOrder {
                slot: slot.0,
                object_type: added.clone(),
                object_key: request.key.clone(),
                plugin: Bytes::copy_from_slice(&route.module),
                ..PastOrder::default()
            };
            let report = history.object(request.ticket.clone(), &space, wanted).await?;
            let moment_unix_ms = check_plugin(&report, route.module, described).await?;
            let past = PastObject::decode(report.object).map_err(malformed)?;
            refuse(past.obstacle, When::Then)?;
            let order = ObjectRestore {
                keyspace: space.keyspace.id.0,
                plugin: route.module.to_vec(),
                added,
                key: request.key.clone(),
                rows: past.rows,
                moment_unix_ms,
                is_dry_run: request.dry_run,
            };
            Ok::<Bytes, ServiceError>(order.encode_to_vec().into())
        };
        let order = with_caller(options.call.caller, Box::pin(prepare)).await;
        let answer = self.router.order_slot(&route, write, order, options.call).await?;
        let ObjectReceipt { obstacle, is_changed, existed, overdue_timers } =
            ObjectReceipt::decode(answer).map_err(malformed)?;
        refuse(obstacle, When::Now)?;
        Ok(message!(v1::RestoreObjectResponse { is_changed, existed, overdue_timers }))
    }
}

/// Checks that the present module reads all that the moment's has stored. Returns the moment's time.
async fn check_plugin(
    report: &PastReport,
    module: PluginId,
    present: Arc<Described>,
) -> Result<u64, ServiceError> {
    let marked = report.marks.first().and_then(|mark| Some((mark.unix_ms, mark.plugins.first()?)));
    let (unix_ms, past) = marked.ok_or_else(|| malformed("it names no plugin"))?;
    if past.plugin[..] == module[..] {
        return Ok(unix_ms);
    }
    let (section, is_same_name) = (report.module.clone(), past.name == present.plugin);
    let running = format!("{} {}", present.plugin, present.version);
    let compare = move || match Interface::parse(&section) {
        Ok(old) if is_same_name && old.layout == present.interface.layout => {
            let mut findings = old.breaks_in(&present.interface).into_iter();
            findings.find(|finding| finding.kind.stops_activation()).map(|finding| finding.text)
        }
        Ok(old) if is_same_name => {
            Some(format!("the layout was {}, and is {}", old.layout, present.interface.layout))
        }
        _ => Some("it is another plugin".to_owned()),
    };
    let compared = spawn_blocking(compare).await;
    match compared.map_err(|error| ServiceError::Internal(error.to_string()))? {
        None => Ok(unix_ms),
        Some(difference) => Err(ServiceError::Conflict {
            message: format!(
                "the object was stored by {} {} at that moment, and {running} may not read that \
                 ({difference}): return to that version first, or choose a later moment",
                past.name, past.version
            ),
        }),
    }
}

fn refuse(obstacle: Option<i32>, when: When) -> Result<(), ServiceError> {
    let Some(number) = obstacle else { return Ok(()) };
    let message = explain(Obstacle::try_from(number).map_err(malformed)?, when);
    Err(ServiceError::Conflict { message })
}

fn explain(obstacle: Obstacle, when: When) -> String {
    let too_large = format!("the object has over {} MiB of rows", MAX_OBJECT_BYTES >> 20);
    let (problem, remedy) = match obstacle {
        Obstacle::OtherPlugin => ("the shard's plugin has just been switched", "try again"),
        Obstacle::Migration => (
            "a gradual step is converting the object's slot",
            "wait for its end, which `raft-kv-client plugin status` shows",
        ),
        Obstacle::TooLarge => {
            (too_large.as_str(), "remove it with `raft-kv-client object delete` first")
        }
        Obstacle::Run => (
            "the object has a workflow run under way",
            "wait for its end, or use `raft-kv-client workflow cancel`",
        ),
        Obstacle::Callback => (
            "the object awaits the outcome of a message",
            "wait for it, or drop the message with `raft-kv-client outbox drop`",
        ),
        Obstacle::WaitingMessage => (
            "a message from the object's key waits to be sent",
            "wait for it, or drop it with `raft-kv-client outbox drop`",
        ),
        Obstacle::LongOutbox => (
            "too many messages wait in the object's slot",
            "`raft-kv-client outbox list` shows what they wait for",
        ),
        Obstacle::SentMessage => (
            "a delayed message of that moment may have been sent since, and would be sent twice",
            "choose a later moment",
        ),
        Obstacle::PartlyDeleted => ("the object is partly deleted", "finish the deletion"),
        Obstacle::Locked => ("a transaction has locked the object's slot", "try again"),
    };
    match when {
        When::Now => format!("{problem}: {remedy}"),
        When::Then => format!(
            "at that moment {problem}: choose another moment, or repair it from a copy of the keyspace"
        ),
    }
}

fn malformed(problem: impl std::fmt::Display) -> ServiceError {
    ServiceError::Internal(format!("a node's answer about the object is malformed: {problem}"))
}
