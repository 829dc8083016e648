//! The KV front: a typed interface to the default plugin.
//!
//! It owns their validation and encoding, batches, atomic requests and scans. The request router finds
//! a command's shard, and refuses the command if another plugin runs there.

mod atomic;
mod batch;
mod scan;

use std::sync::Arc;

use bytes::{Buf, Bytes};
use raft_kv_peer::Network;
use raft_kv_plugin_kv::protocol;
use raft_kv_proto::FeatureLevel;

use super::{
    CallOptions, Consistency, LocalNode, Moments, Once, Request, RequestKind, RequestTerms,
    ServiceError, WriteOptions, admission::Admission, router::RequestRouter, routing::Routing,
};
use crate::{metrics::OperationKind, watch::Issuer};

pub use atomic::{AtomicReply, AtomicRequest, AtomicTransaction, Compare, Condition};
pub use batch::{KvKind, Operation, OperationReply};
pub use scan::{Pair, ScanRequest, Scanner};

/// A value and its version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Versioned {
    pub value: Bytes,
    /// Its version: grows with each write of the key.
    pub version: u64,
    /// Remaining TTL by replicated time; `None` if the key does not expire.
    pub ttl_ms: Option<u64>,
}

/// The compare-and-set precondition of a put or delete.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Expected {
    #[default]
    Any,
    /// A value of this version; 0 means no value.
    Version(u64),
}

impl Expected {
    fn version(self) -> Option<u64> {
        match self {
            Expected::Any => None,
            Expected::Version(version) => Some(version),
        }
    }
}

/// Options of a put.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PutTerms {
    pub expected: Expected,
    /// Must not be 0; `None` if the key does not expire.
    pub ttl_ms: Option<u64>,
    /// A live key keeps its deadline. It excludes `ttl_ms`.
    pub keep_ttl: bool,
}

impl PutTerms {
    fn command<'a>(self, key: &'a [u8], value: &'a [u8]) -> protocol::Command<'a> {
        let (expected, ttl_ms) = (self.expected.version(), self.ttl_ms);
        match self.keep_ttl {
            true => protocol::Command::PutKeepingTtl { key, value, expected },
            false => protocol::Command::Put(protocol::Put { key, value, expected, ttl_ms }),
        }
    }
}

/// Options of an increment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IncrementTerms {
    pub delta: i64,
    /// The TTL of a key that the increment creates; it must not be 0.
    pub ttl_ms: Option<u64>,
}

impl IncrementTerms {
    fn command(self, key: &[u8]) -> protocol::Command<'_> {
        match self.ttl_ms {
            None => protocol::Command::Increment { key, delta: self.delta },
            Some(ttl_ms) => protocol::Command::IncrementWithTtl { key, delta: self.delta, ttl_ms },
        }
    }
}

/// A number after an increment, and its version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Number {
    pub value: i64,
    pub version: u64,
}

/// A node's key-value store. See the module.
pub struct KvFront {
    network: Arc<Network>,
    routing: Arc<Routing>,
    admission: Arc<Admission>,
    router: Arc<RequestRouter>,
    moments: Arc<Moments>,
    issuer: Issuer,
    paging: scan::Paging,
}

impl KvFront {
    pub fn new(node: &LocalNode, router: Arc<RequestRouter>, moments: Arc<Moments>) -> Self {
        KvFront {
            network: Arc::clone(&node.network),
            routing: Arc::clone(&router.routing),
            admission: Arc::clone(&router.admission),
            router,
            moments,
            issuer: Issuer::new(&node.info.cluster_id),
            paging: scan::Paging::default(),
        }
    }

    /// The router that carries its commands.
    pub fn router(&self) -> &RequestRouter {
        &self.router
    }

    /// The limits and budgets that requests are held to.
    pub fn admission(&self) -> &Admission {
        &self.admission
    }

    /// Sets a key. Returns the version written.
    pub async fn put(
        &self,
        key: &[u8],
        value: &Bytes,
        terms: PutTerms,
        options: WriteOptions,
    ) -> Result<u64, ServiceError> {
        let command = self.admission.admitted(self.put_command(key, value, terms))?;
        read_put(&self.write(key, command, options, OperationKind::Put).await?)
    }

    /// Encodes a put for the shard's plugin.
    pub fn put_request(
        &self,
        key: Bytes,
        value: &Bytes,
        terms: PutTerms,
        once: Option<Once>,
    ) -> Result<Request, ServiceError> {
        let payload = self.put_command(&key, value, terms)?;
        let (kind, operation) = (RequestKind::Apply, OperationKind::Put);
        Ok(Request { key, payload, terms: RequestTerms { kind, once, operation } })
    }

    /// Reads a key.
    pub async fn get(
        &self,
        key: &[u8],
        consistency: Consistency,
        options: CallOptions,
    ) -> Result<Option<Versioned>, ServiceError> {
        let payload = self.admission.admitted(self.get_request(key))?;
        let kind = RequestKind::Query(consistency);
        let terms = RequestTerms { kind, once: None, operation: OperationKind::Get };
        read_get(self.router.run_one(key, payload, terms, options).await?)
    }

