//! A linearizable page of a list: one snapshot of each shard, which [agree](crate::moments) on transactions.
//! A shard without a replica here gives its page from another node.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::future::try_join_all;
use prost::Message;
use raft_kv_proto::v1::{self, ListAnswer, ListOrder, ReadPosition};
use raft_kv_storage::Slot;
use raft_lite::{CommandFailure, GroupId, Rejection, RequestError};
use tokio::time::timeout_at;

use super::{KeyPage, Listing, Merged, ObjectFront, Source};
use crate::{
    CallOptions,
    Consistency::Linearizable,
    ServiceError,
    moments::{Agreement, position_of},
    retry::{backoff, has_time_for_retry, pause_for_retry},
};

/// A shard's share of an attempt.
enum Opened {
    Source(Source),
    Page(KeyPage),
}

impl ObjectFront {
    pub(super) async fn list_together(
        &self,
        listing: Listing<'_>,
    ) -> Result<KeyPage, ServiceError> {
        let (deadline, mut pauses) = (self.router.admission.deadline(listing.options), backoff());
        loop {
            match self.try_list(listing, deadline).await {
                Err(error) if error.is_passing() => {
                    if !pause_for_retry(&mut pauses, deadline).await {
                        return Err(error);
                    }
                }
                listed => return listed,
            }
        }
    }

    async fn try_list(
        &self,
        listing: Listing<'_>,
        deadline: Instant,
    ) -> Result<KeyPage, ServiceError> {
        let mut search = self.moments.search(listing.options.keyspace, deadline);
        let shards = loop {
            let sources = self.sources(listing.options)?;
            search.begin(sources.iter().map(|source| &source.route), Agreement::Transactions);
            let opening = Vec::from_iter(sources.into_iter().map(|one| self.open(one, listing)));
            let shards = try_join_all(opening).await?;
            if search.accepts(&Vec::from_iter(shards.iter().filter_map(|shard| shard.1))) {
                break shards;
            }
            drop(shards);
            search.prepare_retry().await?;
        };
        drop(search);
        let (mut page, mut sources) = (Merged::default(), Vec::new());
        for (opened, _) in shards {
            match opened {
                Opened::Source(source) => sources.push(source),
                Opened::Page(other) => page.merge(other, listing.limit),
            }
        }
        self.fill_page(page, &sources, listing).await
    }

    async fn open(
        &self,
        mut source: Source,
        listing: Listing<'_>,
    ) -> Result<(Opened, Option<ReadPosition>), ServiceError> {
        if self.router.routing.is_elsewhere(&source.route) {
            return self.list_elsewhere(source, listing).await;
        }
        let position = self.take_snapshot(&mut source, listing.options).await?;
        Ok((Opened::Source(source), Some(position)))
    }

    async fn take_snapshot(
        &self,
        Source { route, slots, snapshot }: &mut Source,
        options: CallOptions,
    ) -> Result<ReadPosition, ServiceError> {
        let options = CallOptions { direct: false, ..options };
        let reader = self.router.reads.reader_of_slots(route, slots, Linearizable, options).await?;
        Ok(position_of(snapshot.insert(reader)))
    }

    async fn list_elsewhere(
        &self,
        source: Source,
        listing: Listing<'_>,
    ) -> Result<(Opened, Option<ReadPosition>), ServiceError> {
        let (routing, route) = (&self.router.routing, &source.route);
        let deadline = self.router.admission.deadline(listing.options);
        let left = deadline.saturating_duration_since(Instant::now());
        let order = ListOrder {
            group: route.group.0,
            slots: source.slots.iter().map(|slot| slot.0).collect(),
            prefix: listing.prefix.to_owned(),
            after: listing.after.to_owned(),
            limit: u32::try_from(listing.limit).unwrap_or(u32::MAX),
            added_type: listing.added.map(str::to_owned),
            timeout_ms: u32::try_from(left.as_millis()).unwrap_or(u32::MAX),
        };
        let answer = match routing.leader_of(route).or_else(|| routing.anybody(route)) {
            None => Err(RequestError::NotLeader { leader: None }),
            Some(node) => timeout_at(deadline.into(), self.network.call(node, order))
                .await
                .unwrap_or_else(|_| Err(RequestError::Unavailable("no answer in time".into()))),
        };
        let answer = match answer {
            Ok(answer) => ListAnswer::decode(answer),
            // A node of 0.3.0 does not know the order.
            Err(RequestError::Refused(_)) => return Ok((Opened::Source(source), None)),
            Err(RequestError::Overloaded) => {
                let busy = format!("a replica of shard {} is busy", route.name);
                return Err(ServiceError::exhausted(busy));
            }
            Err(error) => {
                route.forget_leader();
                // The margin covers the pause before the next attempt.
                return Err(match has_time_for_retry(deadline - Duration::from_millis(200)) {
                    true => ServiceError::of_rejection(Rejection::SlotNotOwned, &route.name),
                    false => ServiceError::ShardUnavailable {
                        shard: route.name.to_string(),
                        reason: format!("{error}{}", routing.lost_majority(route.group)),
                    },
                });
            }
        };
        let ListAnswer { keys, more, position, failure } =
            answer.map_err(|error| ServiceError::Internal(error.to_string()))?;
        if let Some(v1::CommandFailure { kind, code, message }) = failure {
            return Err(CommandFailure { kind, code, message }.into());
        }
        Ok((Opened::Page(KeyPage { keys: keys.into_iter().collect(), more }), position))
    }

    /// Answers another node with an encoded [`ListAnswer`].
    pub(crate) async fn list_here(&self, order: ListOrder) -> Result<Bytes, RequestError> {
        let (routing, group) = (&self.router.routing, GroupId(order.group));
        let route =
            routing.table().group(group).filter(|_| routing.has_replica(group)).map(Arc::clone);
        let gone = || RequestError::Unavailable("it has no replica of the shard".to_owned());
        let slots = BTreeSet::from_iter(order.slots).into_iter().map(Slot).collect();
        let mut source = Source { route: route.ok_or_else(gone)?, slots, snapshot: None };
        let deadline = Some(Instant::now() + Duration::from_millis(order.timeout_ms.into()));
        let options =
            CallOptions { deadline, keyspace: source.route.keyspace, ..CallOptions::default() };
        let listing = Listing {
            prefix: &order.prefix,
            after: &order.after,
            limit: order.limit as usize,
            added: order.added_type.as_deref(),
            consistency: Linearizable,
            options,
        };
        let mut answer = ListAnswer::default();
        let listed = async {
            answer.position = Some(self.take_snapshot(&mut source, options).await?);
            self.fill_page(Merged::default(), &[source], listing).await
        };
        match listed.await {
            Ok(page) => (answer.keys, answer.more) = (page.keys.into_iter().collect(), page.more),
            Err(ServiceError::Plugin { kind, code, message }) => {
                answer.failure = Some(v1::CommandFailure { kind: kind as u32, code, message });
            }
            Err(ServiceError::ResourceExhausted { .. }) => return Err(RequestError::Overloaded),
            Err(error) => return Err(RequestError::Unavailable(error.to_string())),
        }
        Ok(answer.encode_to_vec().into())
    }
}
