//! `delete --prefix`.
//!
//! It lists the keys with their versions, marks history, and then deletes each key on the condition of that version.
//! *Invariant:* so the marked moment has every value that is deleted, whatever others write meanwhile.

use raft_kv_client::{Error, Operation, RaftKVClient, Version, scripting::is_transient};
use raft_kv_text::{escape, escape_bytes, escape_json, rfc3339_millis};
use serde_json::json;

use crate::{
    Failure, Printer, Remote, Result,
    args::{ByPrefix, Output},
    json::with_bytes,
    sorter::{Sorted, Sorter},
};

/// A batch ends at this many keys, or at this many bytes of keys.
const BATCH_KEYS: usize = 1000;
const BATCH_BYTES: usize = 1 << 20;
/// How often the listing updates its progress.
const KEYS_PER_REPORT: u64 = 100;

#[derive(Default)]
struct Counts {
    deleted: u64,
    /// The keys that were written or removed since they were listed.
    skipped: u64,
}

pub async fn delete_prefix(
    remote: &Remote,
    printer: &mut Printer,
    prefix: &[u8],
    asked: ByPrefix,
) -> Result {
    if prefix.is_empty() && !asked.force && !asked.dry_run {
        let message = "the empty prefix matches all keys of the keyspace: add --force to confirm \
                       that they are to be deleted";
        return Err(Failure::BadUsage(message.to_owned()));
    }
    let client = remote.connect().await?;
    if asked.dry_run {
        let keys = list(&client, printer, prefix).await?;
        return print_keys(printer, keys);
    }
    check_role(&client, prefix).await?;
    let keys = list(&client, printer, prefix).await?;
    let undo_command = match keys.next_key() {
        Some(_) => mark(remote, &client, printer, prefix, asked.force).await?,
        None => None,
    };
    let mut counts = Counts::default();
    let ended = delete_all(&client, printer, keys, &mut counts).await;
    let Counts { deleted, skipped } = counts;
    let mut text = format!("keys deleted: {deleted}\n");
    if skipped > 0 {
        text += &format!("keys skipped: {skipped} (they were written or removed meanwhile)\n");
    }
    let object = json!({
        "deleted_keys": deleted.to_string(),
        "skipped_keys": skipped.to_string(),
        "undo_command": undo_command,
    });
    printer.print(&text, [object])?;
    if ended.is_err() {
        printer.warn("keys are left: run the command again to delete them");
    }
    ended
}

