//! Commands that back up, restore, export and import.

use std::{io::Write, os::unix::ffi::OsStringExt};

use raft_kv_backup::{self as backup, Manifest, Options, Totals};
use serde_json::json;
use tokio::{fs::File, io::BufReader};

use super::Session;
use crate::{
    Failure,
    args::{BackupCommand, Export, Import, Rate, Restore},
    text,
};

/// Input is read in pieces of this size.
const INPUT_BYTES: usize = 1 << 20;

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

    pub(super) async fn export(self, export: Export) -> Result<(), Failure> {
        let (client, options) = (self.builder.clone().connect().await?, self.bulk(&export.rate));
        let prefix = export.prefix.unwrap_or_default().into_vec();
        let mut export = backup::Export::new(&client, prefix.into(), &options);
        while let Some(lines) = export.next_lines().await? {
            let lines = String::from_utf8_lossy(&lines);
            self.out.write_all(raft_kv_text::escape_json(&lines).as_bytes())?;
        }
        Ok(())
    }

    pub(super) async fn import(self, import: Import) -> Result<(), Failure> {
        let (client, options) = (self.builder.clone().connect().await?, self.bulk(&import.rate));
        let keys = match import.file.filter(|path| path.as_os_str() != "-") {
            None => {
                let input = BufReader::with_capacity(INPUT_BYTES, tokio::io::stdin());
                backup::import(&client, input, &options).await?
            }
            Some(path) => {
                let file = File::open(&path).await.map_err(|error| {
                    Failure::BadUsage(format!("cannot read {}: {error}", path.display()))
                })?;
                let input = BufReader::with_capacity(INPUT_BYTES, file);
                backup::import(&client, input, &options).await?
            }
        };
        self.print(&format!("keys imported: {keys}\n"), [json!({ "keys": keys.to_string() })])
    }

    /// The options of a transfer, whose progress goes to the spinner.
    fn bulk(&self, rate: &Rate) -> Options {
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
        let text = format!(
            "backup {id} {outcome}\n\
             cluster   {cluster_id}\n\
             slots     {slots}\n\
             shards    {}\n\
             plugins   {}\n\
             rows      {rows} ({})\n\
             checksum  {checksum}\n",
            parts.len(),
            plugins.join(", "),
            text::size(bytes)
        );
        let object = json!({
            "backup_id": id.to_string(),
            "cluster_id": cluster_id,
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
