//! `plugin activate` and `plugin rollback`: their dry runs, and the question about breaking changes.

use std::{
    io::{self, IsTerminal},
    time::Duration,
};

use raft_kv_client::{
    Activation, ActivationPreview, Admin, Change, Error, PluginInfo, RaftKVClient, Rollback,
};
use raft_kv_interface::FindingKind;

use super::{cluster::print_end_with_undo, config::config_bytes, plugin::warn_of_little_fuel};
use crate::{
    Failure, Printer, Remote, Result,
    args::{Activate, Checks, Output, RollBack},
    json, text,
};

/// How long an activation is waited for beyond its canary time, by default.
const WAIT_AFTER_CANARY: Duration = Duration::from_secs(600);
const NOT_COMPARED: &str = "a byte-level plugin declares no types, so none were compared: if it \
                            stores its values differently, it needs a new layout with a step";

enum Switch {
    Forward(Activation),
    Back(Rollback),
}

pub async fn activate(remote: &Remote, printer: &mut Printer, activate: Activate) -> Result {
    warn_of_little_fuel(printer, activate.fuel.unwrap_or_default());
    let mut activation = Activation::new(activate.name, activate.version)
        .shards(activate.shards)
        .force(activate.force);
    activation = activate.fuel.into_iter().fold(activation, Activation::fuel);
    activation = activate.memory_bytes.into_iter().fold(activation, Activation::memory_bytes);
    activation.config = config_bytes(printer, activate.config)?;
    let mut remote = remote.clone();
    if let Some(shard) = activate.canary {
        activation = activation.canary(shard, activate.canary_time);
        remote.timeout = remote.timeout.or(Some(activate.canary_time + WAIT_AFTER_CANARY));
    }
    switch(&remote, printer, Switch::Forward(activation), activate.checks).await
}

pub async fn roll_back(remote: &Remote, printer: &mut Printer, rollback: RollBack) -> Result {
    let RollBack { name, shards, checks, force } = rollback;
    switch(remote, printer, Switch::Back(Rollback::new(name).shards(shards).force(force)), checks)
        .await
}

async fn switch(remote: &Remote, printer: &mut Printer, switch: Switch, checks: Checks) -> Result {
    let client = remote.connect().await?;
    let mut in_default = None;
    match &switch {
        Switch::Forward(to) if is_byte_level_upgrade(&client, to).await => {
            printer.warn(NOT_COMPARED)
        }
        Switch::Back(from) if remote.keyspace.is_none() && from.shards.is_empty() => {
            in_default = Some(from.name.clone())
        }
        _ => {}
    }
    let mut ended = carry_out(remote, printer, &client, switch, checks).await;
    if let (Err(Failure::Client(Error::Conflict { message })), Some(name)) =
        (&mut ended, in_default)
        && running(&client).await.is_ok_and(|all| all.iter().all(|one| one.name != name))
    {
        message.push_str(": add --keyspace NAME for another keyspace");
    }
    ended
}

async fn carry_out(
    remote: &Remote,
    printer: &mut Printer,
    client: &RaftKVClient,
    switch: Switch,
    checks: Checks,
) -> Result {
    let admin = remote.admin_of(client);
    if checks.dry_run {
        let preview = preview(printer, &admin, &switch).await?;
        let stops_at_breaks = matches!(switch, Switch::Forward(_)) && !checks.allow_breaking;
        return print_preview(printer, &preview, stops_at_breaks);
    }
    // A shell makes a typed command the leader of a process group, but not one in a script.
    let is_typed = rustix::process::getpgrp() == rustix::process::getpid();
    let can_ask = is_typed
        && printer.output == Output::Text
        && io::stdin().is_terminal()
        && io::stderr().is_terminal();
    let is_allowed =
        checks.allow_breaking || (can_ask && accepts_breaks(printer, &admin, &switch).await?);
    let change = match switch {
        Switch::Forward(to) => Change::ActivatePlugin(to.allow_breaking(is_allowed)),
        Switch::Back(rollback) => Change::RollBack(rollback),
    };
    let keyspace = client.current_keyspace().await?.name;
    let ended = admin.change(change).await;
    print_end_with_undo(remote, printer, ended, &keyspace)
}

/// Asks if a dry run finds breaking changes. A no is an error, and false means that nothing was asked.
async fn accepts_breaks(printer: &Printer, admin: &Admin, switch: &Switch) -> Result<bool> {
    let preview = preview(printer, admin, switch).await?;
    // An activation reports a refusal, and checks the rows that the dry run has left.
    let is_checked = preview.is_complete() || matches!(switch, Switch::Forward(_));
    if is_refused(&preview) || (preview.breaks.is_empty() && is_checked) {
        return Ok(false);
    }
    let question = format!("{}Switch anyway? [y/N] ", text::plugin::breaks(&preview.breaks));
    printer.progress.confirm(&question).then_some(true).ok_or(Failure::WouldBreak)
}

async fn preview(
    printer: &Printer,
    admin: &Admin,
    switch: &Switch,
) -> Result<ActivationPreview, Error> {
    printer.progress.say("testing the switch on each shard".to_owned());
    let preview = match switch {
        Switch::Forward(activation) => admin.preview_activation(activation.clone()).await?,
        Switch::Back(rollback) => admin.preview_rollback(rollback.clone()).await?,
    };
    if !preview.is_complete() && !is_refused(&preview) {
        printer.warn("the dry run may have left rows unchecked: it needs a longer --timeout");
    }
    preview.warnings().for_each(|warning| printer.warn(warning));
    Ok(preview)
}

fn print_preview(
    printer: &mut Printer,
    preview: &ActivationPreview,
    stops_at_breaks: bool,
) -> Result {
    let ActivationPreview { trials, samples, breaks, checks, .. } = preview;
    let text = text::plugin::trials(trials, checks)
        + &text::plugin::samples(samples)
        + &text::plugin::breaks(breaks);
    let object = |(trial, check)| {
        let mut object = json::plugin::trial(trial, check, samples);
        if preview.warnings().next().is_some() {
            object["warnings"] = preview.warnings().collect();
        }
        object
    };
    printer.print(&text, trials.iter().zip(checks).map(object))?;
    let mut kinds = preview.findings.iter().map(|one| FindingKind::named(&one.kind));
    match trials.iter().find(|trial| !trial.refusal.is_empty()) {
        Some(trial) => Err(Failure::WouldBeRefused(trial.shard.clone(), trial.refusal.clone())),
        None if stops_at_breaks && kinds.any(FindingKind::stops_activation) => {
            Err(Failure::WouldBreak)
        }
        None => Ok(()),
    }
}

/// The plugins that the shards of the client's keyspace run.
async fn running(client: &RaftKVClient) -> Result<Vec<PluginInfo>, Error> {
    let keyspace = client.current_keyspace().await?;
    Ok(client.admin().keyspace(&keyspace.name).await?.running)
}

/// False if the nodes do not tell. The store's own versions read each other's data.
async fn is_byte_level_upgrade(client: &RaftKVClient, to: &Activation) -> bool {
    let is_replaced = |old: &PluginInfo| old.name == to.name && old.version != to.version;
    to.name != "kv"
        && running(client).await.is_ok_and(|all| all.iter().any(is_replaced))
        && matches!(client.objects().describe().await, Err(Error::OtherPlugin { .. }))
}

fn is_refused(preview: &ActivationPreview) -> bool {
    preview.trials.iter().any(|trial| !trial.refusal.is_empty())
}
