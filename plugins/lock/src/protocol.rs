//! Commands, queries and their responses, as JSON. All times are in milliseconds; points in time
//! count from 1970-01-01 UTC.

use serde::{Deserialize, Serialize};

/// A change to a lock. In JSON, `{"op": "acquire", …}` and so on.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(tag = "op", rename_all = "snake_case", deny_unknown_fields)]
pub enum Command {
    /// Takes a lock that nobody holds.
    Acquire {
        /// The lock's name.
        lock: String,
        /// The owner's human-readable name.
        owner: String,
        /// How long to hold it unless renewed.
        ttl_ms: u64,
    },
    /// Sets a held lease to expire `ttl_ms` from now, which may also shorten it.
    Renew {
        /// The lock's name.
        lock: String,
        /// The token of the lease.
        token: u64,
        /// How long to hold it from now on.
        ttl_ms: u64,
    },
    /// Releases a held lock.
    Release {
        /// The lock's name.
        lock: String,
        /// The token of the lease.
        token: u64,
    },
}

/// A read of the locks. In JSON, `{"op": "holder", …}` or `{"op": "held", …}`.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(tag = "op", rename_all = "snake_case", deny_unknown_fields)]
pub enum Query {
    /// The holder of a lock.
    Holder {
        /// The lock's name.
        lock: String,
    },
    /// The locks of this slot that are held, in no particular order.
    Held {
        /// The cursor from the previous page; none for the first page.
        #[serde(default)]
        after: Option<u64>,
        /// The maximum number of locks; 100 by default.
        #[serde(default = "default_limit")]
        limit: usize,
    },
}

fn default_limit() -> usize {
    100
}

/// A lease: somebody holds a lock until a point in time.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
pub struct Lease {
    /// The holder's name.
    pub owner: String,
    /// The fencing token: higher than that of every earlier lease of the slot.
    pub token: u64,
    /// When it ends; at this time it is no longer held.
    pub expires_ms: u64,
}

/// A lock that is held.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
pub struct Held {
    /// Its name.
    pub lock: String,
    /// Its lease.
    pub lease: Lease,
}

/// The answer to a query.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(untagged)]
pub enum Answer {
    /// To `held`.
    Held {
        /// The locks.
        held: Vec<Held>,
        /// The cursor for the next page; `None` at the end.
        after: Option<u64>,
    },
    /// To `holder`: the lease, if there is one.
    Holder {
        /// The lease; `null` if nobody holds the lock.
        holder: Option<Lease>,
    },
}

/// An event, whose topic is the lock's name. In JSON, the lease with `"event": "acquired"` and so on.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Change {
    /// The lease began.
    Acquired(Lease),
    /// Its holder released it.
    Released(Lease),
    /// It was not renewed in time.
    Expired(Lease),
}

impl raft_kv_sdk::Event for Change {
    type Format = raft_kv_sdk::Json;
}

/// The codes that commands and queries fail with, beside those of the SDK.
pub mod failure {
    /// Somebody holds the lock; the message says who and until when.
    pub const HELD: u32 = 1;
    /// The lease of this token has expired or was released.
    pub const NOT_HELD: u32 = 2;
    /// A name is empty or too long, or the time is 0 or too long.
    pub const OUT_OF_RANGE: u32 = 3;
    /// The routing key leads to another slot than the lock's name does.
    pub const OTHER_SLOT: u32 = 4;
}

/// The longest name of a lock or an owner, in bytes.
pub const MAX_NAME_LEN: usize = 1_024;

/// The longest lease: a day.
pub const MAX_TTL_MS: u64 = 24 * 60 * 60 * 1_000;
