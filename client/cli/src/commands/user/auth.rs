//! `auth` and `whoami`, and the report on the nodes that a change of access has not reached.

use std::time::Duration;

use raft_kv_client::{AuthSettings, Confirmation, duration};
use serde_json::{Value, json};

use super::{replicated::users, rights::with_roles, shown};
use crate::{
    Failure, Printer, Remote, Result, args::AuthCommand, commands::backup::utc,
    json::cluster::confirmation, text::first_names,
};

/// A message names at most this many nodes.
const NODES_SHOWN: usize = 20;

/// What a node that lacks a change gets wrong.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stakes {
    /// It refuses too much, which is worth a warning.
    Grant,
    /// It allows too much, so the command fails.
    Revocation,
}

pub async fn auth(remote: &Remote, printer: &mut Printer, command: AuthCommand) -> Result {
    let users = users(remote).await?;
    let (status, stakes) = match command {
        AuthCommand::Status => (users.confirm().await?, Stakes::Revocation),
        AuthCommand::On { force: false } => (users.set_required(true).await?, Stakes::Revocation),
        AuthCommand::On { force: true } => (users.force_required().await?, Stakes::Revocation),
        AuthCommand::Off => (users.set_required(false).await?, Stakes::Grant),
        AuthCommand::MaxAge { age } => {
            let stakes = if age.0.is_some() { Stakes::Revocation } else { Stakes::Grant };
            (users.set_max_age(age.0).await?, stakes)
        }
    };
    let AuthSettings { required, max_age_ms, .. } = status.settings.unwrap_or_default();
    let nodes = status.confirmation.unwrap_or_default();
    let max_age = Some(max_age_ms).filter(|ms| *ms != 0);
    let text = format!(
        "required   {}\nmax age    {}\nconfirmed  {}\n",
        if required { "yes" } else { "no" },
        max_age.map_or("off".to_owned(), |ms| duration::format(Duration::from_millis(ms))),
        first_names(&nodes.confirmed, NODES_SHOWN),
    );
    let object = json!({ "required": required, "max_age_ms": max_age });
    print_confirmed(printer, (text, object), &nodes, stakes)
}

pub async fn whoami(remote: &Remote, printer: &mut Printer) -> Result {
    let me = remote.connect().await?.whoami().await?;
    let roles = with_roles(me.roles.unwrap_or_default());
    let mut object = shown::object(&me.user, &roles);
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|name, _| name != "tokens" && name != "certificates");
    }
    object["node_id"] = me.node_id.as_str().into();
    let ends = Some(me.expires_unix_ms).filter(|ends| *ends != 0);
    object["expires_unix_ms"] = ends.into();
    object["source"] = Some(me.source.as_str()).filter(|source| !source.is_empty()).into();
    let text = if me.user.is_empty() {
        object["user"] = Value::Null;
        format!("no user: {} checks none, and allows everything\n", me.node_id)
    } else {
        let source = if me.source == "file" { "its file" } else { "the cluster" };
        let until = ends.map(|ends| format!(", until {}", utc(ends))).unwrap_or_default();
        let line = shown::line_after(&me.user, Vec::new(), &roles);
        format!("{line}\nknown to {} from {source}{until}\n", me.node_id)
    };
    printer.print(&text, [object])
}

/// Prints a change, and says which nodes may not enforce it.
pub fn print_confirmed(
    printer: &mut Printer,
    (text, mut object): (String, Value),
    nodes: &Confirmation,
    stakes: Stakes,
) -> Result {
    let open = first_names(&nodes.open, NODES_SHOWN);
    let open = (!open.is_empty())
        .then(|| format!("no user is checked on {open}: `auth on` requires it everywhere"));
    // A cluster that checks users nowhere is being set up.
    let has_gap = nodes.open.len() < nodes.confirmed.len() && open.is_some();
    let is_late = !nodes.unconfirmed.is_empty();
    let problems = Vec::from_iter(unconfirmed(nodes).into_iter().chain(open));
    let fails = stakes == Stakes::Revocation && (has_gap || is_late);
    for problem in problems.iter().filter(|_| !fails) {
        printer.warn(problem);
    }
    object["confirmation"] = confirmation(nodes);
    printer.print(&text, [object])?;
    match fails {
        true => Err(Failure::Unconfirmed(problems.join(". Also, "))),
        false => Ok(()),
    }
}

pub(super) fn warn_of_unconfirmed(printer: &Printer, nodes: &Confirmation) {
    if let Some(problem) = unconfirmed(nodes) {
        printer.warn(&problem);
    }
}

pub fn unconfirmed(nodes: &Confirmation) -> Option<String> {
    let each = nodes.unconfirmed.iter().map(|node| format!("{} ({})", node.node_id, node.reason));
    let each = first_names(&Vec::from_iter(each), NODES_SHOWN);
    (!each.is_empty()).then(|| {
        format!(
            "the latest rules of access are not confirmed by {each}. A node applies them when it has \
             caught up: `auth status` asks again"
        )
    })
}
