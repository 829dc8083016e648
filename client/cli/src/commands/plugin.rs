//! Commands that manage and call plugins.

use std::fs;

use raft_kv_client::Upload;

use super::{
    cluster::{now, print_end},
    inspect::{plugin_logs, plugin_rows},
    note, payload,
    recorded_calls::{faults, record},
    switch::{activate, roll_back},
};
use crate::{
    Failure, Printer, Remote, Result,
    args::{Call, Output, PluginCommand},
    json, text,
};

/// Less fuel than this is probably a mistake: it is the cost of some 25 writes alone.
const LITTLE_FUEL: u64 = 10_000;

pub async fn plugin(remote: &Remote, printer: &mut Printer, command: PluginCommand) -> Result {
    match command {
        PluginCommand::Logs(logs) => plugin_logs(remote, printer, logs).await,
        PluginCommand::Faults(asked) => faults(remote, printer, asked).await,
        PluginCommand::Record(asked) => record(remote, printer, asked).await,
        PluginCommand::Rows(rows) => plugin_rows(remote, printer, rows).await,
        PluginCommand::List => {
            let plugins = remote.admin().await?.plugin_details().await?;
            let text = text::plugin::list(&plugins, now());
            printer.print(&text, plugins.iter().map(json::plugin::view))
        }
        PluginCommand::Status { name } => {
            let admin = remote.admin().await?;
            let mut plugins = admin.plugin_details().await?;
            if let Some(name) = name {
                plugins.retain(|plugin| plugin.view.name == name);
                if plugins.is_empty() {
                    return Err(Failure::NoSuchPlugin(name));
                }
            }
            let text = text::plugin::status(&plugins, &admin.cluster().await?.shards, now());
            printer.print(&text, plugins.iter().map(json::plugin::view))
        }
        PluginCommand::Upload { file } => {
            let module = fs::read(&file).map_err(|error| {
                Failure::BadUsage(format!("cannot read {}: {error}", file.display()))
            })?;
            let admin = remote.admin().await?;
            printer.progress.say(format!("uploading and compiling {}", file.display()));
            let uploaded = admin.upload(module).await;
            match uploaded {
                Ok(Upload { plugin, operation, breaks, .. }) => {
                    let mut place = "on all nodes";
                    if !operation.message.is_empty() {
                        printer.warn(&operation.message);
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
                            breaks.iter().map(|line| format!("  {}\n", raft_kv_text::escape(line))),
                        );
                        object["breaks"] = breaks.into();
                    }
                    printer.print(&text, [object])
                }
                Err(error) => print_end(printer, Err(error)),
            }
        }
        PluginCommand::Activate(asked) => activate(remote, printer, asked).await,
        PluginCommand::Rollback(rollback) => roll_back(remote, printer, rollback).await,
        PluginCommand::Delete { name, version } => {
            remote.admin().await?.delete_plugin(&name, &version).await?;
            let text = format!("plugin {name} {version} was deleted\n");
            printer.print(&text, [json::plugin::deleted(&name, &version)])
        }
    }
}

pub fn warn_of_little_fuel(printer: &Printer, fuel: u64) {
    if (1..LITTLE_FUEL).contains(&fuel) {
        printer.warn(&format!(
            "--fuel {fuel} is very little, and each command that needs more fails; \
             `raft-kv-plugin bench` shows how much yours need"
        ));
    }
}

pub async fn call(remote: &Remote, printer: &mut Printer, call: Call) -> Result {
    let key = call.key.bytes()?;
    let command = payload(call.command, call.literal)?;
    let client = remote.connect().await?;
    let mut index = None;
    let response = match call.after_index {
        Some(after_index) => {
            printer.progress.say("waiting for a change".to_owned());
            let (response, next) = client.wait(&key, command, after_index, call.wait).await?;
            index = Some(next);
            response
        }
        None if call.stale => client.query_stale(&key, command).await?,
        None if call.query => client.query(&key, command).await?,
        None if call.makes_room => client.apply_making_room(&key, command).await?,
        None => client.apply(&key, command).await?,
    };
    match printer.output {
        Output::Text => {
            printer.out.write_all(&response)?;
            printer.out.write_all(b"\n")?;
            if let Some(index) = index {
                printer.out.flush()?;
                printer.progress.clear();
                note(&format!("wait for the next change with --after-index {index}"));
            }
        }
        Output::Json => {
            let mut object = json::plugin::response(&key, &response);
            if let Some(index) = index {
                object["index"] = index.into();
            }
            printer.json(&object)?;
        }
    }
    Ok(())
}
