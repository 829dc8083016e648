//! `import` of a running etcd or its snapshot file.

use std::{fs::File, io::Read, path::Path, time::Duration};

use raft_kv_client::{ClusterKeyspace, Endpoint, Error, NewKeyspace, RaftKVClient};
use serde_json::json;

use crate::{
    Failure, Printer, Remote, Result,
    args::Import,
    etcd::{Server, Snapshot, Target},
    text,
};

/// The first bytes of an input, which show whether it is a snapshot of etcd.
pub(super) const HEAD_BYTES: u64 = 24;
const PLUGIN: &str = "etcd";
/// The default wait for one step. It outlasts the restart of a node.
const PATIENCE: Duration = Duration::from_secs(60);

pub async fn import_server(
    remote: &Remote,
    printer: &mut Printer,
    url: &str,
    asked: &Import,
) -> Result {
    let server = Server::new(url, &asked.etcd, remote.timeout.unwrap_or(PATIENCE))?;
    printer.progress.say("waiting for etcd".to_owned());
    let acknowledged = server.revision().await?;
    let file = server.download(&printer.progress).await?;
    let snapshot = check_snapshot(printer, file, url).await?;
    let copied = snapshot.plan.revision;
    if copied < acknowledged || !snapshot.reader.has_checksum {
        return Err(Failure::Source(format!(
            "the snapshot of {url} is incomplete (it has revision {copied} of {acknowledged}), and \
             nothing was changed: try again with the URL of etcd's leader"
        )));
    }
    send_snapshot(remote, printer, &snapshot, asked).await?;
    // With JSON too: a script must not miss lost writes.
    match server.revision().await {
        Ok(now) if now == copied => {}
        Ok(now) => printer.progress.warn(&format!(
            "etcd has gone on from revision {copied} to {now}, and the copy lacks those changes: \
             unless only leases have expired, stop etcd's clients and import into a new keyspace"
        )),
        Err(failure) => {
            printer.progress.warn(&format!("etcd may have changed since its snapshot: {failure}"))
        }
    }
    print_snapshot(printer, &snapshot, asked)
}

pub async fn import_snapshot(
    remote: &Remote,
    printer: &mut Printer,
    file: File,
    name: &str,
    asked: &Import,
) -> Result {
    let snapshot = check_snapshot(printer, file, name).await?;
    send_snapshot(remote, printer, &snapshot, asked).await?;
    print_snapshot(printer, &snapshot, asked)
}

pub async fn abort_import(remote: &Remote, printer: &mut Printer) -> Result {
    let was_found = target(remote, 0).await?.abort().await?;
    let text = match was_found {
        true => "the import is aborted, and its data is removed\n",
        false => "no import is under way\n",
    };
    printer.print(text, [json!({ "aborted": was_found })])
}

async fn check_snapshot(printer: &Printer, file: File, name: &str) -> Result<Snapshot> {
    printer.progress.say("checking the snapshot".to_owned());
    let name = name.to_owned();
    let checking = tokio::task::spawn_blocking(move || Snapshot::check(file, name));
    checking.await.expect("the check does not panic")
}

/// Imports a snapshot, unless this is a dry run.
async fn send_snapshot(
    remote: &Remote,
    printer: &Printer,
    snapshot: &Snapshot,
    asked: &Import,
) -> Result {
    if asked.lease_ttl.is_some() {
        return Err(Failure::BadUsage(
            "a snapshot of etcd has its leases: leave --lease-ttl out".to_owned(),
        ));
    }
    if !snapshot.reader.has_checksum {
        printer.progress.warn(
            "the file has no checksum, so damage within a value would not show, and a member's \
             database can lack its last writes: prefer a file of `etcdctl snapshot save`",
        );
    }
    if asked.dry_run {
        return Ok(());
    }
    let target = match (target(remote, snapshot.stored_bytes).await, &remote.keyspace) {
        (Err(Failure::Client(Error::NotFound { .. })), Some(name)) => {
            let keyspace = NewKeyspace::new(name.clone()).plugin(PLUGIN);
            let created = remote.admin().await?.create_keyspace(keyspace).await?;
            created.warnings.iter().for_each(|warning| printer.progress.warn(warning));
            Target(patient_client(remote).await?)
        }
        (target, _) => target?,
    };
    let rate = asked.rate.bytes_per_second.unwrap_or(0);
    let opened = target.import(snapshot, rate, &printer.progress).await?;
    if opened.compacted > snapshot.plan.compacted {
        printer.progress.warn(&format!(
            "the keyspace had skipped ahead, as with min-revision: it is at revision {}, and the \
             history before {} is compacted",
            opened.revision, opened.compacted
        ));
    }
    Ok(())
}

async fn patient_client(remote: &Remote) -> Result<RaftKVClient, Error> {
    remote.builder().request_timeout(remote.timeout.unwrap_or(PATIENCE)).connect().await
}

