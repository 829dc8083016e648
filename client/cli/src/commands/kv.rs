//! Commands on one key, and `scan`.

use std::time::Duration;

use raft_kv_client::PutOptions;
use raft_kv_text::escape_bytes;

use super::no_such;
use crate::{
    Printer, Remote, Result,
    args::{Output, Prefix},
    json,
};

/// How often a scan updates its progress.
const PAIRS_PER_REPORT: u64 = 100;

pub async fn put(
    remote: &Remote,
    printer: &mut Printer,
    key: Vec<u8>,
    value: Vec<u8>,
    options: PutOptions,
) -> Result {
    let client = remote.connect().await?;
    let version = client.put_with(&key, value, options).await?;
    printer.print(&format!("version {version}\n"), [json::written(&key, version)])
}

pub async fn get(remote: &Remote, printer: &mut Printer, key: Vec<u8>, stale: bool) -> Result {
    let client = remote.connect().await?;
    let found = match stale {
        true => client.get_stale(&key).await?,
        false => client.get_with_version(&key).await?,
    };
    let Some(found) = found else {
        return Err(no_such(&key));
    };
    match printer.output {
        Output::Text => {
            printer.out.write_all(&found.value)?;
            printer.out.write_all(b"\n")?;
        }
        Output::Json => printer.json(&json::found(&key, &found))?,
    }
    Ok(())
}

pub async fn increment(
    remote: &Remote,
    printer: &mut Printer,
    key: Vec<u8>,
    by: i64,
    ttl: Option<Duration>,
) -> Result {
    let client = remote.connect().await?;
    let number = match ttl {
        Some(ttl) => client.increment_with_ttl(&key, by, ttl).await?,
        None => client.increment(&key, by).await?,
    };
    printer.print(&format!("{number}\n"), [json::number(&key, number)])
}

pub async fn delete(
    remote: &Remote,
    printer: &mut Printer,
    key: Vec<u8>,
    if_version: Option<u64>,
) -> Result {
    let client = remote.connect().await?;
    let existed = match if_version {
        Some(version) => {
            client.compare_and_delete(&key, version).await?;
            // Version 0 requires the key to be absent.
            version != 0
        }
        None => client.delete(&key).await?,
    };
    printer.print(if existed { "deleted\n" } else { "" }, [json::deleted(&key, existed)])?;
    match existed {
        true => Ok(()),
        false => Err(no_such(&key)),
    }
}

pub async fn scan(
    remote: &Remote,
    printer: &mut Printer,
    prefix: Prefix,
    limit: Option<u64>,
    stale: bool,
) -> Result {
    let keys_in_hex = prefix.hex;
    let (prefix, after) = prefix.bytes()?;
    let client = remote.connect().await?;
    let mut scan = client.scan(prefix).after(after);
    if let Some(limit) = limit {
        scan = scan.limit(limit);
    }
    if stale {
        scan = scan.stale();
    }
    let mut pairs = scan.stream();
    let mut count = 0_u64;
    while let Some(pair) = pairs.next().await.transpose()? {
        if count.is_multiple_of(PAIRS_PER_REPORT) {
            printer.progress.say(format!("scanning: {count} pairs so far"));
        }
        count += 1;
        if printer.output == Output::Json {
            printer.json(&json::pair(&pair.key, &pair.value, pair.version))?;
            continue;
        }
        let key = match keys_in_hex {
            true => hex::encode(&pair.key),
            false => escape_bytes(&pair.key),
        };
        writeln!(printer.out, "{key}\t{}", escape_bytes(&pair.value))?;
    }
    Ok(())
}
