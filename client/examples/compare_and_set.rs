//! Ten tasks share one client and append to one value. Compare-and-set loses no update.
//!
//! `cargo run --example compare_and_set [ENDPOINTS]`

use std::env;

use raft_kv_client::{Error, RaftKVClient, Version};
use tokio::task::JoinSet;

const KEY: &str = "example/letters";

/// Reads, modifies and writes, and starts again if another writer came in between.
async fn append(client: RaftKVClient, letter: u8) -> Result<(), Error> {
    loop {
        let (mut value, version) = match client.get_with_version(KEY).await? {
            Some(found) => (found.value.to_vec(), found.version),
            None => (Vec::new(), Version::ABSENT),
        };
        value.push(letter);
        match client.compare_and_put(KEY, version, value).await {
            Err(Error::VersionMismatch { .. }) => {}
            result => return result.map(drop),
        }
    }
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let endpoints = env::args().nth(1).unwrap_or_else(|| "127.0.0.1:5001".to_owned());
    let client = RaftKVClient::new(endpoints).await?;
    client.delete(KEY).await?;
    let mut tasks = JoinSet::new();
    for letter in b'a'..=b'j' {
        tasks.spawn(append(client.clone(), letter));
    }
    for result in tasks.join_all().await {
        result?;
    }
    println!("{:?}", client.get(KEY).await?.unwrap_or_default());
    Ok(())
}
