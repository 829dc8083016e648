//! Creating the keyspace of a restore, and giving it the backup's modules and quotas.

use raft_kv_client::{Admin, NewKeyspace, Quota, RaftKVClient};
use raft_kv_proto::keyspace::{DEFAULT_KEYSPACE, RestoreMark};

use super::{
    Restore,
    prepare::{Setup, check_level},
};
use crate::{
    error::{Error, Result},
    files::{self, blocking},
    folder::Folder,
    manifest::{Manifest, Module},
    options::Options,
    patience::persist,
    scope::{Scope, level_of},
};

/// The most shards that a cluster creates a keyspace with.
const MAX_FIRST_SHARDS: usize = 1024;

impl<'a> Restore<'a> {
    /// Finds or creates the keyspace.
    pub(super) async fn new(
        client: &RaftKVClient,
        folder: &'a Folder,
        manifest: &'a Manifest,
        options: &'a Options,
    ) -> Result<Self> {
        let name = manifest.destination(client);
        if let Some(scope) = Scope::find(client, name, options).await? {
            return Ok(Restore { scope, folder, manifest, options });
        }
        let admin = client.admin();
        let cluster = persist(options, || admin.cluster_for(DEFAULT_KEYSPACE)).await?;
        check_level(manifest, level_of(&cluster), options)?;
        upload_modules(&admin, folder, manifest, options).await?;
        let is_own = cluster.cluster_id == manifest.cluster_id && name == manifest.keyspace.name;
        let group =
            manifest.parts.iter().map(|part| part.group).max().filter(|_| is_own).unwrap_or(0);
        let create = |new: NewKeyspace| {
            admin.create_keyspace(new.restores(group).keep_access(options.keeps_access))
        };
        let created = match create(new_keyspace(name, manifest)).await {
            // The configuration was forced on the plugin. The restore's activation forces it again.
            Err(raft_kv_client::Error::InvalidArgument { field, .. }) if field == "config" => {
                create(same_shape(name, manifest)).await?
            }
            created => created?,
        };
        let scope = Scope::named(&client.keyspace(name), name, options).await?;
        let restore = Restore { scope, folder, manifest, options };
        // Only now is it known which nodes would hold the rows.
        if let Err(error) = restore.check_fit().await {
            // If this fails, the next run finds the keyspace.
            drop(admin.delete_keyspace(name, false).await);
            return Err(error);
        }
        if !created.operation.message.is_empty() {
            options.warn(&created.operation.message);
        }
        Ok(restore)
    }

    /// Sets those of the backup's quotas and settings for which the keyspace has none of its own.
    pub(super) async fn set_quotas(&self) -> Result<()> {
        let (own, saved) = (&self.scope.keyspace, &self.manifest.keyspace);
        let mut quota = Quota::new();
        if own.max_rate == 0 && saved.max_rate != 0 {
            quota = quota.max_rate(saved.max_rate);
        }
        if own.max_bytes == 0 && saved.max_bytes != 0 {
            quota = quota.max_bytes(saved.max_bytes);
        }
        if let Some(events) = self.manifest.event_mode().filter(|_| self.scope.events.is_none()) {
            quota = quota.events(events);
        }
        if quota != Quota::new() {
            persist(self.options, || self.scope.admin.set_keyspace_quota(&own.name, quota)).await?;
        }
        Ok(())
    }
}

/// A closed keyspace with as many slots and shards as the backup.
fn same_shape(name: &str, manifest: &Manifest) -> NewKeyspace {
    NewKeyspace::new(name)
        .max_rate(RestoreMark::Closed.on(0))
        .slots(manifest.slots)
        .shards(manifest.parts.len().min(MAX_FIRST_SHARDS) as u32)
}

/// The same with the setup that most of the shards had.
fn new_keyspace(name: &str, manifest: &Manifest) -> NewKeyspace {
    let setup = Setup::most_common(manifest);
    let module = setup.module_in(manifest);
    same_shape(name, manifest)
        .plugin(&module.name)
        .version(&module.version)
        .config(setup.config.to_vec())
        .fuel(setup.fuel)
        .memory_bytes(setup.memory_bytes)
}

/// The backup's modules that the cluster lacks, if none has the name and version of another module.
pub(super) async fn missing_modules<'m>(
    admin: &Admin,
    folder: &Folder,
    manifest: &'m Manifest,
    options: &Options,
) -> Result<Vec<&'m Module>> {
    let known = persist(options, || admin.plugins()).await?;
    let is_missing = |module: &&Module| known.iter().all(|plugin| plugin.sha256 != module.sha256);
    let missing: Vec<&Module> = manifest.plugins.iter().filter(is_missing).collect();
    for Module { name, version, file, .. } in &missing {
        if known.iter().any(|plugin| plugin.name == *name && plugin.version == *version) {
            return Err(Error::Refused(format!(
                "the cluster has another module as plugin {name} {version}: delete that plugin, or \
                 start a new cluster with `--plugin {}`",
                folder.path_of(&file.name).display()
            )));
        }
    }
    Ok(missing)
}

pub(super) async fn upload_modules(
    admin: &Admin,
    folder: &Folder,
    manifest: &Manifest,
    options: &Options,
) -> Result<()> {
    for module in missing_modules(admin, folder, manifest, options).await? {
        let (folder, file) = (folder.clone(), module.file.clone());
        let bytes = blocking(move || files::read_whole(&folder, &file)).await?;
        persist(options, || admin.upload(bytes.clone())).await?;
    }
    Ok(())
}
