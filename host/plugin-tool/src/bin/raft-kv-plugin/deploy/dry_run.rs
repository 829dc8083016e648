//! `deploy --dry-run`. It uploads nothing, because an upload takes the version's number, and becomes the
//! default of new keyspaces. So the shards can try only a module that they already have. With `--shadow`, the
//! module is uploaded for the trial, and deleted after it.

use std::path::Path;

use raft_kv_client::{ClusterShard, Error, PluginInfo, RaftKVClient};
use raft_kv_interface::{Finding, FindingKind, Interface, generate::protobuf};
use raft_kv_plugin_tool::describe;
use raft_kv_proto::message;
use raft_kv_sandbox::ModuleInfo;

use super::{
    Action, Deploy, Report, exists,
    findings::{refused, without_warnings},
    keyspace_name, version_taken,
};
use crate::{Failure, config::validate_bytes, engine, load, output::warn, say, waiting::Waiting};

impl Deploy {
    pub(super) async fn try_on(
        &self,
        client: &RaftKVClient,
        path: &Path,
    ) -> Result<Report, Failure> {
        let waiting = Waiting::on("the comparison with the cluster's plugins");
        let engine = engine()?;
        let (bytes, module) = load(path, &engine)?;
        let manifest = &module.info().manifest;
        let plugin = message!(PluginInfo {
            name: manifest.name.clone(),
            version: manifest.version.clone(),
            sha256: module.hash().to_string(),
        });
        let keyspace = keyspace_name(self.keyspace.as_deref(), &plugin.name)?;
        let label = format!("{} {}", plugin.name, plugin.version);
        let is_uploaded = is_uploaded(client, &plugin).await?;
        let is_new = !exists(client, &keyspace).await?;
        if is_new || (self.config.is_given() && !is_uploaded) {
            validate_bytes(&engine, &module, self.config.bytes()?)?;
        }
        drop(waiting);

        let mut report = self.report(&keyspace, plugin);
        if is_new {
            report.action = Action::Create;
            self.skip_shadow()?;
            say(&format!("nothing was changed: the new keyspace {keyspace} would run {label}"))?;
            return Ok(report);
        }
        if self.shadow.duration.is_some() {
            return self.to(client, &bytes).await;
        }
        let client = client.keyspace(&keyspace);
        let interface = describe::interface_of(&bytes).map_err(Failure::Plugin)?;
        let Some(switch) = self.plan(&client, interface.is_some(), &mut report).await? else {
            return Ok(report);
        };
        if is_uploaded {
            self.rehearse(&client, &switch, &mut report).await?;
        } else {
            let findings = compare(&client, &switch.shards, module.info(), interface).await?;
            self.check_breaks(&without_warnings(findings)?, &mut report)?;
            report.complete = false;
            warn(&format!(
                "the shards may still refuse it: to have them try it on their data, run \
                 `raft-kv-client plugin upload {}`, and then this again",
                path.display()
            ))?;
        }
        report.canary = self.choose_canary(&client, &switch).await?;
        say(&report.would_switch())?;
        Ok(report)
    }
}

/// Fails as an upload does if another module has the name and version.
async fn is_uploaded(client: &RaftKVClient, plugin: &PluginInfo) -> Result<bool, Failure> {
    let PluginInfo { name, version, sha256, .. } = plugin;
    let all = client.admin().plugins().await?;
    match all.iter().find(|one| one.name == *name && one.version == *version) {
        Some(other) if other.sha256 != *sha256 => {
            let message = format!(
                "another module calls itself {name} {version}: give this one a version of its own"
            );
            Err(version_taken(&message))
        }
        known => Ok(known.is_some_and(|known| !known.nodes.is_empty())),
    }
}

/// The findings that need no stored data.
async fn compare(
    client: &RaftKVClient,
    shards: &[ClusterShard],
    ModuleInfo { manifest, has_migrate, .. }: &ModuleInfo,
    new: Option<Interface>,
) -> Result<Vec<Finding>, Failure> {
    let mut running = shards.iter().filter_map(|shard| shard.plugin.as_ref());
    if let Some(other) = running.find(|one| one.name != manifest.name) {
        let text = format!("the keyspace runs another plugin, {}", other.name);
        let converts = manifest.takes_over.contains(&other.name)
            || (*has_migrate && manifest.layout.is_none());
        if !converts && shards.iter().any(|shard| shard.data_bytes > Some(0)) {
            return Err(refused(
                format!("{text}, whose data it cannot take over: use a new keyspace"),
                &[],
            ));
        }
        return Ok(Vec::new());
    }
    let old = match client.objects().describe().await {
        Err(Error::OtherPlugin { .. }) => return Ok(Vec::new()),
        described => Interface::parse(described?.interface.as_bytes()),
    };
    let old = old.map_err(|message| Error::BadResponse { message })?;
    if let Some(moved) = new.as_ref().and_then(|new| old.type_moved_in(new)) {
        return Err(refused(format!("{moved}: keep the main type, or use a new keyspace"), &[]));
    }
    Ok(match new {
        Some(new) => [old.breaks_in(&new), protobuf::changes(&old, &new)].concat(),
        None => vec![Finding::new(FindingKind::Other, "the module no longer has objects")],
    })
}