/// Refuses a user who may write only some of the keys, with a delete that can remove nothing.
async fn check_role(client: &RaftKVClient, prefix: &[u8]) -> Result {
    // Roles have UTF-8 prefixes, so only the empty one covers this byte.
    let key: &[u8] = if prefix.is_empty() { b"\xff" } else { prefix };
    match client.compare_and_delete(key, Version::ABSENT).await {
        Ok(()) | Err(Error::VersionMismatch { .. }) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// The keys with their versions.
async fn list(client: &RaftKVClient, printer: &Printer, prefix: &[u8]) -> Result<Sorted> {
    let (mut pairs, mut keys, mut count) = (client.scan(prefix).stream(), Sorter::default(), 0_u64);
    while let Some(pair) = pairs.next().await.transpose()? {
        if count.is_multiple_of(KEYS_PER_REPORT) {
            printer.progress.say(format!("listing: {count} keys so far"));
        }
        count += 1;
        keys.push(pair.key.to_vec(), pair.version.0.to_le_bytes().to_vec())?;
    }
    keys.finish()
}

fn print_keys(printer: &mut Printer, mut keys: Sorted) -> Result {
    let mut count = 0_u64;
    while let Some((key, _)) = keys.pop()? {
        count += 1;
        printer.print(&(escape_bytes(&key) + "\n"), [with_bytes(json!({}), "key", &key)])?;
    }
    printer.out.flush()?;
    printer.note(&format!("keys to delete: {count}"));
    Ok(())
}

/// Keeps a moment, and names the way back at once, since the deletion may be interrupted.
async fn mark(
    remote: &Remote,
    client: &RaftKVClient,
    printer: &Printer,
    prefix: &[u8],
    force: bool,
) -> Result<Option<String>> {
    let name = client.current_keyspace().await?.name;
    match client.admin().mark_history(Some(&name)).await {
        Ok(unix_ms) => {
            let program = format!("{} --keyspace {name}", remote.program);
            let time = rfc3339_millis(unix_ms);
            let command = format!(
                "{program} export --before {time} -- {} | {program} import --if-absent",
                shell_word(prefix)
            );
            let line = match printer.output {
                Output::Text => format!("to bring the keys back: {command}"),
                Output::Json => {
                    escape_json(&json!({ "undo_command": command }).to_string()).into_owned()
                }
            };
            printer.progress.note(&line);
            Ok(Some(command))
        }
        Err(error) if force || is_lasting(&error) => {
            printer.warn(&format!("history has kept no moment before the deletion: {error}"));
            Ok(None)
        }
        Err(error) => {
            printer.warn("no key is deleted: try again, or add --force to delete with no way back");
            Err(error.into())
        }
    }
}

/// Whether a mark has failed because the cluster keeps no history, or the caller lacks the role.
fn is_lasting(error: &Error) -> bool {
    matches!(
        error,
        Error::Conflict { .. } | Error::Unsupported { .. } | Error::PermissionDenied { .. }
    )
}

async fn delete_all(
    client: &RaftKVClient,
    printer: &Printer,
    mut keys: Sorted,
    counts: &mut Counts,
) -> Result {
    loop {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while batch.len() < BATCH_KEYS
            && bytes < BATCH_BYTES
            && let Some((key, version)) = keys.pop()?
        {
            bytes += key.len();
            let version = version.try_into().expect("`list` has written the version");
            batch.push(Operation::compare_and_delete(key, u64::from_le_bytes(version)));
        }
        if batch.is_empty() {
            return Ok(());
        }
        send(client, batch, counts).await?;
        printer.progress.say(format!("deleting: {} keys so far", counts.deleted));
    }
}

/// Under a rate quota a batch may need many attempts. It gets them as long as each deletes some keys.
async fn send(client: &RaftKVClient, mut batch: Vec<Operation>, counts: &mut Counts) -> Result {
    loop {
        let (sent, outcomes) = (batch.len(), client.batch(batch.clone()).await?);
        let (mut open, mut errors) = (Vec::new(), Vec::new());
        for (operation, outcome) in batch.into_iter().zip(outcomes) {
            match outcome {
                Ok(_) => counts.deleted += 1,
                Err(Error::VersionMismatch { .. }) => counts.skipped += 1,
                Err(error) => {
                    open.push(operation);
                    errors.push(error);
                }
            }
        }
        // A refusal comes before the errors that may pass.
        match errors.into_iter().min_by_key(is_transient) {
            None => return Ok(()),
            Some(error) if is_transient(&error) && open.len() < sent => batch = open,
            Some(error) => return Err(error.into()),
        }
    }
}

/// The bytes as one word of a shell.
fn shell_word(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) if escape(text) == text => format!("'{}'", text.replace('\'', r"'\''")),
        _ => format!("$'{}'", bytes.escape_ascii()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_failure_of_the_mark_lets_the_deletion_go_on() {
        let message = String::new;
        assert!(is_lasting(&Error::Conflict { message: message() }));
        assert!(is_lasting(&Error::PermissionDenied { message: message() }));
        assert!(!is_lasting(&Error::Unavailable { message: message() }));
        assert!(!is_lasting(&Error::Internal { message: message() }));
    }

    #[test]
    fn a_shell_reads_any_prefix_as_it_was() {
        assert_eq!(shell_word(b""), "''");
        assert_eq!(shell_word(b"it's $HOME/"), r"'it'\''s $HOME/'");
        assert_eq!(shell_word(b"'\n\xff"), r"$'\'\n\xff'");
    }
}
