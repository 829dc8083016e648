//! Recent faults, recordings of a key and shadow trials: asks all nodes, and merges their answers.
//!
//! The node that is polled keeps no state. The caller carries the [`Progress`] from poll to poll, so any node
//! can take the next poll, and a repeated poll counts nothing twice.
//!
//! Records hold a keyspace's data and seeds. They must reach no log and no error.

mod progress;

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use prost::Message;
use raft_kv_proto::v1::{PollCallsResponse, RecordsOrder, ShadowTerms};
use raft_kv_topology::meta::Activation;

use super::{SwitchFront, SwitchOptions};
use crate::{
    KeyspaceId, ServiceError,
    agent::{NodeRecords, Orders},
    part::part,
};
use progress::Progress;

/// An answer names at most this many of the shards that the lease does not cover.
const NAMED_SHARDS: usize = 10;

/// A poll of recorded calls. `recorded_calls.proto` describes the fields.
pub struct CallPoll {
    pub keyspace: KeyspaceId,
    pub lease: u64,
    pub key: Bytes,
    pub candidate: Option<(Activation, SwitchOptions)>,
    pub resume: Bytes,
    pub stop: bool,
    pub without_records: bool,
}

impl CallPoll {
    fn check(&self) -> Result<(), ServiceError> {
        let (has_key, has_candidate) = (!self.key.is_empty(), self.candidate.is_some());
        let invalid = |field, limit, message| Err(ServiceError::invalid(field, limit, message));
        if has_key && has_candidate {
            invalid("key", "empty in a trial", "give either a key or a candidate")
        } else if (has_key || has_candidate) && self.lease == 0 {
            invalid("lease", "above 0", "a recording or a trial requires a lease: a random number")
        } else if !has_key && !has_candidate && self.lease != 0 {
            invalid("lease", "0 for faults", "a lease requires a key or a candidate")
        } else {
            Ok(())
        }
    }
}

part! {
    /// Shows the recorded calls of all nodes to a caller that reaches only one of them.
    pub struct Recordings {
        uses meta, routing;
        takes orders: Arc<Orders>, switches: Arc<SwitchFront>;
    }
}

impl Recordings {
    /// Begins, renews or ends the poll's lease on all nodes, and gives the calls that are new to the caller.
    ///
    /// # Errors
    /// If the poll is malformed, a dry run would refuse its candidate's name or limits, or all nodes refuse it.
    pub async fn poll(&self, poll: CallPoll) -> Result<PollCallsResponse, ServiceError> {
        poll.check()?;
        let CallPoll { keyspace, lease, key, candidate, resume, stop, without_records } = poll;
        let mut progress = Progress::resume(resume, (keyspace, lease))?;
        let candidate = match candidate {
            Some((activation, options)) => {
                Some(Box::new(self.terms_of(activation, options, &mut progress.running).await?))
            }
            None => None,
        };
        let cursors = progress.cursors().collect();
        let order = RecordsOrder {
            keyspace: keyspace.0,
            lease,
            key,
            candidate,
            cursors,
            stop,
            without_records,
        };
        let (nodes, missing) = self.orders.ask_all::<NodeRecords>(order.clone()).await;
        if nodes.is_empty()
            && let Some((node, reason)) = missing.first_key_value()
        {
            return Err(ServiceError::Conflict { message: format!("node {node}: {reason}") });
        }
        let waiting = match lease == 0 || stop {
            true => Vec::new(),
            false => self.waiting(&order, nodes.iter())?,
        };
        let mut answer = progress.advance(nodes, &order);
        answer.missing.extend(missing);
        answer.waiting = waiting;
        answer.resume = progress.encode_to_vec().into();
        Ok(answer)
    }

    /// The first poll sets `running`, so that an activation during the trial does not change the comparison.
    async fn terms_of(
        &self,
        mut activation: Activation,
        options: SwitchOptions,
        running: &mut Bytes,
    ) -> Result<ShadowTerms, ServiceError> {
        let (copy, plugin) = self.switches.prepare_trial(&mut activation, options).await?;
        let Activation { keyspace, shards, fuel, memory_bytes, config, .. } = activation;
        if running.is_empty() {
            let first = copy.shards_among(keyspace, &shards).next().map(|it| it.plugin);
            let message = "a shadow trial requires a keyspace with shards".to_owned();
            *running = first.ok_or(ServiceError::Conflict { message })?.to_vec().into();
        }
        let (plugin, running) = (plugin.to_vec().into(), running.clone());
        Ok(ShadowTerms { plugin, running, shards, fuel, memory_bytes, config })
    }

    /// The reasons why some commands are not sampled; none if each shard's leader has the lease.
    fn waiting<'a>(
        &self,
        order: &RecordsOrder,
        nodes: impl Iterator<Item = (&'a String, &'a NodeRecords)> + Clone,
    ) -> Result<Vec<String>, ServiceError> {
        let (keyspace, table) = (KeyspaceId(order.keyspace), self.routing.table());
        let sampled = BTreeSet::from_iter(nodes.clone().flat_map(|(_, node)| &node.groups));
        let owner = match order.key.is_empty() {
            true => None,
            false => {
                let slot = table.keyspace(keyspace)?.keyspace.slot_of(&order.key);
                table.owner(keyspace, slot).ok().map(|route| route.group)
            }
        };
        let copy = self.meta.copy().clone();
        let names = order.candidate.as_ref().map_or([].as_slice(), |terms| terms.shards.as_slice());
        let left_out = copy.shards_among(keyspace, names).filter(|shard| {
            owner.is_none_or(|owner| owner == shard.group) && !sampled.contains(&shard.group.0)
        });
        let left_out = Vec::from_iter(left_out.map(|shard| shard.name.as_str()));
        if left_out.is_empty() {
            return Ok(Vec::new());
        }
        let hindered = nodes.filter(|(_, node)| !node.waiting.is_empty());
        let mut reasons =
            Vec::from_iter(hindered.map(|(id, node)| format!("node {id} {}", node.waiting)));
        let named = left_out[..left_out.len().min(NAMED_SHARDS)].join(", ");
        reasons.push(match left_out.len().saturating_sub(NAMED_SHARDS) {
            0 => format!("no leader samples the commands of {named}"),
            others => format!("no leader samples the commands of {named} and {others} more shards"),
        });
        Ok(reasons)
    }
}
