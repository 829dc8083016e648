//! The clients' common guarantees. The table is in `tests/clients/relay`, and starts this program
//! again as the driver of the Rust client.

use std::{env, io, path::Path, process::Command, time::Duration};

use futures::future::try_join_all;
use raft_kv_client::{
    ClientTls, Error, Lock, LockOptions, Operation, RaftKVClient, Watch, WatchOptions,
};
use raft_kv_tests::{binary, workspace};
use tokio::task::JoinHandle;

use crate::stdout_of;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs other tools: make test-tools"]
async fn all_clients_pass_the_relay_table() {
    if env::var_os("RAFTKV_TEST_DRIVER").is_some() {
        return drive().await;
    }
    let mut table = Command::new(workspace().join("tests/clients/relay/check.sh"));
    table.arg(binary("raft-kv").parent().unwrap()).arg(env::current_exe().unwrap());
    print!("{}", stdout_of(&mut table));
}

async fn drive() {
    let mut driver = Driver::default();
    for line in io::stdin().lines().map(Result::unwrap) {
        match driver.run(&Vec::from_iter(line.split(' '))).await {
            Ok(answer) => println!("\n= {answer}"),
            Err(error) if error.may_have_taken_effect() => println!("\n= unknown: {error}"),
            Err(error) => println!("\n= refused: {error}"),
        }
    }
}

#[derive(Default)]
struct Driver {
    client: Option<RaftKVClient>,
    write: Option<JoinHandle<()>>,
    lock: Option<Lock>,
    watch: Option<Watch>,
}

impl Driver {
    async fn run(&mut self, words: &[&str]) -> Result<String, Error> {
        if let ["connect", endpoints, timeout, files @ ..] = words {
            self.client = Some(connect(endpoints, seconds(timeout), files).await?);
            return Ok("ok".to_owned());
        }
        let (db, key) = (self.client.clone().unwrap(), words[1].to_owned());
        let value = || vec![b'x'; words[2].parse().unwrap()];
        match words[0] {
            "get" => return Ok(db.get(key).await?.unwrap_or_default().len().to_string()),
            "scan" => return Ok(db.scan(key).collect().await?[0].value.len().to_string()),
            "increment" => return Ok(db.increment(key, 1).await?.to_string()),
            "put" => _ = db.put(key, value()).await?,
            "atomic" => _ = db.atomic().put(key, value()).send().await?,
            "batch" => _ = db.batch([Operation::put(key, value())]).await?.remove(0)?,
            "burst" => _ = try_join_all((0..20).map(|_| db.get(key.clone()))).await?,
            "begin" => {
                let value = value();
                self.write = Some(tokio::spawn(async move { _ = db.put(key, value).await }));
            }
            "replace" => {
                let write = self.write.take().unwrap();
                write.abort();
                _ = write.await;
                db.put(key, value()).await?;
            }
            "lock" => {
                let options = LockOptions::default().ttl(seconds(words[2]));
                self.lock = Some(db.keyspace("locks").lock_with(&key, options).await?);
            }
            "held" => return Ok(self.lock.as_ref().unwrap().is_held().to_string()),
            "watch" => {
                let options = WatchOptions::key(key).progress(seconds("0.5"));
                self.watch = Some(db.watch_with(options).await?);
            }
            "next" => {
                let events = self.watch.as_mut().unwrap().next().await?;
                return Ok(events[0].value.len().to_string());
            }
            other => panic!("the program fails at {other}"),
        }
        Ok("ok".to_owned())
    }
}

async fn connect(at: &str, timeout: Duration, files: &[&str]) -> Result<RaftKVClient, Error> {
    let mut builder = RaftKVClient::builder().endpoints([at]).direct(false);
    if let [ca, own @ ..] = files {
        let own = own.first().map(|certificate| (Path::new(certificate), Path::new(own[1])));
        builder = builder.tls(ClientTls::from_files(Some(Path::new(ca)), own)?);
    }
    builder.request_timeout(timeout).connect().await
}

fn seconds(text: &str) -> Duration {
    Duration::from_secs_f64(text.parse().unwrap())
}
