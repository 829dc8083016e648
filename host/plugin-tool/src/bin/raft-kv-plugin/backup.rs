//! `--from`: lets a file of commands begin with the rows, configuration, limits and time of a backup.

use std::{
    collections::BTreeSet,
    error::Error as _,
    fs::Permissions,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use clap::Args;
use raft_kv_backup::{Error, Identities, Options, Part, Reader};
use raft_kv_engine::{LocalPlugin, LocalSwitch, limits_of};
use raft_kv_interface::Interface;
use raft_kv_plugin_tool::{
    commands::Script,
    describe,
    start::{Start, use_real_slots},
};
use raft_kv_proto::slot_of;
use raft_kv_sandbox::{Manifest, MemoryStorage, PluginEngine, PluginModule};
use raft_kv_storage::Allowance;
use raft_kv_text::{escape, rfc3339_millis, to_stderr};
use tempfile::TempDir;

use super::{Configuration, Failure, accept, counted, deploy::runtime, waiting::Waiting};

/// The most bytes of rows that are loaded. A test of determinism holds two copies of them.
const MAX_BYTES: u64 = 256 << 20;

#[derive(Debug, Default, Args)]
pub(super) struct Backup {
    /// Begin with the rows, configuration, limits and time of a backup: its folder, the newest of several backups, the newest moment of a continuous backup, or s3://BUCKET/PREFIX
    #[arg(long, value_name = "BACKUP", requires = "module")]
    from: Option<PathBuf>,
    /// Decrypt the backup with the secret keys of age in this file
    #[arg(long, value_name = "FILE", requires = "from")]
    identity: Option<PathBuf>,
    /// Without AWS_ACCESS_KEY_ID, fetch keys for S3 for the role of this machine or pod
    #[arg(long, requires = "from")]
    machine_credentials: bool,
}

/// The module that is tried.
#[derive(Clone, Copy)]
pub(super) struct Subject<'a> {
    pub(super) engine: &'a PluginEngine,
    pub(super) module: &'a PluginModule,
    pub(super) bytes: &'a [u8],
}

/// Some slots of a backup, and the plugin that wrote them.
struct Saved {
    start: Start,
    module: Vec<u8>,
    allowance: Allowance,
    config: Bytes,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let cause = error.source().map(|cause| format!(": {cause}")).unwrap_or_default();
        Failure::Usage(format!("--from: {error}{cause}"))
    }
}

impl Backup {
    pub(super) fn is_given(&self) -> bool {
        self.from.is_some()
    }

    /// Moves the scripts to the backup's keyspace, if there is a backup. The first script gets its rows.
    pub(super) fn begin(
        &self,
        subject: Subject<'_>,
        config: &Configuration,
        scripts: &mut [&mut Script],
    ) -> Result<(), Failure> {
        let Some(folder) = &self.from else { return Ok(()) };
        let _waiting = Waiting::on("the backup's rows");
        use_real_slots(subject.engine);
        let commands = scripts.iter().flat_map(|script| &script.commands);
        let keys = BTreeSet::from_iter(commands.map(|command| command.key.clone()));
        let work = private_folder()?;
        let mut saved = runtime()?.block_on(async {
            let reader = Reader::newest(folder, &work.path().join("now"), &self.options()?).await?;
            Saved::read(&reader, &keys, &subject.module.info().manifest).await
        })?;
        let config = if config.is_given() { config.bytes()? } else { saved.config.clone() };
        saved.switch_to(subject, config.clone())?;
        for script in scripts {
            let storage = std::mem::take(&mut saved.start.storage);
            script.begin_at(Start { storage, ..saved.start }, &config);
        }
        Ok(())
    }

    fn options(&self) -> Result<Options, Error> {
        let options = Options::new()
            .machine_credentials(self.machine_credentials)
            .on_warning(|warning| to_stderr(&format_args!("warning: {warning}")));
        Ok(match &self.identity {
            Some(file) => options.identities(Identities::read(file)?),
            None => options,
        })
    }
}

impl Saved {
    /// Reads the slots of these keys.
    async fn read(
        reader: &Reader,
        keys: &BTreeSet<Bytes>,
        tried: &Manifest,
    ) -> Result<Saved, Failure> {
        let manifest = reader.manifest();
        let slots = BTreeSet::from_iter(keys.iter().map(|key| slot_of(key, manifest.slots)));
        let parts = reader.parts_with(&slots);
        let part = alike(&parts)?;
        check_size(&parts, &slots)?;
        let plugin = manifest.plugins.iter().find(|one| one.sha256 == part.plugin);
        let plugin = plugin.expect("a manifest has the plugin of each part");
        let module = reader.module(plugin).await?;
        let checked = raft_kv_sandbox::check_module(&module).map_err(|error| {
            Failure::Usage(format!("--from: this program cannot run the backup's plugin: {error}"))
        })?;
        check_fit(&checked.manifest, tried).map_err(Failure::Usage)?;

        let latest = |of: fn(&Part) -> u64| manifest.parts.iter().map(of).max().unwrap_or(0);
        // The time of an idle shard stands still.
        let time_ms = latest(|part| part.time_unix_ms).max(manifest.created_unix_ms);
        let index = latest(|part| part.index_base.saturating_add(part.applied_index));
        let count = slots.len();
        let storage = reader.read_rows(slots, MemoryStorage::default(), MemoryStorage::insert);
        let storage = storage.await?;
        to_stderr(&format_args!(
            "from keyspace {} at {} ({} {}): {} in {count} of {} slots",
            manifest.keyspace.name,
            rfc3339_millis(time_ms),
            checked.manifest.name,
            checked.manifest.version,
            counted(storage.rows().len(), "row", "rows"),
            manifest.slots
        ));
        if storage.rows().is_empty() && manifest.totals.rows > 0 {
            to_stderr(
                &"warning: the backup has no rows for the commands' keys: name real keys with @key",
            );
        }
        let Part { fuel, memory_bytes, fresh_instances, .. } = *part;
        let allowance = Allowance { fuel, memory_bytes, fresh_instances };
        let (slots, limits) = (Some(manifest.slots), limits_of(allowance));
        let start = Start { storage, slots, index, time_ms, limits };
        Ok(Saved { start, module, allowance, config: part.config.clone().into() })
    }

