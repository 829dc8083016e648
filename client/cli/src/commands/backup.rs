//! Commands that back up and restore.

mod follow;
mod from_history;
mod list;
mod replace;
mod schedule;
mod users;

use std::{
    collections::BTreeSet,
    time::{Duration, UNIX_EPOCH},
};

use raft_kv_backup::{
    self as backup, Followed, Identities, Listed, Manifest, Options, Recipients, Restored, Series,
    Totals,
};
use raft_kv_client::RaftKVClient;
use serde_json::{Value, json};

use self::{
    list::{list_backups, newest_before},
    schedule::{back_up_every, until_signal},
};
use crate::{
    Failure, Printer, Remote, Result, Retry,
    args::{Access, BackupCommand, CreateBackup, Rate, Restore},
    text,
};

/// The end of the year 9999, the last time that RFC 3339 can show.
const LAST_UNIX_MS: u64 = 253_402_300_799_999;
/// A message names at most this many keyspaces.
const NAMES_SHOWN: usize = 20;

const NO_LIMIT: Rate = Rate { bytes_per_second: None };

/// One backup, as text and as JSON.
type Summary = (String, Value);

pub async fn backup(
    remote: &Remote,
    printer: &mut Printer,
    retry: &Retry,
    command: BackupCommand,
) -> Result {
    let summaries = match command {
        BackupCommand::Create(create) => {
            let options = creating(remote, &create)?;
            match create.every {
                Some(interval) => {
                    return until_signal(back_up_every(
                        remote, printer, retry, interval, &create, &options,
                    ))
                    .await;
                }
                None if create.keep.is_some() || is_in_bucket(&create) => {
                    until_signal(back_up(remote, &create, &options)).await?
                }
                None => back_up(remote, &create, &options).await?,
            }
        }
        BackupCommand::Follow(follow) => {
            return until_signal(Box::pin(follow::follow(remote, printer, follow))).await;
        }
        BackupCommand::List { dir, max_age, any_moment, access } => {
            let options = accessing(remote, &access, &NO_LIMIT)?;
            return list_backups(printer, &dir, (max_age, any_moment), &options).await;
        }
        BackupCommand::Verify { dir, access } => {
            let options = accessing(remote, &access, &NO_LIMIT)?;
            if let Some(copy) = Followed::find(&dir, &options).await? {
                let all = copy.verify(&options).await?;
                let intact = |manifest| summary(manifest, "and its changes are intact");
                return print_backups(printer, all.iter().map(intact).collect());
            }
            let found = backup::describe(&dir, &options).await?;
            if found.is_encrypted && access.identity.is_none() {
                backup::verify_stored(&dir, &options).await?;
                let text =
                    "the encrypted files are intact; --identity also checks that they decrypt\n";
                return printer.print(text, [list::object(&found)]);
            }
            let all = backup::verify_all(&dir, &options).await?;
            all.iter()
                .map(|manifest| with_token(summary(manifest, "is intact"), manifest))
                .collect()
        }
        BackupCommand::Compare { dir, access, rate } => {
            let (client, options) = (remote.connect().await?, accessing(remote, &access, &rate)?);
            let found = backup::describe(&dir, &options).await?;
            warn_of_variable(remote, printer, &found);
            let all = match takes_all_in(remote, &found) {
                true => backup::compare_all(&client, &dir, &options).await?,
                false => vec![backup::compare(&client, &dir, &options).await?],
            };
            all.iter().map(|manifest| placed(remote, manifest, "matches the cluster")).collect()
        }
    };
    print_backups(printer, summaries)
}

/// The options of a command that reads backups.
fn accessing(remote: &Remote, access: &Access, rate: &Rate) -> Result<Options> {
    let options = remote.transfer(rate).machine_credentials(access.machine_credentials);
    Ok(match &access.identity {
        Some(file) => options.identities(Identities::read(file)?),
        None => options,
    })
}

/// The options of `backup create`.
fn creating(remote: &Remote, create: &CreateBackup) -> Result<Options> {
    if let Some(name) = remote.keyspace.as_ref().filter(|_| create.all_keyspaces) {
        return Err(Failure::BadUsage(format!(
            "--all-keyspaces cannot be used with --keyspace {name}: leave one out"
        )));
    }
    let options = accessing(remote, &create.access, &create.rate)?;
    let default = if create.no_pause { Duration::ZERO } else { backup::MAX_PAUSE };
    let options = options.max_pause(create.max_pause.unwrap_or(default));
    match &create.recipients {
        Some(file) => Ok(options.recipients(Recipients::read(file)?)),
        None if create.access.identity.is_some() => Err(Failure::BadUsage(
            "--identity only decrypts the base: add --recipients to encrypt the backup".to_owned(),
        )),
        None => Ok(options),
    }
}

