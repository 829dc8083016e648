//! Commands that manage and call plugins.

use std::{fs, io::Write};

use raft_kv_client::{ClientBuilder, Upload};

use super::{Session, cluster::now, note, payload, write_json};
use crate::{
    Failure,
    args::{Call, Output, PluginCommand},
    json, text,
};

/// Less fuel than this is probably a mistake: it is the cost of some 25 writes alone.
const LITTLE_FUEL: u64 = 10_000;

impl<W: Write> Session<'_, W> {
    /// `builder` and `endpoints` are for [`Self::plugin_logs`].
    pub(super) async fn plugin(
        self,
        command: PluginCommand,
        builder: ClientBuilder,
        endpoints: (&str, bool),
    ) -> Result<(), Failure> {
        match command {
            PluginCommand::Logs(logs) => self.plugin_logs(logs, builder, endpoints).await,
            PluginCommand::Rows(rows) => self.plugin_rows(rows).await,
            PluginCommand::List => {
                let plugins = self.admin().await?.plugin_details().await?;
                let text = text::plugin::list(&plugins, now());
                self.print(&text, plugins.iter().map(json::plugin::view))
            }
            PluginCommand::Status { name } => {
                let admin = self.admin().await?;
                let mut plugins = admin.plugin_details().await?;
                if let Some(name) = name {
                    plugins.retain(|plugin| plugin.view.name == name);
                    if plugins.is_empty() {
                        return Err(Failure::NoSuchPlugin(name));
                    }
                }
                let text = text::plugin::status(&plugins, &admin.cluster().await?.shards, now());
                self.print(&text, plugins.iter().map(json::plugin::view))
            }
            PluginCommand::Upload { file } => {
                let module = fs::read(&file).map_err(|error| {
                    Failure::BadUsage(format!("cannot read {}: {error}", file.display()))
                })?;
                let admin = self.admin().await?;
                self.progress.say(format!("uploading and compiling {}", file.display()));
                let uploaded = admin.upload(module).await;
                match uploaded {
                    Ok(Upload { plugin, operation, breaks, .. }) => {
                        let mut place = "on all nodes";
                        if !operation.message.is_empty() {
                            self.warn(&operation.message);
                            place = "uploaded";
                        }
                        let mut text = format!(
                            "plugin {} {} is {place} (sha256 {})\n",
                            plugin.name, plugin.version, plugin.sha256
                        );
                        let mut object = json::plugin::uploaded(&plugin, &operation);
                        if !breaks.is_empty() {
                            text += "activating it would break:\n";
                            text.extend(
                                breaks
                                    .iter()
                                    .map(|line| format!("  {}\n", raft_kv_text::escape(line))),
                            );
                            object["breaks"] = breaks.into();
                        }
                        self.print(&text, [object])
                    }
                    Err(error) => self.ended(Err(error)),
                }
            }
            PluginCommand::Activate(activate) => self.activate(activate).await,
            PluginCommand::Rollback(rollback) => self.roll_back(rollback).await,
            PluginCommand::Delete { name, version } => {
                self.admin().await?.delete_plugin(&name, &version).await?;
                let text = format!("plugin {name} {version} was deleted\n");
                self.print(&text, [json::plugin::deleted(&name, &version)])
            }
        }
    }

    pub(super) fn warn_of_little_fuel(&self, fuel: u64) {
        if (1..LITTLE_FUEL).contains(&fuel) {
            self.warn(&format!(
                "--fuel {fuel} is very little, and each command that needs more fails; \
                 `raft-kv-plugin bench` shows how much yours need"
            ));
        }
    }

    pub(super) async fn call(self, call: Call) -> Result<(), Failure> {
        let key = call.key.bytes()?;
        let command = payload(call.command, call.literal)?;
        let client = self.builder.connect().await?;
        let mut index = None;
        let response = match call.after_index {
            Some(after_index) => {
                self.progress.say("waiting for a change".to_owned());
                let (response, next) = client.wait(&key, command, after_index, call.wait).await?;
                index = Some(next);
                response
            }
            None if call.stale => client.query_stale(&key, command).await?,
            None if call.query => client.query(&key, command).await?,
            None if call.makes_room => client.apply_making_room(&key, command).await?,
            None => client.apply(&key, command).await?,
        };
        match self.output {
            Output::Text => {
                self.out.write_all(&response)?;
                self.out.write_all(b"\n")?;
                if let Some(index) = index {
                    self.out.flush()?;
                    self.progress.clear();
                    note(&format!("wait for the next change with --after-index {index}"));
                }
            }
            Output::Json => {
                let mut object = json::plugin::response(&key, &response);
                if let Some(index) = index {
                    object["index"] = index.into();
                }
                write_json(self.out, &object)?;
            }
        }
        Ok(())
    }
}
