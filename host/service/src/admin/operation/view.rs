//! An operation as the current caller may see it. Every view of an operation is built here.
//!
//! An activation's texts can quote keys and values. They are withheld when they are shown, so that this
//! also covers the operations that earlier releases stored.

use raft_kv_controller::{breaks_in, partly_undone_in, shown_warning};
use raft_kv_topology::{
    KeyspaceId,
    meta::{
        Activate, MetaState, Operation, OperationId, OperationKind, OperationSummary, Outcome,
        Receipt, Report,
    },
};
use raft_kv_users::Role;

use crate::{OperationView, caller};

pub(crate) const WITHHELD: &str = "the details require permission to read the whole keyspace";

pub(crate) fn operation_view(copy: &MetaState, operation: &Operation) -> OperationView {
    let mut view = summary_view(operation.id, operation.into());
    view.description = copy.describe(operation);
    let report = copy.report_of(operation.id);
    let OperationKind::Activate(activate) = &operation.kind else {
        view.partly_undone = report.map(|report| report.partly_undone.clone()).unwrap_or_default();
        return view;
    };
    add_findings(&mut view, report, operation.fault.as_deref().unwrap_or_default());
    if !may_read(copy, activate.terms.keyspace) {
        view.breaks.clear();
        // Without a report, the names were found in a text that can quote data.
        view.partly_undone.retain(|name| report.is_some() || copy.shard_named(name).is_ok());
        view.message = match operation.outcome {
            Outcome::Done => without_data(&operation.message, activate, report),
            Outcome::Running | Outcome::RolledBack => WITHHELD.to_owned(),
        };
    }
    with_partial_undo(view)
}

/// The message of an activation that is done quotes data only where it repeats the warning of a switch.
fn without_data(message: &str, activate: &Activate, report: Option<&Report>) -> String {
    let Some(warning) = activate.switched.values().find_map(|it| it.warning.as_deref()) else {
        return message.to_owned();
    };
    let warning = if report.is_some() { warning } else { shown_warning(warning) };
    format!("{}{WITHHELD}", message.strip_suffix(warning).unwrap_or_default())
}

/// An operation that began below feature level 5 has its findings only in its texts.
fn add_findings(view: &mut OperationView, report: Option<&Report>, fault: &str) {
    view.partly_undone =
        report.map_or_else(|| partly_undone_in(fault), |report| report.partly_undone.clone());
    if view.state == Outcome::Done.name() {
        view.breaks =
            report.map_or_else(|| breaks_in(&view.message), |report| report.breaks.clone());
    }
}

/// Every tenant can list operations, and is not to learn the other tenants' users.
pub(crate) fn with_user(copy: &MetaState, view: OperationView) -> OperationView {
    let user = copy.user_of(OperationId(view.id)).filter(|name| {
        caller::user().is_none_or(|asking| {
            asking.name() == *name || asking.roles().allow_everywhere(Role::Admin)
        })
    });
    OperationView { user: user.map(str::to_owned), ..view }
}

/// An operation that is no longer listed. Only a retry of its request, by the same user, gets it.
pub(super) fn receipt_view(id: OperationId, receipt: &Receipt) -> Option<OperationView> {
    let summary = receipt.ended.as_ref()?;
    let mut view = summary_view(id, summary.clone());
    add_findings(&mut view, receipt.report().as_ref(), &summary.message);
    let is_switch = matches!(&*view.kind, "activate_plugin" | "roll_back_plugin");
    Some(if is_switch { with_partial_undo(view) } else { view })
}

fn with_partial_undo(mut view: OperationView) -> OperationView {
    let shards = &view.partly_undone;
    if !shards.is_empty() {
        view.message =
            format!("partly undone: {} could not be restored: {}", shards.join(", "), view.message);
    }
    view
}

/// Roles go by name, and a name can be reused. So a deleted keyspace requires a role on the cluster.
pub(crate) fn may_read(copy: &MetaState, keyspace: KeyspaceId) -> bool {
    let Some(roles) = caller::user().map(|user| user.roles()) else { return true };
    match copy.keyspace(keyspace) {
        Some(entry) => {
            [Role::Read, Role::Backup].into_iter().any(|role| roles.allow(&entry.name, role, b""))
        }
        None => roles.allow_everywhere(Role::Backup),
    }
}

fn summary_view(id: OperationId, summary: OperationSummary) -> OperationView {
    OperationView {
        id: id.0,
        kind: summary.kind,
        description: summary.description,
        state: summary.state,
        step: summary.step,
        message: summary.message,
        reason: summary.reason,
        started_unix_ms: summary.started_ms,
        ended_unix_ms: Some(summary.ended_ms).filter(|ended| *ended != 0),
        breaks: Vec::new(),
        partly_undone: Vec::new(),
        user: None,
        marked_unix_ms: None,
    }
}

/// The view of a request that is done, and has left no record.
pub(crate) fn done_at_once(kind: &str, description: String) -> OperationView {
    OperationView {
        id: 0,
        kind: kind.to_owned(),
        description,
        state: "done".to_owned(),
        step: String::new(),
        message: String::new(),
        reason: "user".to_owned(),
        started_unix_ms: 0,
        ended_unix_ms: None,
        breaks: Vec::new(),
        partly_undone: Vec::new(),
        user: None,
        marked_unix_ms: None,
    }
}
