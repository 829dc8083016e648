//! Commands that back up and restore.

use std::{
    io::Write,
    time::{Duration, UNIX_EPOCH},
};

use raft_kv_backup::{self as backup, Manifest, Options, Totals};
use serde_json::json;

use super::Session;
use crate::{
    Failure,
    args::{BackupCommand, Rate, Restore},
    text,
};

/// The end of the year 9999, the last time that RFC 3339 can show.
const LAST_UNIX_MS: u64 = 253_402_300_799_999;

impl<W: Write> Session<'_, W> {
    pub(super) async fn backup(self, command: BackupCommand) -> Result<(), Failure> {
        match command {
            BackupCommand::Create { dir, base, rate } => {
                let (client, options) = (self.builder.clone().connect().await?, self.bulk(&rate));
                let manifest = backup::create(&client, &dir, base.as_deref(), &options).await?;
                let unchanged = manifest.parts.iter().filter(|part| part.unchanged).count();
                let outcome = match base {
                    Some(_) => format!("is complete, {unchanged} of its shards unchanged"),
                    None => "is complete".to_owned(),
                };
                self.print_backup(&manifest, &outcome)
            }
            BackupCommand::Verify { dir } => {
                let options = self.bulk(&Rate { bytes_per_second: None });
                let manifest = backup::verify(&dir, &options).await?;
                self.print_backup(&manifest, "is intact")
            }
            BackupCommand::Compare { dir, rate } => {
                let (client, options) = (self.builder.clone().connect().await?, self.bulk(&rate));
                let manifest = backup::compare(&client, &dir, &options).await?;
                self.print_backup(&manifest, "matches the cluster")
            }
        }
    }

    pub(super) async fn restore(self, restore: Restore) -> Result<(), Failure> {
        let (client, options) = (self.builder.clone().connect().await?, self.bulk(&restore.rate));
        if let Some(dir) = restore.dir.filter(|_| !restore.abort) {
            let manifest = backup::restore(&client, &dir, &options).await?;
            return self.print_backup(&manifest, "is restored");
        }
        let shards = backup::abort_restore(&client, &options).await?;
        let text = match shards {
            0 => "no restore is under way\n",
            _ => "the restore is aborted, and its data is removed\n",
        };
        self.print(text, [json!({ "aborted_shards": shards })])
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

    fn print_backup(self, manifest: &Manifest, outcome: &str) -> Result<(), Failure> {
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
            "created_unix_ms": manifest.created_unix_ms,
            "slots": slots,
            "shards": parts.len(),
            "unchanged_shards": parts.iter().filter(|part| part.unchanged).count(),
            "plugins": plugins,
            "rows": rows.to_string(),
            "bytes": bytes.to_string(),
            "checksum": checksum.to_string(),
        });
        self.print(&text, [object])
    }
}
