//! A lock with a TTL, whose version fences the writes of its holder. Run several at once.
//!
//! `cargo run --example lock [ENDPOINTS]`

use std::{env, process, time::Duration};

use raft_kv_client::{AtomicOutcome, Error, PutOptions, RaftKVClient, Version};
use tokio::time::sleep;

// The keys share a tag, so that one atomic request can check the lock and write the report.
const LOCK: &str = "example/{report}/lock";
const REPORT: &str = "example/{report}/text";

/// Waits for the lock. The TTL releases it if its holder crashes.
async fn acquire(client: &RaftKVClient, holder: &str) -> Result<Version, Error> {
    let options = PutOptions::new().if_absent().ttl(Duration::from_secs(10));
    loop {
        match client.put_with(LOCK, holder, options).await {
            Err(Error::VersionMismatch { .. }) => sleep(Duration::from_millis(100)).await,
            result => return result,
        }
    }
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let endpoints = env::args().nth(1).unwrap_or_else(|| "127.0.0.1:5001".to_owned());
    let client = RaftKVClient::new(endpoints).await?;
    let holder = format!("process {}", process::id());
    let token = acquire(&client, &holder).await?;

    // A holder that paused beyond the TTL finds another version, and writes nothing.
    let write_and_release =
        client.atomic().if_version(LOCK, token).put(REPORT, &holder).delete(LOCK);
    match write_and_release.send().await? {
        AtomicOutcome::Held(_) => println!("{holder} wrote the report"),
        AtomicOutcome::Failed { .. } => println!("the lock expired; nothing was written"),
    }
    Ok(())
}
