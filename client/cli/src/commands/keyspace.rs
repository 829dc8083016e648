//! Commands that manage keyspaces.

use std::io::Write;

use raft_kv_client::{ClusterKeyspace, CreatedKeyspace, Grants, NewKeyspace, Quota};

use super::Session;
use crate::{
    Failure,
    args::{CreateKeyspace, KeyspaceCommand, Quotas},
    json, text,
};

/// The most warnings of keyspaces that a list prints.
const WARNINGS_SHOWN: usize = 10;

impl<W: Write> Session<'_, W> {
    pub(super) fn warn_of_keyspaces(&self, keyspaces: &[ClusterKeyspace]) {
        let mut warnings = keyspaces.iter().flat_map(|one| {
            one.warnings.iter().map(|warning| format!("keyspace {}: {warning}", one.keyspace))
        });
        warnings.by_ref().take(WARNINGS_SHOWN).for_each(|warning| self.warn(&warning));
        if let more @ 1.. = warnings.count() {
            self.warn(&format!("and {more} more: see `keyspace list --output json`"));
        }
    }

    pub(super) async fn keyspace(self, command: KeyspaceCommand) -> Result<(), Failure> {
        match command {
            KeyspaceCommand::List => {
                let keyspaces = self.admin().await?.keyspaces().await?;
                self.warn_of_keyspaces(&keyspaces);
                self.print(&text::keyspace::list(&keyspaces), keyspaces.iter().map(json::keyspace))
            }
            KeyspaceCommand::Show { name } => {
                let keyspace = self.admin().await?.keyspace(&name).await?;
                self.print(&text::keyspace::details(&keyspace), [json::keyspace(&keyspace)])
            }
            KeyspaceCommand::Create(create) => self.create_keyspace(create).await,
            KeyspaceCommand::Delete { name, force } => {
                let ended = self.admin().await?.delete_keyspace(&name, force).await;
                self.ended(ended)
            }
            KeyspaceCommand::Quota { name, quotas } => self.set_quota(&name, quotas).await,
            KeyspaceCommand::LeaderZone { name, zone, clear } => {
                self.leader_zone(&name, zone, clear).await
            }
            KeyspaceCommand::Grant(grant) => {
                let grants = self.admin().await?.grant(&grant.name, grant.grantee()).await?;
                self.print_grants(&grant.name, &grants)
            }
            KeyspaceCommand::Revoke(grant) => {
                let admin = self.admin().await?;
                let before = admin.grants(&grant.name).await?;
                let grants = admin.revoke_confirmed(&grant.name, grant.grantee()).await?;
                if (&grants.keyspaces, &grants.endpoints) == (&before.keyspaces, &before.endpoints)
                {
                    self.warn(&format!("{} had no such grant, so nothing changed", grant.name));
                }
                self.warn_of_unconfirmed(&grants.confirmation.clone().unwrap_or_default());
                self.print_grants(&grant.name, &grants)
            }
            KeyspaceCommand::Grants { name } => {
                let grants = self.admin().await?.grants(&name).await?;
                self.print_grants(&name, &grants)
            }
            KeyspaceCommand::Configure { name, config } => {
                let config = self.config(config)?.expect("the command requires one of the options");
                self.configure(&name, config).await
            }
        }
    }

    fn print_grants(self, name: &str, grants: &Grants) -> Result<(), Failure> {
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
        self.print(&text, [object])
    }

    /// Shows the configuration that is replaced, since no rollback brings it back.
    async fn configure(self, name: &str, config: Vec<u8>) -> Result<(), Failure> {
        let admin = self.admin().await?;
        let before = admin.keyspace(name).await?.config;
        let is_lost = !before.is_empty() && before[..] != config[..];
        let ended = admin.configure_keyspace(name, config).await;
        if is_lost && ended.is_ok() {
            let before = raft_kv_text::escape_bytes(&before);
            self.warn(&format!("this replaces the whole configuration, which was: {before}"));
        }
        self.ended(ended)
    }

    async fn create_keyspace(self, create: CreateKeyspace) -> Result<(), Failure> {
        let fuel = create.fuel.unwrap_or_default();
        self.warn_of_little_fuel(fuel);
        let keyspace = NewKeyspace::new(create.name)
            .plugin(create.plugin)
            .version(create.version.unwrap_or_default())
            .slots(create.slots.unwrap_or_default())
            .shards(create.shards)
            .config(self.config(create.config)?.unwrap_or_default())
            .fuel(fuel)
            .memory_bytes(create.memory_bytes.unwrap_or_default())
            .max_rate(create.quotas.max_rate.unwrap_or_default())
            .max_bytes(create.quotas.max_bytes.unwrap_or_default())
            .events(create.quotas.events.unwrap_or_default());
        let created = self.admin().await?.create_keyspace(keyspace).await;
        let CreatedKeyspace { mut operation, warnings, .. } = match created {
            Ok(created) => created,
            Err(error) => return self.ended(Err(error)),
        };
        for warning in &warnings {
            self.warn(warning);
        }
        let mut object = json::of(&operation);
        if warnings.contains(&operation.message) {
            operation.message.clear();
        }
        object["warnings"] = warnings.into();
        self.print(&format!("{}\n", text::cluster::end(&operation)), [object])
    }

    async fn leader_zone(
        self,
        name: &str,
        mut zone: Option<String>,
        clear: bool,
    ) -> Result<(), Failure> {
        let admin = self.admin().await?;
        if zone.is_some() || clear {
            admin.set_leader_zone(name, zone.as_deref()).await?;
        } else {
            zone = admin.leader_zone(name).await?;
        }
        if zone.is_some() && admin.cluster().await.is_ok_and(|cluster| !cluster.balancer) {
            self.warn("the balancer is off, so no leader moves");
        }
        let preferred = zone.as_ref().map_or("no zone".to_owned(), |zone| format!("zone {zone}"));
        let object = serde_json::json!({"keyspace": name, "zone": zone});
        self.print(&format!("{name} prefers {preferred} for its leaders\n"), [object])
    }

    async fn set_quota(self, name: &str, quotas: Quotas) -> Result<(), Failure> {
        let quota = quotas.max_rate.into_iter().fold(Quota::new(), Quota::max_rate);
        let quota = quotas.max_bytes.into_iter().fold(quota, Quota::max_bytes);
        let quota = quotas.events.into_iter().fold(quota, Quota::events);
        let admin = self.admin().await?;
        admin.set_keyspace_quota(name, quota).await?;
        let keyspace = admin.keyspace(name).await?;
        if (1..keyspace.bytes).contains(&keyspace.max_bytes) {
            let size = text::size(keyspace.bytes);
            self.warn(&format!("{name} already holds {size}, so it will refuse writes"));
        }
        self.print(
            &text::keyspace::quotas(&keyspace, quotas.events.is_some()),
            [json::keyspace(&keyspace)],
        )
    }
}