    /// Activates the subject on the rows, as `deploy --allow-breaking` would.
    fn switch_to(&mut self, subject: Subject<'_>, config: Bytes) -> Result<(), Failure> {
        let Subject { engine, module, bytes } = subject;
        let old = match self.module == bytes {
            true => None,
            false => Some(accept(Path::new("the backup's plugin"), &self.module, engine)?),
        };
        let interface = |bytes: &[u8]| -> Result<Option<Interface>, Failure> {
            describe::interface_of(bytes).map_err(Failure::Plugin)
        };
        let (before, after) = (interface(&self.module)?, interface(bytes)?);
        let old = old.as_ref().unwrap_or(module);
        let from = LocalPlugin::new(old, before.as_ref(), self.allowance, self.config.clone());
        let to = LocalPlugin::new(module, after.as_ref(), self.allowance, config);
        self.start.index += 1;
        let mut switch = LocalSwitch::new(from, to, self.start.index, self.start.time_ms);
        switch.slots = self.start.slots.unwrap_or(1);
        loop {
            let scratch = private_folder()?;
            let refusal = switch
                .run(engine, &mut self.start.storage, scratch.path())
                .map_err(|error| Failure::Here(format!("cannot migrate the backup: {error}")))?;
            let Some(refusal) = refusal else { break };
            if refusal.breaks.is_empty() || switch.allow_breaking {
                let message =
                    format!("the backup's keyspace would refuse {module}: {}", refusal.reason);
                return Err(Failure::Plugin(escape(&message).into_owned()));
            }
            for text in &refusal.breaks {
                to_stderr(&format_args!("warning: this version breaks: {}", escape(text)));
            }
            switch.allow_breaking = true;
        }
        // The calls that set the wake times are not the file's commands.
        self.start.storage.take_sealed();
        Ok(())
    }
}

/// A temporary folder for real data.
fn private_folder() -> Result<TempDir, Failure> {
    let folder = tempfile::Builder::new().permissions(Permissions::from_mode(0o700)).tempdir();
    folder.map_err(|error| Failure::Here(format!("cannot make a temporary folder: {error}")))
}

/// One of the parts, if all ran the same plugin with the same configuration.
fn alike<'a>(parts: &[&'a Part]) -> Result<&'a Part, Failure> {
    let first = *parts.first().expect("a file has a command, and a backup has each slot");
    match parts.iter().find(|part| part.plugin != first.plugin || part.config != first.config) {
        None => Ok(first),
        Some(other) => Err(Failure::Usage(format!(
            "--from: shards {} and {} of the backup ran different versions or configurations: use a \
             backup from before or after that activation",
            first.shard, other.shard
        ))),
    }
}

fn check_size(parts: &[&Part], slots: &BTreeSet<u32>) -> Result<(), Failure> {
    let sums = parts.iter().flat_map(|part| &part.digests).filter(|sum| slots.contains(&sum.slot));
    let bytes = sums.fold(0_u64, |bytes, sum| bytes.saturating_add(sum.bytes));
    if bytes <= MAX_BYTES {
        return Ok(());
    }
    Err(Failure::Usage(format!(
        "--from: the commands' keys lie in {} with {} MiB of rows, and at most {} MiB are loaded: \
         use fewer keys, or restore the backup into another keyspace and deploy there",
        counted(slots.len(), "slot", "slots"),
        bytes.div_ceil(1 << 20),
        MAX_BYTES >> 20
    )))
}

/// Refuses the rows of another plugin, and the rows of a later layout.
fn check_fit(saved: &Manifest, tried: &Manifest) -> Result<(), String> {
    let [stored, known] = [saved, tried].map(|manifest| manifest.layout.unwrap_or(1));
    if tried.takes_over.contains(&saved.name) && saved.name != tried.name {
        Ok(())
    } else if saved.name != tried.name {
        Err(format!(
            "--from: the backup has rows of the plugin {}, and this module is {}: use a backup of a \
             keyspace that runs {1}",
            saved.name, tried.name
        ))
    } else if stored > known {
        Err(format!(
            "--from: the backup has layout {stored} (version {}), and this module only knows layouts up \
             to {known}: use a newer module or an older backup",
            saved.version
        ))
    } else {
        Ok(())
    }
}
