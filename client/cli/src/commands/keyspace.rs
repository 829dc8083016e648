//! Commands that manage keyspaces.

use raft_kv_client::{ClusterKeyspace, CreatedKeyspace, Grants, NewKeyspace, Quota};

use super::{
    cluster::{print_end, print_end_with_undo},
    config::config_bytes,
    plugin::warn_of_little_fuel,
    user::unconfirmed,
};
use crate::{
    Failure, Printer, Remote, Result,
    args::{CreateKeyspace, KeyspaceCommand, Quotas},
    json, text,
};

/// The most warnings of keyspaces that a list prints.
const WARNINGS_SHOWN: usize = 10;

pub fn warn_of_keyspaces(printer: &Printer, keyspaces: &[ClusterKeyspace]) {
    let mut warnings = keyspaces.iter().flat_map(|one| {
        one.warnings.iter().map(|warning| format!("keyspace {}: {warning}", one.keyspace))
    });
    warnings.by_ref().take(WARNINGS_SHOWN).for_each(|warning| printer.warn(&warning));
    if let more @ 1.. = warnings.count() {
        printer.warn(&format!("and {more} more: see `keyspace list --output json`"));
    }
}

pub async fn keyspace(remote: &Remote, printer: &mut Printer, command: KeyspaceCommand) -> Result {
    match command {
        KeyspaceCommand::List => {
            let keyspaces = remote.admin().await?.keyspaces().await?;
            warn_of_keyspaces(printer, &keyspaces);
            printer.print(&text::keyspace::list(&keyspaces), keyspaces.iter().map(json::keyspace))
        }
        KeyspaceCommand::Show { name } => {
            let keyspace = remote.admin().await?.keyspace(&name).await?;
            printer.print(&text::keyspace::details(&keyspace), [json::keyspace(&keyspace)])
        }
        KeyspaceCommand::Create(create) => create_keyspace(remote, printer, create).await,
        KeyspaceCommand::Delete { name, force } => {
            let ended = remote.admin().await?.delete_keyspace(&name, force).await;
            print_end_with_undo(remote, printer, ended, &name)
        }
        KeyspaceCommand::Quota { name, quotas } => set_quota(remote, printer, &name, quotas).await,
        KeyspaceCommand::Resume { name } => resume(remote, printer, &name).await,
        KeyspaceCommand::LeaderZone { name, zone, clear } => {
            leader_zone(remote, printer, &name, zone, clear).await
        }
        KeyspaceCommand::Grant(grant) => {
            let grants = remote.admin().await?.grant(&grant.name, grant.grantee()).await?;
            print_grants(printer, &grant.name, &grants)
        }
        KeyspaceCommand::Revoke(grant) => {
            let grants = remote.admin().await?.revoke(&grant.name, grant.grantee()).await?;
            print_grants(printer, &grant.name, &grants)?;
            let late = grants.confirmation.as_ref().and_then(unconfirmed);
            late.map_or(Ok(()), |problem| Err(Failure::Unconfirmed(problem)))
        }
        KeyspaceCommand::Grants { name } => {
            let grants = remote.admin().await?.grants(&name).await?;
            print_grants(printer, &name, &grants)
        }
        KeyspaceCommand::Configure { name, config } => {
            let config =
                config_bytes(printer, config)?.expect("the command requires one of the options");
            configure(remote, printer, &name, config).await
        }
    }
}

async fn resume(remote: &Remote, printer: &mut Printer, name: &str) -> Result {
    let was_paused = remote.admin().await?.resume_keyspace(name).await?;
    let text = match was_paused {
        true => format!(
            "keyspace {name} runs its timers, workflows, messages and outside calls again\n\
             calls that were made after the backup may repeat, with their old idempotency keys\n"
        ),
        false => format!("keyspace {name} is not paused\n"),
    };
    printer.print(&text, [serde_json::json!({"keyspace": name, "was_paused": was_paused})])
}

