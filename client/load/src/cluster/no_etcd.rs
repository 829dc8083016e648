//! The stand-in for the etcd client in a build without the feature `etcd`.

use std::convert::Infallible;

use bytes::Bytes;
use raft_kv_client::Endpoint;

use super::{Answer, Watch, channels::Unreachable};
use crate::{accounts::Payment, args::Args, workload::Operation};

pub const MAX_TXN_OPERATIONS: usize = 128;

/// A connection that cannot be made.
#[derive(Clone, Debug)]
pub struct Etcd(Infallible);

impl Etcd {
    pub async fn connect(_: &Endpoint, _: &Args) -> Result<Self, Unreachable> {
        unreachable!("etcd without its client: Args::check")
    }

    pub async fn single(&mut self, _: Operation) -> Answer {
        match self.0 {}
    }

    pub async fn scan(&mut self, _: Bytes, _: u64) -> Answer {
        match self.0 {}
    }

    pub async fn pay_by_versions(&mut self, _: Payment) -> Answer {
        match self.0 {}
    }

    pub async fn value(&mut self, _: Bytes) -> Result<Bytes, String> {
        match self.0 {}
    }

    pub async fn watch(&self, _: Bytes) -> Result<Watch, String> {
        match self.0 {}
    }

    pub async fn batch(&mut self, _: Vec<Operation>) -> Answer {
        match self.0 {}
    }
}
