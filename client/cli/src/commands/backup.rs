//! Commands that back up and restore.

use std::{
    collections::BTreeSet,
    io::Write,
    path::Path,
    time::{Duration, UNIX_EPOCH},
};

use raft_kv_backup::{self as backup, Manifest, Options, Restored, Totals};
use raft_kv_client::RaftKVClient;
use serde_json::{Value, json};

use super::Session;
use crate::{
    Failure,
    args::{BackupCommand, Rate, Restore},
    text,
};

/// The end of the year 9999, the last time that RFC 3339 can show.
const LAST_UNIX_MS: u64 = 253_402_300_799_999;
/// A warning names at most this many keyspaces.
const NAMES_SHOWN: usize = 20;

/// One backup, as text and as JSON.
type Summary = (String, Value);

impl<W: Write> Session<'_, W> {
    pub(super) async fn backup(self, command: BackupCommand) -> Result<(), Failure> {
        let summaries = match command {
            BackupCommand::Create { dir, all_keyspaces: false, base, rate } => {
                vec![self.back_up_one(&dir, base.as_deref(), &rate).await?]
            }
            BackupCommand::Create { dir, all_keyspaces: true, base, rate } => {
                if let Some(name) = &self.keyspace {
                    return Err(Failure::BadUsage(format!(
                        "--all-keyspaces cannot be used with --keyspace {name}: leave one out"
                    )));
                }
                let (client, options) = (self.builder.clone().connect().await?, self.bulk(&rate));
                let all = backup::create_all(&client, &dir, base.as_deref(), &options).await?;
                all.iter().map(|manifest| created(manifest, base.is_some())).collect()
            }
            BackupCommand::Verify { dir } => {
                let options = self.bulk(&Rate { bytes_per_second: None });
                let all = backup::verify_all(&dir, &options).await?;
                all.iter().map(|manifest| summary(manifest, "is intact")).collect()
            }
            BackupCommand::Compare { dir, rate } => {
                let (client, options) = (self.builder.clone().connect().await?, self.bulk(&rate));
                self.warn_of_variable(&dir);
                let all = match self.takes_all_in(&dir) {
                    true => backup::compare_all(&client, &dir, &options).await?,
                    false => vec![backup::compare(&client, &dir, &options).await?],
                };
                all.iter().map(|manifest| self.placed(manifest, "matches the cluster")).collect()
            }
        };
        self.print_backups(summaries)
    }

    async fn back_up_one(
        &self,
        dir: &Path,
        base: Option<&Path>,
        rate: &Rate,
    ) -> Result<Summary, Failure> {
        let (client, options) = (self.builder.clone().connect().await?, self.bulk(rate));
        let mut left_out = match self.keyspace {
            Some(_) => Vec::new(),
            None => backup::keyspace_names(&client, &options).await?,
        };
        let manifest = backup::create(&client, dir, base, &options).await?;
        let (own, (text, mut object)) =
            (&manifest.keyspace.name, created(&manifest, base.is_some()));
        left_out.retain(|name| name != own);
        if !left_out.is_empty() {
            // With JSON too: a script that is older than keyspaces does not read the field.
            self.progress.warn(&format!(
                "this backup holds only keyspace {own}, and leaves out {}: add --all-keyspaces, or \
                 --keyspace {own} if that is intended",
                listed(&left_out)
            ));
            object["keyspaces_left_out"] = left_out.into();
        }
        Ok((text, object))
    }

    pub(super) async fn restore(self, restore: Restore) -> Result<(), Failure> {
        let (client, options) = (self.builder.clone().connect().await?, self.bulk(&restore.rate));
        let Some(dir) = restore.dir.filter(|_| !restore.abort) else {
            return self.abort_restore(&client, &options).await;
        };
        self.warn_of_variable(&dir);
        let summaries = if self.takes_all_in(&dir) {
            let of_set = |Restored { manifest, was_skipped, .. }| {
                let outcome = match was_skipped {
                    true => "was restored earlier, and its keyspace is left as it is",
                    false => "is restored",
                };
                let (text, mut object) = self.placed(&manifest, outcome);
                object["skipped"] = was_skipped.into();
                (text, object)
            };
            backup::restore_all(&client, &dir, &options).await?.into_iter().map(of_set).collect()
        } else {
            vec![self.placed(&backup::restore(&client, &dir, &options).await?, "is restored")]
        };
        self.print_backups(summaries)
    }

    async fn abort_restore(self, client: &RaftKVClient, options: &Options) -> Result<(), Failure> {
        let shards = backup::abort_restore(client, options).await?;
        let mut elsewhere = BTreeSet::new();
        // `restore DIR` takes its keyspace from the backup, which an abort does not have.
        if shards == 0 && self.keyspace.is_none() {
            let own = client.current_keyspace().await?.name;
            let all = client.admin().cluster().await?.shards.into_iter();
            let frozen = all.filter(|shard| shard.state == "frozen").map(|shard| shard.keyspace);
            elsewhere.extend(frozen.filter(|name| !name.is_empty() && *name != own));
        }
        let text = match shards {
            0 if elsewhere.is_empty() => "no restore is under way\n".to_owned(),
            0 => format!(
                "no restore is under way in this keyspace; shards are frozen in {}: add --keyspace \
                 to abort a restore there\n",
                listed(&Vec::from_iter(elsewhere))
            ),
            _ => "the restore is aborted, and its data is removed\n".to_owned(),
        };
        self.print(&text, [json!({ "aborted_shards": shards })])
    }

    /// The variable does not choose where a backup goes.
    fn warn_of_variable(&self, dir: &Path) {
        if self.keyspace.is_none()
            && let Ok(named) = std::env::var("RAFT_KV_KEYSPACE")
            && let Ok(Manifest { keyspace, .. }) = Manifest::read(dir)
            && !named.is_empty()
            && named != keyspace.name
        {
            self.warn(&format!(
                "this uses the backup's keyspace {}, not RAFT_KV_KEYSPACE: for {named}, add --keyspace",
                keyspace.name
            ));
        }
    }

    fn takes_all_in(&self, dir: &Path) -> bool {
        self.keyspace.is_none() && backup::is_set(dir)
    }

    /// The options of a transfer, whose progress goes to the spinner.
    pub(super) fn bulk(&self, rate: &Rate) -> Options {
        let spinner = self.progress.clone();
        let options = Options::new().rate(rate.bytes_per_second.unwrap_or(0));
        let options = options.on_progress(move |progress| {
            let (stage, size) = (progress.stage, text::size(progress.bytes));
            spinner.say(match progress.percent {
                Some(percent) => format!("{stage}: {percent} %, {size}"),
                None if progress.bytes > 0 => format!("{stage}: {size}"),
                None => stage.to_string(),
            });
        });
        match self.timeout {
            Some(timeout) => options.patience(timeout),
            None => options,
        }
    }

    /// The summary of a backup that was restored into a keyspace or compared with it.
    fn placed(&self, manifest: &Manifest, outcome: &str) -> Summary {
        let name = self.keyspace.as_ref().unwrap_or(&manifest.keyspace.name);
        let (text, mut object) = match *name == manifest.keyspace.name {
            true => summary(manifest, outcome),
            false => summary(manifest, &format!("{outcome}, as keyspace {name}")),
        };
        object["target_keyspace"] = name.as_str().into();
        (text, object)
    }

    fn print_backups(self, summaries: Vec<Summary>) -> Result<(), Failure> {
        let (texts, objects): (Vec<_>, Vec<_>) = summaries.into_iter().unzip();
        self.print(&texts.join("\n"), objects)
    }
}

