//! Commands that export and import keys.

use std::{
    io::{self, SeekFrom},
    os::{fd::AsFd, unix::ffi::OsStringExt},
};

use raft_kv_backup::{self as backup, Cause, ImportFormat, Imported, Stopped};
use serde_json::json;
use tokio::{
    fs::File,
    io::{AsyncReadExt, AsyncSeekExt},
};

use super::etcd::{
    HEAD_BYTES, abort_import, import_server, import_snapshot, refuse_near_miss, refuse_text,
};
use crate::{
    Failure, Printer, Remote, Result,
    args::{Export, Import, Output},
    etcd,
};

const STDIN: &str = "stdin";

pub async fn export(remote: &Remote, printer: &mut Printer, export: Export) -> Result {
    let (client, options) = (remote.connect().await?, remote.transfer(&export.rate));
    let prefix = export.prefix.unwrap_or_default().into_vec();
    if let Some(before) = export.before {
        let past = (prefix.as_slice(), before);
        return Box::pin(super::history::export_before(&client, printer, past, &options)).await;
    }
    let mut export = backup::Export::new(&client, prefix.into(), &options);
    while let Some(lines) = export.next_lines().await? {
        print_lines(printer, &lines)?;
    }
    finish_export(printer, export.resume_token())
}

/// Gives the token for the later events on stderr, once all lines of an export are written.
pub(super) fn finish_export(printer: &mut Printer, token: Option<&str>) -> Result {
    printer.out.flush()?;
    if let Some(token) = token {
        printer.progress.note(&match printer.output {
            Output::Text => format!("a watch continues from there with --resume {token}"),
            Output::Json => json!({ "resume_token": token }).to_string(),
        });
    }
    Ok(())
}

/// Prints whole lines of an export.
pub(super) fn print_lines(printer: &mut Printer, lines: &[u8]) -> Result {
    let lines = String::from_utf8_lossy(lines);
    Ok(printer.out.write_all(raft_kv_text::escape_json(&lines).as_bytes())?)
}

pub async fn import(remote: &Remote, printer: &mut Printer, asked: Import) -> Result {
    let path = asked.file.as_ref().filter(|path| path.as_os_str() != "-");
    let name = path.map_or(STDIN.into(), |path| path.to_string_lossy());
    let scheme = name.split_once("://").map(|(scheme, _)| scheme.to_lowercase());
    if asked.abort {
        return abort_import(remote, printer).await;
    } else if matches!(scheme.as_deref(), Some("http" | "https")) {
        return import_server(remote, printer, &name, &asked).await;
    } else if let Some(path) = path {
        refuse_near_miss(path)?;
    }
    let unreadable = |error| Failure::BadUsage(format!("cannot read {name}: {error}"));
    // Stdin may be a regular file too.
    let mut input = match path {
        None => {
            File::from_std(io::stdin().as_fd().try_clone_to_owned().map_err(unreadable)?.into())
        }
        Some(path) => File::open(path).await.map_err(unreadable)?,
    };
    let mut head = Vec::new();
    // The next read reports an error.
    drop((&mut input).take(HEAD_BYTES).read_to_end(&mut head).await);
    if !raft_kv_etcd_file::is_database(&head) {
        return import_keys(remote, printer, (&head, input), &name, &asked).await;
    }
    let file = match path.filter(|path| path.is_file()) {
        Some(path) => std::fs::File::open(path).map_err(unreadable)?,
        None => etcd::spool(head.as_slice().chain(input)).await?,
    };
    import_snapshot(remote, printer, file, &name, &asked).await
}

/// `head` is the part of `input` that was read already.
async fn import_keys(
    remote: &Remote,
    printer: &mut Printer,
    (head, mut input): (&[u8], File),
    name: &str,
    asked: &Import,
) -> Result {
    let mut import = backup::Import::new().if_absent(asked.if_absent);
    if let Some(format) = asked.format {
        import = import.format(format.into());
    }
    if let Some(ttl) = asked.lease_ttl {
        import = import.lease_ttl(ttl);
    }
    let failure = |stopped: Box<Stopped>| {
        let is_at_fault = name != STDIN && matches!(stopped.cause, Cause::Input(_));
        Failure::Import { stopped, file: is_at_fault.then(|| name.to_owned()) }
    };
    let imported = if asked.dry_run {
        printer.progress.say("checking the input".to_owned());
        import.check(head.chain(input)).await.map_err(failure)?
    } else {
        let (client, options) = (remote.connect().await?, remote.transfer(&asked.rate));
        let is_file = input.metadata().await.is_ok_and(|found| found.is_file());
        let back = SeekFrom::Current(-(head.len() as i64));
        let outcome = match is_file && input.seek(back).await.is_ok() {
            true => import.run_file(&client, input, &options).await,
            false => import.run(&client, head.chain(input), &options).await,
        };
        let has_no_keys = match &outcome {
            Ok(imported) => imported.keys == 0,
            Err(stopped) => stopped.keys == 0 && matches!(stopped.cause, Cause::Input(_)),
        };
        if has_no_keys && asked.format.is_none() {
            refuse_text(&client, name).await?;
        }
        outcome.map_err(failure)?
    };
    let mut ambiguities = Vec::new();
    for found in &imported.ambiguities {
        printer.warn(&found.to_string());
        ambiguities.push(json!({
            "kind": found.kind,
            "place": found.place.to_string(),
            "count": found.count,
            "message": found.message,
        }));
    }
    let object = json!({
        "keys": imported.stored_keys().to_string(),
        "kept_keys": imported.kept_keys.to_string(),
        "dry_run": asked.dry_run,
        "format": imported.format.to_string(),
        "leased_keys": imported.leased_keys.to_string(),
        "flagged_keys": imported.flagged_keys.to_string(),
        "expired_keys": imported.expired_keys.to_string(),
        "skipped_lines": imported.skipped_lines,
        "ignored_columns": imported.ignored_columns,
        "ambiguities": ambiguities,
    });
    printer.print(&summary(&imported, asked), [object])
}

/// The number of keys, and a line for each kind of content that is not stored.
fn summary(imported: &Imported, asked: &Import) -> String {
    let Imported { format, leased_keys, flagged_keys, expired_keys, skipped_lines, .. } = *imported;
    let (kept_keys, keys) = (imported.kept_keys, imported.stored_keys());
    let expiry = if asked.if_absent { "skipped" } else { "removed" };
    let count = if asked.dry_run { "keys to import" } else { "keys imported" };
    let ttl = raft_kv_client::duration::format(asked.lease_ttl.unwrap_or_default());
    let columns = raft_kv_text::escape(&imported.ignored_columns.join(", ")).into_owned();
    let lines = [
        (true, format!("{count}: {keys}")),
        (kept_keys > 0, format!("keys that exist: {kept_keys} (they are kept)")),
        (asked.dry_run || format != ImportFormat::Json, format!("format: {format}")),
        (
            leased_keys > 0,
            format!("keys with an etcd lease: {leased_keys} (they get a TTL of {ttl})"),
        ),
        (
            flagged_keys > 0,
            format!("keys with Consul flags: {flagged_keys} (flags are not stored)"),
        ),
        (expired_keys > 0, format!("keys past their deadline: {expired_keys} (they are {expiry})")),
        (skipped_lines > 0, format!("title lines skipped: {skipped_lines}")),
        (!columns.is_empty(), format!("columns ignored: {columns}")),
    ];
    lines.into_iter().filter(|(applies, _)| *applies).map(|(_, line)| line + "\n").collect()
}