/// Checks the selected keyspace's quota, and its plugin: another one could misread the import's commands.
async fn target(remote: &Remote, bytes: u64) -> Result<Target> {
    let client = patient_client(remote).await?;
    let ClusterKeyspace { keyspace: name, plugin, max_bytes, .. } = keyspace_of(&client).await?;
    let plugin = plugin.unwrap_or_default();
    if plugin.name != PLUGIN {
        return Err(Failure::OtherPlugin(format!(
            "keyspace {name} runs the plugin {}, not etcd: select a new one with --keyspace",
            plugin.name
        )));
    }
    if plugin.version == "0.1.0" {
        return Err(Failure::OtherPlugin(format!(
            "keyspace {name} runs etcd 0.1.0, which cannot import: switch to a newer version \
             with `plugin activate`"
        )));
    }
    if (1..bytes).contains(&max_bytes) {
        let message = format!(
            "the snapshot needs about {}, and keyspace {name} may hold {}: raise that with `keyspace quota`",
            text::size(bytes),
            text::size(max_bytes)
        );
        return Err(Error::QuotaExceeded { message }.into());
    }
    Ok(Target(client))
}

fn print_snapshot(printer: &mut Printer, snapshot: &Snapshot, asked: &Import) -> Result {
    let Snapshot { reader, plan, accounts, orphans, .. } = snapshot;
    let (leases, users, roles) =
        (reader.contents.leases.len(), accounts.users.len(), accounts.roles.len());
    let mut text = format!(
        "the snapshot of etcd {}\n\
         revision  {}, with the history from {}\n\
         changes   {} ({})\n\
         leases    {leases}\n\
         users     {users}; authentication is {}\n\
         roles     {roles}\n",
        if asked.dry_run { "can be imported" } else { "is imported" },
        plan.revision,
        plan.compacted.max(1),
        reader.change_count,
        text::size(reader.change_bytes),
        if accounts.is_enabled { "on" } else { "off" },
    );
    if !orphans.is_empty() {
        text +=
            &format!("keys whose lease etcd has lost: {} (they do not expire)\n", orphans.len());
    }
    let object = json!({
        "format": "snapshot",
        "dry_run": asked.dry_run,
        "revision": plan.revision.to_string(),
        "first_revision": plan.compacted.max(1).to_string(),
        "changes": reader.change_count.to_string(),
        "bytes": reader.change_bytes.to_string(),
        "leases": leases,
        "keys_of_lost_leases": orphans.len(),
        "users": users,
        "roles": roles,
        "auth_enabled": accounts.is_enabled,
        "has_checksum": reader.has_checksum,
    });
    printer.print(&text, [object])
}

/// Fails if the keyspace takes only snapshots. One that is empty or damaged at its start is not recognised.
pub async fn refuse_text(client: &RaftKVClient, input: &str) -> Result {
    let fault = format!("{input} is damaged or not a snapshot of etcd, and nothing was changed");
    let wanted = "the URL of an etcd, or an uncompressed file of `etcdctl snapshot save`";
    match keyspace_of(client).await {
        Ok(ClusterKeyspace { keyspace, plugin: Some(plugin), .. }) if plugin.name == PLUGIN => {
            Err(Failure::BadSnapshot(format!("{fault}: keyspace {keyspace} takes {wanted}")))
        }
        Err(Error::NotFound { .. }) => Err(Failure::BadUsage(format!(
            "{fault}: the keyspace does not exist, and is created only for {wanted}"
        ))),
        _ => Ok(()),
    }
}

/// Explains an argument that means an etcd, but is neither a URL nor a file.
pub fn refuse_near_miss(path: &Path) -> Result {
    let (name, database) = (path.to_string_lossy(), path.join("member/snap/db"));
    let advice = if database.is_file() {
        format!("import etcd's URL, a snapshot, or {} after etcd has stopped", database.display())
    } else if !path.exists() && name.parse::<Endpoint>().is_ok() {
        "for a running etcd, put http:// or https:// before it".to_owned()
    } else {
        return Ok(());
    };
    Err(Failure::BadUsage(format!("cannot read {name}, which is not a file: {advice}")))
}

/// Points from `restore`, which is etcd's word for it, to `import`.
pub fn refuse_snapshot(path: &Path) -> Result {
    let mut head = [0; HEAD_BYTES as usize];
    let is_read =
        path.is_file() && File::open(path).and_then(|mut file| file.read_exact(&mut head)).is_ok();
    if is_read && raft_kv_etcd_file::is_database(&head) {
        return Err(Failure::BadUsage(format!(
            "{} is a snapshot of etcd: use `import`",
            path.display()
        )));
    }
    Ok(())
}

async fn keyspace_of(client: &RaftKVClient) -> Result<ClusterKeyspace, Error> {
    client.admin().keyspace(&client.current_keyspace().await?.name).await
}