async fn back_up(
    remote: &Remote,
    create: &CreateBackup,
    options: &Options,
) -> Result<Vec<Summary>> {
    let client = remote.connect().await?;
    let (dir, base) = (&create.dir, create.base.as_deref());
    if let Some(before) = create.before {
        let manifest = Box::pin(backup::create_before(&client, dir, base, before, options)).await?;
        return Ok(vec![with_moment(created(&manifest, base.is_some()), &manifest)]);
    }
    let summaries =
        |all: &[Manifest]| Vec::from_iter(all.iter().map(|one| created(one, base.is_some())));
    Ok(match create.keep {
        Some(keep) => {
            let series = Series::new(dir, keep).all_keyspaces(create.all_keyspaces).base(base);
            let added = series.add(&client, options).await?;
            schedule::with_place(summaries(&added.manifests), &added)
        }
        None if create.all_keyspaces => {
            summaries(&backup::create_all(&client, dir, base, options).await?)
        }
        None => summaries(&[backup::create(&client, dir, base, options).await?]),
    })
}

pub async fn restore(remote: &Remote, printer: &mut Printer, restore: Restore) -> Result {
    let client = remote.connect().await?;
    let options = accessing(remote, &restore.access, &restore.rate)?
        .allow_open(restore.allow_open)
        .keep_access(restore.keep_access);
    let options = match &restore.recipients {
        Some(file) => options.recipients(Recipients::read(file)?),
        None => options,
    };
    if restore.abort {
        return abort_restore(remote, printer, &client, &options).await;
    }
    let dir = match (&restore.dir, restore.before) {
        (Some(dir), _) => dir,
        (None, Some(before)) => {
            let restored = from_history::restore(remote, &client, (&restore, before), &options);
            let summary = Box::pin(restored).await?;
            return print_backups(printer, vec![summary]);
        }
        (None, None) => {
            let message = "name a backup's folder, or a time of history with --before";
            return Err(Failure::BadUsage(message.to_owned()));
        }
    };
    super::etcd::refuse_snapshot(dir)?;
    if let Some(before) = restore.before
        && let Some(copy) = Followed::find(dir, &options).await?
    {
        let restored = follow::restore(remote, &client, (&restore, before, copy), &options);
        return print_backups(printer, vec![Box::pin(restored).await?]);
    }
    let found = match restore.before {
        Some(time) => newest_before(printer, (time, restore.any_moment), dir, &options).await?,
        None => backup::describe(dir, &options).await?,
    };
    let dir = found.path.clone();
    if restore.replace {
        let replaced = replace::replace(remote, &client, &found, restore.save_to, &options).await?;
        return print_backups(printer, vec![replaced]);
    }
    warn_of_variable(remote, printer, &found);
    if restore.users || restore.only_users {
        return users::restore_with_users(remote, printer, &dir, !restore.only_users, &options)
            .await;
    }
    let summaries = match takes_all_in(remote, &found) {
        true => of_set(remote, backup::restore_all(&client, &dir, &options).await?),
        false => {
            vec![placed(remote, &backup::restore(&client, &dir, &options).await?, "is restored")]
        }
    };
    print_backups(printer, summaries)
}

fn of_set(remote: &Remote, all: Vec<Restored>) -> Vec<Summary> {
    let of_one = |Restored { manifest, was_skipped, .. }| {
        let outcome = match was_skipped {
            true => "was restored earlier, and its keyspace is left as it is",
            false => "is restored",
        };
        let (text, mut object) = placed(remote, &manifest, outcome);
        object["skipped"] = was_skipped.into();
        (text, object)
    };
    all.into_iter().map(of_one).collect()
}

async fn abort_restore(
    remote: &Remote,
    printer: &mut Printer,
    client: &RaftKVClient,
    options: &Options,
) -> Result {
    let was_in_place = replace::is_unfinished(client).await;
    let shards = backup::abort_restore(client, options).await?;
    let mut elsewhere = BTreeSet::new();
    // `restore DIR` takes its keyspace from the backup, which an abort does not have.
    if shards == 0 && remote.keyspace.is_none() {
        let own = client.current_keyspace().await?.name;
        let all = client.admin().cluster().await?.shards.into_iter();
        let frozen = all.filter(|shard| shard.state == "frozen").map(|shard| shard.keyspace);
        elsewhere.extend(frozen.filter(|name| *name != own));
    }
    let text = match shards {
        _ if was_in_place => {
            "the restore is aborted, and the keyspace serves unchanged\n".to_owned()
        }
        0 if elsewhere.is_empty() => "no restore is under way\n".to_owned(),
        0 => format!(
            "no restore is under way in this keyspace; shards are frozen in {}: add --keyspace \
             to abort a restore there\n",
            listed(&Vec::from_iter(elsewhere))
        ),
        _ => "the restore is aborted, and its data is removed\n".to_owned(),
    };
    printer.print(&text, [json!({ "aborted_shards": shards })])
}

