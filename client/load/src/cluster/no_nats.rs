//! The stand-in for the NATS client in a build without the feature `nats`.

use std::convert::Infallible;

use raft_kv_client::Endpoint;

use super::{Answer, channels::Unreachable};
use crate::{args::Args, workload::Operation};

/// A connection that cannot be made.
#[derive(Clone, Debug)]
pub struct Nats(Infallible);

impl Nats {
    pub async fn connect(_: &Endpoint, _: &Args) -> Result<Self, Unreachable> {
        unreachable!("NATS without its client: Args::check")
    }

    pub async fn single(&self, _: Operation) -> Answer {
        match self.0 {}
    }

    pub async fn batch(&self, _: Vec<Operation>) -> Answer {
        match self.0 {}
    }
}