fn print_grants(printer: &mut Printer, name: &str, grants: &Grants) -> Result {
    let Grants { keyspaces, endpoints, .. } = grants;
    let sends = keyspaces.iter().map(|to| format!("{name} may send to keyspace {to}\n"));
    let calls = endpoints.iter().map(|to| format!("{name} may call endpoint {to}\n"));
    let mut text: String = sends.chain(calls).collect();
    if text.is_empty() {
        text = format!("{name} has no grants\n");
    }
    let mut object = serde_json::json!({"keyspaces": keyspaces, "endpoints": endpoints});
    if let Some(confirmation) = &grants.confirmation {
        object["confirmation"] = json::cluster::confirmation(confirmation);
    }
    printer.print(&text, [object])
}

/// Shows the configuration that is replaced, since no rollback brings it back.
async fn configure(remote: &Remote, printer: &mut Printer, name: &str, config: Vec<u8>) -> Result {
    let admin = remote.admin().await?;
    let before = admin.keyspace(name).await?.config;
    let is_lost = !before.is_empty() && before[..] != config[..];
    let ended = admin.configure_keyspace(name, config).await;
    if is_lost && ended.is_ok() {
        let before = raft_kv_text::escape_bytes(&before);
        printer.warn(&format!("this replaces the whole configuration, which was: {before}"));
    }
    print_end(printer, ended)
}

async fn create_keyspace(remote: &Remote, printer: &mut Printer, create: CreateKeyspace) -> Result {
    let fuel = create.fuel.unwrap_or_default();
    warn_of_little_fuel(printer, fuel);
    let keyspace = NewKeyspace::new(create.name)
        .plugin(create.plugin)
        .version(create.version.unwrap_or_default())
        .slots(create.slots.unwrap_or_default())
        .shards(create.shards)
        .keep_access(create.keep_access)
        .config(config_bytes(printer, create.config)?.unwrap_or_default())
        .fuel(fuel)
        .memory_bytes(create.memory_bytes.unwrap_or_default())
        .max_rate(create.quotas.max_rate.unwrap_or_default())
        .max_bytes(create.quotas.max_bytes.unwrap_or_default())
        .events(create.quotas.events.unwrap_or_default());
    let created = remote.admin().await?.create_keyspace(keyspace).await;
    let CreatedKeyspace { mut operation, warnings, .. } = match created {
        Ok(created) => created,
        Err(error) => return print_end(printer, Err(error)),
    };
    for warning in &warnings {
        printer.warn(warning);
    }
    let mut object = json::of(&operation);
    if warnings.contains(&operation.message) {
        operation.message.clear();
    }
    object["warnings"] = warnings.into();
    printer.print(&format!("{}\n", text::cluster::end(&operation)), [object])
}

async fn leader_zone(
    remote: &Remote,
    printer: &mut Printer,
    name: &str,
    mut zone: Option<String>,
    clear: bool,
) -> Result {
    let admin = remote.admin().await?;
    if zone.is_some() || clear {
        admin.set_leader_zone(name, zone.as_deref()).await?;
    } else {
        zone = admin.leader_zone(name).await?;
    }
    if zone.is_some() && admin.cluster().await.is_ok_and(|cluster| !cluster.balancer) {
        printer.warn("the balancer is off, so no leader moves");
    }
    let preferred = zone.as_ref().map_or("no zone".to_owned(), |zone| format!("zone {zone}"));
    let object = serde_json::json!({"keyspace": name, "zone": zone});
    printer.print(&format!("{name} prefers {preferred} for its leaders\n"), [object])
}

async fn set_quota(remote: &Remote, printer: &mut Printer, name: &str, quotas: Quotas) -> Result {
    let quota = quotas.max_rate.into_iter().fold(Quota::new(), Quota::max_rate);
    let quota = quotas.max_bytes.into_iter().fold(quota, Quota::max_bytes);
    let quota = quotas.events.into_iter().fold(quota, Quota::events);
    let admin = remote.admin().await?;
    admin.set_keyspace_quota(name, quota).await?;
    let keyspace = admin.keyspace(name).await?;
    if (1..keyspace.bytes).contains(&keyspace.max_bytes) {
        let size = text::size(keyspace.bytes);
        printer.warn(&format!("{name} already holds {size}, so it will refuse writes"));
    }
    printer.print(
        &text::keyspace::quotas(&keyspace, quotas.events.is_some()),
        [json::keyspace(&keyspace)],
    )
}
