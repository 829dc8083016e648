//! `lock`: runs a command while it holds a lock.

use std::io::{self, Write};

use raft_kv_client::{Error, Lock, LockOptions};
use tokio::process::Command;

use super::Session;
use crate::{Failure, args, job::Job};

/// The keyspace unless one is selected: `default` runs the key-value store.
const DEFAULT_KEYSPACE: &str = "locks";
const TOKEN_VARIABLE: &str = "RAFT_KV_FENCING_TOKEN";

impl<W: Write> Session<'_, W> {
    pub(super) async fn lock(self, asked: args::Lock) -> Result<(), Failure> {
        let lock = self.acquire(&asked).await?;
        self.progress.clear();
        let Some(ended) = run_under(&lock, &asked).await.transpose() else {
            return Err(Failure::LockLost(asked.name));
        };
        if let Err(error) = lock.release().await {
            self.warn(&format!("the lock may stay until its TTL is over: {error}"));
        }
        match ended {
            Ok(0) => Ok(()),
            Ok(code) => Err(Failure::CommandExited(code)),
            Err(error) => Err(Failure::CannotRun(asked.command[0].clone().into(), error)),
        }
    }

    async fn acquire(&self, asked: &args::Lock) -> Result<Lock, Failure> {
        let mut options = LockOptions::default().ttl(asked.ttl);
        if let Some(wait) = asked.wait {
            options = options.wait(wait);
        }
        if let Some(owner) = &asked.owner {
            options = options.owner(owner);
        }
        let keyspace = self.keyspace.as_deref().unwrap_or(DEFAULT_KEYSPACE);
        let client = self.builder.clone().keyspace(keyspace).connect().await?;
        self.progress.say(format!("waiting for the lock {}", asked.name));
        client.lock_with(&asked.name, options).await.map_err(|error| match error {
            Error::NotFound { .. } => Failure::NoKeyspace(format!(
                "there is no keyspace {keyspace}: create it with `raft-kv-client keyspace create \
                 {keyspace} --plugin lock`, or select another with --keyspace"
            )),
            Error::OtherPlugin { message } => Failure::OtherPlugin(message),
            error => error.into(),
        })
    }
}

/// The command's exit code; `None` if the lock was lost before it was seen to end.
async fn run_under(lock: &Lock, asked: &args::Lock) -> io::Result<Option<u8>> {
    let mut command = Command::new(&asked.command[0]);
    command.args(&asked.command[1..]).env(TOKEN_VARIABLE, lock.token().to_string());
    let mut job = Job::start(command)?;
    tokio::select! {
        code = job.finish() => if lock.is_held() {
            return code.map(Some);
        },
        () = lock.lost() => {}
    }
    // A lock that cannot be renewed counts as lost at least this long before its lease ends.
    job.stop(asked.ttl / 10).await;
    Ok(None)
}