    /// Removes a key. Returns whether it existed.
    pub async fn delete(
        &self,
        key: &[u8],
        expected: Expected,
        options: WriteOptions,
    ) -> Result<bool, ServiceError> {
        let command = self.admission.admitted(self.delete_command(key, expected))?;
        read_delete(&self.write(key, command, options, OperationKind::Delete).await?)
    }

    /// Adds to a key's integer value.
    pub async fn increment(
        &self,
        key: &[u8],
        terms: IncrementTerms,
        options: WriteOptions,
    ) -> Result<Number, ServiceError> {
        let command = self.admission.admitted(self.increment_command(key, terms))?;
        read_increment(&self.write(key, command, options, OperationKind::Increment).await?)
    }

    async fn write(
        &self,
        key: &[u8],
        payload: Bytes,
        options: WriteOptions,
        operation: OperationKind,
    ) -> Result<Bytes, ServiceError> {
        let terms = RequestTerms { kind: RequestKind::Apply, once: options.once, operation };
        self.router.run_one(key, payload, terms, options.call).await
    }

    fn put_command(
        &self,
        key: &[u8],
        value: &Bytes,
        terms: PutTerms,
    ) -> Result<Bytes, ServiceError> {
        self.admission.check_key(key)?;
        self.check_put(value, terms)?;
        Ok(terms.command(key, value).encode().into())
    }

    fn check_put(&self, value: &Bytes, terms: PutTerms) -> Result<(), ServiceError> {
        self.admission.check_value(value)?;
        match terms {
            PutTerms { keep_ttl: false, ttl_ms, .. } => check_ttl(ttl_ms),
            PutTerms { ttl_ms: None, .. } => self.check_level("a put that keeps the TTL"),
            _ => {
                let message =
                    "a put either sets a TTL or keeps the key's: give only one of the two";
                Err(ServiceError::invalid("keep_ttl", "without a TTL", message))
            }
        }
    }

    fn check_increment(&self, terms: IncrementTerms) -> Result<(), ServiceError> {
        check_ttl(terms.ttl_ms)?;
        terms.ttl_ms.map_or(Ok(()), |_| self.check_level("an increment with a TTL"))
    }

    /// A node of 0.3.0 drops the fields of a gRPC request that it does not know. So no node takes these
    /// options while the cluster can have such a node, and no program comes to rely on them by then.
    fn check_level(&self, what: &str) -> Result<(), ServiceError> {
        let (level, needed) = (self.router.meta.level(), FeatureLevel::DEFAULTS);
        if level >= needed {
            return Ok(());
        }
        let message = format!(
            "{what} requires feature level {needed}, and the cluster is at level {level}: upgrade \
             all nodes, and run `raft-kv-client cluster raise-level`"
        );
        Err(ServiceError::Conflict { message })
    }

    fn delete_command(&self, key: &[u8], expected: Expected) -> Result<Bytes, ServiceError> {
        self.admission.check_key(key)?;
        let expected = expected.version();
        Ok(protocol::Command::Delete { key, expected }.encode().into())
    }

    fn increment_command(&self, key: &[u8], terms: IncrementTerms) -> Result<Bytes, ServiceError> {
        self.admission.check_key(key)?;
        self.check_increment(terms)?;
        Ok(terms.command(key).encode().into())
    }

    fn get_request(&self, key: &[u8]) -> Result<Bytes, ServiceError> {
        self.admission.check_key(key)?;
        Ok(protocol::Query::Get { key }.encode().into())
    }
}

fn check_ttl(ttl_ms: Option<u64>) -> Result<(), ServiceError> {
    match ttl_ms {
        Some(0) => Err(ServiceError::invalid("ttl_ms", "above 0", "the time to live is 0")),
        _ => Ok(()),
    }
}

fn read_put(response: &[u8]) -> Result<u64, ServiceError> {
    protocol::decode_put(response).map_err(ServiceError::foreign_response)
}

fn read_delete(response: &[u8]) -> Result<bool, ServiceError> {
    protocol::decode_delete(response).map_err(ServiceError::foreign_response)
}

fn read_increment(response: &[u8]) -> Result<Number, ServiceError> {
    let protocol::Incremented { value, version } =
        protocol::decode_increment(response).map_err(ServiceError::foreign_response)?;
    Ok(Number { value, version })
}

fn read_get(mut response: Bytes) -> Result<Option<Versioned>, ServiceError> {
    let found = protocol::decode_get(&response).map_err(ServiceError::foreign_response)?;
    let Some(found) = found else { return Ok(None) };
    // Cut in place: `slice` allocates a reference count for bytes that were not shared yet.
    response.truncate(found.value.end);
    response.advance(found.value.start);
    Ok(Some(Versioned { value: response, version: found.version, ttl_ms: found.ttl_ms }))
}
