//! `lock`: runs a command while it holds a lock.

use std::io;

use raft_kv_client::{Error, Lock, LockOptions};

use crate::{
    Failure, Printer, Remote, Result, args,
    job::{self, End, Report},
};

/// The keyspace unless one is selected: `default` runs the key-value store.
const DEFAULT_KEYSPACE: &str = "locks";

pub async fn lock(remote: &Remote, printer: &Printer, asked: args::Lock) -> Result {
    let lock = acquire(remote, printer, &asked).await?;
    printer.progress.clear();
    let on_wait = |names: &str| {
        printer.progress.warn(&format!(
            "the command has ended, and the lock stays held until its processes have ({names}): \
             Ctrl-C stops them; for a command that starts a daemon, add --leave-daemons"
        ));
    };
    let ended = match job::run(&lock, &asked, on_wait).await {
        Ok(Report { end, survivors: Some(survivors) }) => {
            // Dropping it would release it.
            std::mem::forget(lock);
            return Err(Failure::NotStopped { was_lost: matches!(end, End::LockLost), survivors });
        }
        Ok(Report { end: End::NotStarted(number), .. }) => {
            Err(io::Error::from_raw_os_error(number))
        }
        Ok(Report { end: End::Exited(code), .. }) if lock.is_held() => Ok(code),
        Ok(_) => return Err(Failure::LockLost(asked.name)),
        Err(error) => Err(error),
    };
    if let Err(error) = lock.release().await {
        printer.warn(&format!("the lock may stay until its TTL is over: {error}"));
    }
    match ended {
        Ok(0) => Ok(()),
        Ok(code) => Err(Failure::CommandExited(code)),
        Err(error) => Err(Failure::CannotRun(asked.command[0].clone().into(), error)),
    }
}

async fn acquire(remote: &Remote, printer: &Printer, asked: &args::Lock) -> Result<Lock> {
    let mut options = LockOptions::default().ttl(asked.ttl);
    if let Some(wait) = asked.wait {
        options = options.wait(wait);
    }
    if let Some(owner) = &asked.owner {
        options = options.owner(owner);
    }
    let keyspace = remote.keyspace.as_deref().unwrap_or(DEFAULT_KEYSPACE);
    let client = remote.builder().keyspace(keyspace).connect().await?;
    printer.progress.say(format!("waiting for the lock {}", asked.name));
    client.lock_with(&asked.name, options).await.map_err(|error| match error {
        Error::NotFound { .. } => Failure::NoKeyspace(format!(
            "there is no keyspace {keyspace}: create it with `raft-kv-client keyspace create \
             {keyspace} --plugin lock`, or select another with --keyspace"
        )),
        Error::OtherPlugin { message } => Failure::OtherPlugin(message),
        error => error.into(),
    })
}
