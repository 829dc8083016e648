//! Puts, gets, a batch and a scan.
//!
//! `cargo run --example quick_start [ENDPOINTS]`

use std::{env, time::Duration};

use raft_kv_client::{Error, Operation, RaftKVClient};

#[tokio::main]
async fn main() -> Result<(), Error> {
    let endpoints = env::args().nth(1).unwrap_or_else(|| "127.0.0.1:5001".to_owned());
    let client = RaftKVClient::new(endpoints).await?;

    let version = client.put("example/greeting", "hello").await?;
    println!("version {version}: {:?}", client.get("example/greeting").await?);
    client.put_with_ttl("example/session", "Ada", Duration::from_secs(60)).await?;
    println!("visit number {}", client.increment("example/visits", 1).await?);

    // Each operation of a batch has its own result.
    let puts = (1..=3).map(|n| Operation::put(format!("example/item/{n}"), n.to_string()));
    for result in client.batch(puts).await? {
        result?;
    }

    let mut pairs = client.scan("example/").stream();
    while let Some(pair) = pairs.next().await {
        let pair = pair?;
        println!("{:?} = {:?}", pair.key, pair.value);
    }
    Ok(())
}