/// The variable does not choose where a backup goes.
fn warn_of_variable(remote: &Remote, printer: &Printer, found: &Listed) {
    if let Some((named, keyspace)) = ignored_variable(remote, found) {
        printer.warn(&format!(
            "this uses the backup's keyspace {keyspace}, not RAFT_KV_KEYSPACE: for {named}, add --keyspace"
        ));
    }
}

/// The keyspace in RAFT_KV_KEYSPACE and that of a backup, if they differ and no option names one.
fn ignored_variable<'a>(remote: &Remote, found: &'a Listed) -> Option<(String, &'a str)> {
    let (false, [keyspace]) = (found.is_set, &found.keyspaces[..]) else { return None };
    let named = std::env::var("RAFT_KV_KEYSPACE").ok()?;
    let is_ignored = remote.keyspace.is_none() && !named.is_empty() && named != *keyspace;
    is_ignored.then_some((named, keyspace.as_str()))
}

fn takes_all_in(remote: &Remote, found: &Listed) -> bool {
    remote.keyspace.is_none() && found.is_set
}

/// The summary of a backup that was restored into a keyspace or compared with it.
fn placed(remote: &Remote, manifest: &Manifest, outcome: &str) -> Summary {
    let name = remote.keyspace.as_ref().unwrap_or(&manifest.keyspace.name);
    let (text, mut object) = match *name == manifest.keyspace.name {
        true => summary(manifest, outcome),
        false => summary(manifest, &format!("{outcome}, as keyspace {name}")),
    };
    object["target_keyspace"] = name.as_str().into();
    (text, object)
}

fn print_backups(printer: &mut Printer, summaries: Vec<Summary>) -> Result {
    let (texts, objects): (Vec<_>, Vec<_>) = summaries.into_iter().unzip();
    printer.print(&texts.join("\n"), objects)
}

fn is_in_bucket(create: &CreateBackup) -> bool {
    create.dir.to_string_lossy().to_lowercase().starts_with("s3://")
}

fn listed(names: &[String]) -> String {
    text::first_names(names, NAMES_SHOWN)
}

pub fn utc(unix_ms: u64) -> String {
    let time = UNIX_EPOCH + Duration::from_millis(unix_ms.min(LAST_UNIX_MS));
    humantime::format_rfc3339_seconds(time).to_string()
}

fn created(manifest: &Manifest, has_base: bool) -> Summary {
    let unchanged = manifest.parts.iter().filter(|part| part.unchanged).count();
    let outcome = match has_base {
        true => format!("is complete, {unchanged} of its shards unchanged"),
        false => "is complete".to_owned(),
    };
    with_token(summary(manifest, &outcome), manifest)
}

/// Adds the token from which a watch continues after a backup.
fn with_token((mut text, mut object): Summary, manifest: &Manifest) -> Summary {
    if let Some(token) = manifest.resume_token() {
        text = format!("{text}watch     --resume {token}\n");
        object["resume_token"] = token.into();
    }
    (text, object)
}

/// Adds the time of a backup that was made from history.
fn with_moment((text, object): Summary, manifest: &Manifest) -> Summary {
    let time = raft_kv_text::rfc3339_millis(manifest.created_unix_ms);
    (format!("{text}history   the state of {time}\n"), object)
}

fn summary(manifest: &Manifest, outcome: &str) -> Summary {
    let keyspace = &manifest.keyspace.name;
    let Manifest { id, cluster_id, slots, parts, plugins, .. } = manifest;
    let Totals { rows, bytes, checksum } = manifest.totals;
    let plugins: Vec<String> =
        plugins.iter().map(|module| format!("{} {}", module.name, module.version)).collect();
    let taken = utc(manifest.created_unix_ms);
    let consistency = manifest.consistency.as_ref();
    let moment = match consistency {
        Some(known) if known.one_moment => format!(
            "moment    one for all shards; writes paused for {} ms\n",
            known.pause_micros.div_ceil(1000)
        ),
        Some(known) => format!(
            "moment    one for each shard: {}\n",
            known.reason.replace(char::is_control, " ")
        ),
        None => String::new(),
    };
    let text = format!(
        "backup {id} {outcome}\n\
         taken     {taken}\n\
         cluster   {cluster_id}\n\
         keyspace  {keyspace}\n\
         slots     {slots}\n\
         shards    {}\n\
         plugins   {}\n\
         rows      {rows} ({}); not a count of keys, since plugins keep further rows\n\
         checksum  {checksum}\n{moment}",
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
        "one_moment": consistency.map(|known| known.one_moment),
        "pause_micros": consistency.map(|known| known.pause_micros),
    });
    (text, object)
}
