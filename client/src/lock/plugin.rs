//! The commands and queries of the plugin `lock`. A lock's name is its routing key.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::FutureExt;
use serde_json::{Value, json};

use crate::{
    call::Privilege,
    client::RaftKVClient,
    error::{Error, Result},
};

/// The plugin's failure codes, and its limit on names.
const HELD: u32 = 1;
const NOT_HELD: u32 = 2;
const MAX_NAME_BYTES: usize = 1024;
/// The answer to `holder` for a free lock.
const FREE: &str = r#"{"holder":null}"#;

/// Below the idle timeouts of common proxies.
const LONGEST_WAIT: Duration = Duration::from_secs(30);
/// Before 0.1.2 the plugin has no timer, so a wait ends at most this long after the lease.
const AFTER_EXPIRY: Duration = Duration::from_secs(1);

/// The holder of a lock, or the leader of an election.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lease {
    /// The holder's name, or the value that the leader campaigned with.
    pub owner: String,
    /// The fencing token: higher than that of every earlier holder.
    pub token: u64,
}

/// The state of a lock at an index.
#[derive(Debug)]
pub(super) struct Sighting {
    pub holder: Option<Lease>,
    expires_ms: u64,
    index: u64,
}

impl Sighting {
    fn parse(response: &[u8], index: u64) -> Option<Self> {
        let answer: Value = serde_json::from_slice(response).ok()?;
        let (holder, expires_ms) = match answer.get("holder")? {
            Value::Null => (None, u64::MAX),
            lease => {
                let (owner, token) = (lease["owner"].as_str()?.into(), lease["token"].as_u64()?);
                (Some(Lease { owner, token }), lease["expires_ms"].as_u64()?)
            }
        };
        Some(Self { holder, expires_ms, index })
    }
}

/// One lock in the cluster.
#[derive(Clone, Debug)]
pub(super) struct Remote {
    pub client: RaftKVClient,
    pub name: String,
}

impl Remote {
    pub async fn look(&self) -> Result<Sighting> {
        check_name("name", &self.name)?;
        self.holder(0, Duration::ZERO, None).await
    }

    /// Queries the lock once it may have changed, or after `limit`.
    pub async fn look_after(&self, seen: &Sighting, limit: Duration) -> Result<Sighting> {
        self.wait(seen, limit, None).await
    }

    /// Queries the lock once it is free and this waiter's turn has come, or after `limit`.
    pub async fn await_turn(&self, seen: &Sighting, limit: Duration) -> Result<Sighting> {
        self.wait(seen, limit, Some(FREE)).await
    }

    async fn wait(
        &self,
        seen: &Sighting,
        limit: Duration,
        awaited: Option<&'static str>,
    ) -> Result<Sighting> {
        let now_ms = self.client.cluster.routing.unix_ms(Instant::now());
        let lease = Duration::from_millis(seen.expires_ms.saturating_sub(now_ms));
        let wait = limit.min(lease + AFTER_EXPIRY).min(LONGEST_WAIT);
        match self.holder(seen.index, wait, awaited).await {
            // A shard that was rebuilt from an old replica may not have reached the index.
            Err(Error::InvalidArgument { .. }) => self.look().await,
            result => result,
        }
    }

    async fn holder(
        &self,
        after_index: u64,
        wait: Duration,
        awaited: Option<&'static str>,
    ) -> Result<Sighting> {
        let query = json!({ "op": "holder", "lock": self.name }).to_string();
        let answer = self.client.wait_for(
            self.name.clone().into(),
            query.into(),
            awaited,
            after_index,
            wait,
        );
        let seen = match answer.boxed().await {
            Ok((response, index)) => Sighting::parse(&response, index),
            Err(error) if error.plugin_code().is_some() => None,
            Err(error) => return Err(error),
        };
        seen.ok_or_else(|| self.other_plugin())
    }

    /// The new lease's token; `None` if the lock is held.
    pub async fn acquire(&self, owner: &str, ttl: Duration) -> Result<Option<u64>> {
        let command = json!({ "op": "acquire", "owner": owner, "ttl_ms": ttl.as_millis() as u64 });
        let Some(response) = self.apply(command, HELD).await? else { return Ok(None) };
        let lease: Value = serde_json::from_slice(&response).map_err(|_| self.other_plugin())?;
        lease["token"].as_u64().map(Some).ok_or_else(|| self.other_plugin())
    }

    /// Whether the lease was still held.
    pub async fn renew(&self, token: u64, ttl: Duration) -> Result<bool> {
        let command = json!({ "op": "renew", "token": token, "ttl_ms": ttl.as_millis() as u64 });
        Ok(self.apply(command, NOT_HELD).await?.is_some())
    }

    pub async fn release(&self, token: u64) -> Result<()> {
        self.apply(json!({ "op": "release", "token": token }), NOT_HELD).await.map(drop)
    }

    /// The response; `None` if the plugin refuses with the code `expected`.
    async fn apply(&self, mut command: Value, expected: u32) -> Result<Option<Bytes>> {
        command["lock"] = self.name.as_str().into();
        let has_token = command.get("token").is_some();
        let privilege = if has_token { Privilege::SkipsTurn } else { Privilege::None };
        let (key, command) = (Bytes::from(self.name.clone()), Bytes::from(command.to_string()));
        match self.client.command(key, command, privilege).boxed().await {
            Err(error) if error.plugin_code() == Some(expected) => Ok(None),
            result => result.map(Some),
        }
    }

    fn other_plugin(&self) -> Error {
        let keyspace = self.client.cluster.keyspace.bound();
        let message = format!(
            "the keyspace {} does not run the plugin lock: select one that does, or create one \
             with `raft-kv-client keyspace create locks --plugin lock`",
            keyspace.map_or("default", |keyspace| &keyspace.name)
        );
        Error::OtherPlugin { message }
    }
}

pub(super) fn check_name(field: &str, name: &str) -> Result<()> {
    if (1..=MAX_NAME_BYTES).contains(&name.len()) {
        return Ok(());
    }
    let message = format!("it has {} bytes, and must have 1 to {MAX_NAME_BYTES}", name.len());
    Err(Error::invalid(field, message))
}