fn listed(names: &[String]) -> String {
    match names.split_at(names.len().min(NAMES_SHOWN)) {
        (shown, []) => shown.join(", "),
        (shown, rest) => format!("{} and {} more", shown.join(", "), rest.len()),
    }
}

fn created(manifest: &Manifest, has_base: bool) -> Summary {
    let unchanged = manifest.parts.iter().filter(|part| part.unchanged).count();
    match has_base {
        true => summary(manifest, &format!("is complete, {unchanged} of its shards unchanged")),
        false => summary(manifest, "is complete"),
    }
}

fn summary(manifest: &Manifest, outcome: &str) -> Summary {
    let keyspace = &manifest.keyspace.name;
    let Manifest { id, cluster_id, slots, parts, plugins, .. } = manifest;
    let Totals { rows, bytes, checksum } = manifest.totals;
    let plugins: Vec<String> =
        plugins.iter().map(|module| format!("{} {}", module.name, module.version)).collect();
    let taken = UNIX_EPOCH + Duration::from_millis(manifest.created_unix_ms.min(LAST_UNIX_MS));
    let taken = humantime::format_rfc3339_seconds(taken);
    let text = format!(
        "backup {id} {outcome}\n\
         taken     {taken}\n\
         cluster   {cluster_id}\n\
         keyspace  {keyspace}\n\
         slots     {slots}\n\
         shards    {}\n\
         plugins   {}\n\
         rows      {rows} ({}); not a count of keys, since plugins keep further rows\n\
         checksum  {checksum}\n",
        parts.len(),
        plugins.join(", "),
        text::size(bytes)
    );
    let object = json!({
        "backup_id": id.to_string(),
        "cluster_id": cluster_id,
        "keyspace": keyspace,
        "created_unix_ms": manifest.created_unix_ms,
        "slots": slots,
        "shards": parts.len(),
        "unchanged_shards": parts.iter().filter(|part| part.unchanged).count(),
        "plugins": plugins,
        "rows": rows.to_string(),
        "bytes": bytes.to_string(),
        "checksum": checksum.to_string(),
    });
    (text, object)
}
