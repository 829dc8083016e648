//! Queries: which state they may be answered from, and where they run.
//!
//! The futures of rare paths are boxed: inline, they would be copied with every read.

mod forwarded;
mod locked;
mod prefetch;
mod recall;
mod short;
mod slot_changes;

use std::{
    collections::BTreeSet,
    slice,
    sync::Arc,
    time::{Duration, Instant},
};

use raft_kv_common::{
    bounds::Bound,
    trace::{Span, SpanKind},
};
use raft_kv_engine::{
    Freshness, LatestRead, LatestReply, Machine, Query, QueryReplies, QueryReply, ShardReader,
};
use raft_kv_peer::{Network, outcome_to_wire};
use raft_kv_proto::v1::{QueryAnswer, QueryOrder, SlotQuery};
use raft_kv_storage::Slot;
use raft_lite::{
    Command, CommandFailure, CommandOutcome, GroupId, MultiRaft, NodeId, ReadReply, Rejection,
    RequestError, UnsentQuestion,
};
use tokio::{sync::oneshot, task::yield_now, time::timeout_at};

use super::{
    Admission, CallOptions, Consistency, LocalNode, Reply, Routing, ServiceError,
    admission::{Claim, is_large},
    proposals::{MovedOn, Proposals},
    retry::{backoff, pause_for_retry},
    routing::ShardRoute,
};
use forwarded::{answers, query_order};
use locked::{note_refusals, refusal, slots_of};
use prefetch::prefetch;
use short::{Short, timed};

pub(super) use recall::{Reach, is_lasting};

/// More queries than these are a long read.
const INLINE_QUERIES: usize = 512;
/// A read that waits for this node's replica looks this often whether the replica still serves.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Reads shards, at this node's replica or another's. See the module.
pub(super) struct Reads {
    raft: Arc<MultiRaft>,
    network: Arc<Network>,
    machine: Arc<Machine>,
    here: NodeId,
    routing: Arc<Routing>,
    admission: Arc<Admission>,
    proposals: Arc<Proposals>,
}

impl Reads {
    pub(super) fn new(
        node: &LocalNode,
        routing: Arc<Routing>,
        admission: Arc<Admission>,
        proposals: Arc<Proposals>,
    ) -> Self {
        Reads {
            raft: Arc::clone(&node.raft),
            network: Arc::clone(&node.network),
            machine: Arc::clone(&node.machine),
            here: node.info.number,
            routing,
            admission,
            proposals,
        }
    }

    /// Answers queries of one shard, from one of its states as long as the answers are not large.
    /// No further job is begun after the deadline, or once the caller has dropped the future.
    pub(super) async fn read(
        &self,
        route: &ShardRoute,
        requests: &[Command],
        consistency: Consistency,
        options: CallOptions,
    ) -> Result<Vec<Reply>, ServiceError> {
        let deadline = options.deadline.unwrap_or_else(|| self.admission.deadline(options));
        let mut replies: Vec<Reply> = Vec::new();
        let mut held: usize = 0;
        let was_large = self.was_large(requests);
        if was_large {
            Box::pin(self.admission.pacer.begin(deadline)).await;
        }
        while replies.len() < requests.len() {
            if !replies.is_empty()
                && let Err(error) = Box::pin(self.admission.go_on(deadline)).await
            {
                replies.resize(requests.len(), Err(error));
                break;
            }
            let left = &requests[replies.len()..];
            let is_long = was_large || !replies.is_empty();
            let part = match self.routing.is_elsewhere(route) {
                true => {
                    let asking = self.read_elsewhere(route, left, consistency, options);
                    Box::pin(traced("forward", route, asking)).await?
                }
                false => self.read_here(route, left, is_long, consistency, options).await?,
            };
            if let Some(part) = self.admission.hold_part(part, &mut held) {
                if part.len() == requests.len() {
                    return Ok(part);
                }
                replies.extend(part);
                continue;
            }
            match replies.is_empty() {
                true => Box::pin(self.admission.answers.room(deadline)).await?,
                false => {
                    let error = ServiceError::of_bound(Bound::AnswerBytes);
                    replies.resize(requests.len(), Err(error));
                }
            }
        }
        Ok(replies)
    }

    /// Whether one of these queries had a large answer when it was last asked.
    fn was_large(&self, requests: &[Command]) -> bool {
        requests.iter().any(|request| {
            self.admission.large_reads.contains(request.key.as_deref(), &request.payload)
        })
    }

    /// Answers queries of one shard from the state of this node's replica: all, or the first ones if
    /// their answers are large. `is_long`: they are not worth trying as short ones.
    async fn read_here(
        &self,
        route: &ShardRoute,
        requests: &[Command],
        is_long: bool,
        consistency: Consistency,
        options: CallOptions,
    ) -> Result<Vec<Reply>, ServiceError> {
        let is_long = is_long || requests.len() > INLINE_QUERIES;
        let prefetched = self.machine.storage_to_prefetch(route.group).filter(|_| !is_long);
        if let Some(storage) = prefetched {
            let fetching = prefetch(storage, &self.admission.prefetches, requests);
            let fetched = timeout_at(self.admission.deadline(options).into(), fetching);
            Box::pin(fetched).await.map_err(|_| ServiceError::of_bound(Bound::RequestTimeout))?;
        }
        let moved_on = MovedOn::load(route);
        let is_fresh = consistency == Consistency::Linearizable;
        if !is_fresh {
            self.routing.check_generation(route)?;
        }
        let mut is_confirmed = false;
        let short = self.plan_short(route, requests, true, options).filter(|_| !is_long);
        let latest = match (requests, short) {
            ([request], Some(Short { cost, helper_until: None })) => {
                let is_by_lease = is_fresh && self.raft.could_read(route.group);
                if is_fresh && !is_by_lease {
                    self.confirm(route, options).await?;
                    is_confirmed = true;
                }
                let (latest, spent) =
                    timed(|| read_latest(self, route, request, consistency, is_by_lease))?;
                cost.note_disk(spent.has_waited, 1);
                match &latest {
                    Some(LatestReply { reply: QueryReply::TooLong, .. }) => cost.note_long(),
                    Some(_) => cost.note(spent.took, 1),
                    None => {}
                }
                latest
            }
            _ => None,
        };
        let is_long = matches!(latest, Some(LatestReply { reply: QueryReply::TooLong, .. }));
        let short = short.filter(|_| !is_long);
        let mut locked = Vec::new();
        let (mut replies, time_ms) = match latest {
            Some(LatestReply { reply, time_ms }) if !is_long => (vec![reply], time_ms),
            _ => {
                let mut reader = match is_confirmed {
                    true => open_reader(self, route, consistency)?,
                    false => self.reader(route, consistency, options).await?,
                };
                if is_fresh && reader.has_met_locks() {
                    (reader, locked) =
                        Box::pin(self.pass_locks(route, reader, slots_of(requests), options))
                            .await?;
                }
                let time_ms = reader.time_ms();
                let answers = self.run_queries(route, reader, requests, short, options).await?;
                (answers.replies, answers.depends_on_time.then_some(time_ms))
            }
        };
        if is_fresh
            && let Some(time_ms) = time_ms
            && self.proposals.lags(time_ms, moved_on).await
        {
            Box::pin(self.proposals.move_time_on(route, options)).await?;
            let mut reader = self.reader(route, consistency, options).await?;
            if reader.has_met_locks() {
                (reader, locked) =
                    Box::pin(self.pass_locks(route, reader, slots_of(requests), options)).await?;
            }
            replies = self.run_queries(route, reader, requests, short, options).await?.replies;
        }
        let mut replies = Vec::from_iter(replies.into_iter().map(|reply| reply_of(reply, route)));
        if !locked.is_empty() {
            for (request, reply) in requests.iter().zip(&mut replies) {
                if locked.binary_search(&Slot(request.slot)).is_ok() {
                    *reply = Err(refusal(route));
                }
            }
        }
        Ok(replies)
    }

    /// Answers queries from a state: as a long read, unless they are few and short.
    async fn run_queries(
        &self,
        route: &ShardRoute,
        reader: ShardReader,
        requests: &[Command],
        short: Option<Short<'_>>,
        options: CallOptions,
    ) -> Result<QueryReplies, ServiceError> {
        let queries: Vec<Query> = requests.iter().map(query_of).collect();
        if reader.takes_key() && queries.iter().any(|query| query.key.is_none()) {
            return Err(ServiceError::key_not_kept(&route.name));
        }
        let of_query = |error| ServiceError::of_query(error, &route.name);
        if queries.len() <= INLINE_QUERIES
            && let Some(short) = short
            && let Some(answers) =
                self.run_short(route, &reader, &queries, short, options.is_exempt).await?
        {
            if answers.replies.iter().any(is_large) {
                self.admission.large_reads.note(&queries, &answers.replies);
            }
            return Ok(answers);
        }
        let owned = queries.clone();
        let claim = Claim::of_query(self.admission.deadline(options), options.is_exempt);
        let run = self
            .admission
            .run_long_query(reader.tenant(), claim, move || reader.query(&owned, false));
        let answers = Box::pin(run).await?.map_err(of_query)?;
        self.admission.large_reads.note(&queries, &answers.replies);
        Ok(answers)
    }

    /// A snapshot of the shard with all writes acknowledged so far, or any snapshot for a stale
    /// read. Use [`Self::reader_of_slots`] for a plugin's rows, which a transaction may have locked.
    pub(super) async fn reader(
        &self,
        route: &ShardRoute,
        consistency: Consistency,
        options: CallOptions,
    ) -> Result<ShardReader, ServiceError> {
        let open = || open_reader(self, route, consistency);
        if consistency == Consistency::Stale {
            self.routing.check_generation(route)?;
            return open();
        }
        if self.raft.could_read(route.group) {
            // Check the lease after taking the snapshot, because it may have expired meanwhile.
            let reader = open()?;
            if self.raft.could_read(route.group) {
                return Ok(reader);
            }
        }
        self.confirm(route, options).await?;
        open()
    }

    /// Forwards queries to a node with a replica, which may answer only the first ones.
    async fn read_elsewhere(
        &self,
        route: &ShardRoute,
        requests: &[Command],
        consistency: Consistency,
        options: CallOptions,
    ) -> Result<Vec<Reply>, ServiceError> {
        if options.direct && consistency == Consistency::Linearizable {
            let leader = self.routing.leader_of(route).or_else(|| self.routing.anybody(route));
            return Err(self.routing.request_error(RequestError::NotLeader { leader }, route));
        }
        let deadline = self.admission.deadline(options);
        let order = || query_order(route.group, requests, consistency, deadline);
        let mut pauses = backoff();
        let mut target = self.routing.leader_of(route).or_else(|| self.routing.anybody(route));
        let mut unable = BTreeSet::new();
        loop {
            let error = match target {
                None => RequestError::NotLeader { leader: None },
                Some(node) => {
                    match timeout_at(deadline.into(), self.network.call(node, order())).await {
                        Ok(Ok(replies)) => {
                            self.routing.note_leader(route, Some(node));
                            let replies = answers(replies, requests.len(), route)?;
                            if consistency == Consistency::Linearizable {
                                note_refusals(route, requests, &replies);
                            }
                            return Ok(replies);
                        }
                        Ok(Err(error)) => error,
                        Err(_) => RequestError::Unavailable("no answer in time".to_owned()),
                    }
                }
            };
            // A read has no effect, so it can be retried elsewhere.
            route.forget_leader();
            self.check_retryable(&error, route)?;
            if !self.routing.is_elsewhere(route) {
                return Err(ServiceError::of_rejection(Rejection::SlotNotOwned, &route.name));
            }
            match target {
                Some(node) if matches!(error, RequestError::Unavailable(_)) => {
                    unable.insert(node);
                }
                _ => unable.clear(),
            }
            if self.routing.is_lost(route, &unable) || Instant::now() >= deadline {
                let reason = format!("{error}{}", self.routing.lost_majority(route.group));
                return Err(ServiceError::ShardUnavailable {
                    shard: route.name.to_string(),
                    reason,
                });
            }
            pauses.wait().await;
            target = self.routing.anybody(route);
        }
    }

    /// Fails unless `error` is retryable on this shard's replicas.
    fn check_retryable(
        &self,
        error: &RequestError,
        route: &ShardRoute,
    ) -> Result<(), ServiceError> {
        if let RequestError::Overloaded = error {
            // The other node has counted the bound, and does not say which it was.
            let bounds = "queue-delay, answer-bytes, long-reads or max-incoming-bytes";
            let resource = format!("a replica of shard {} is busy ({bounds})", route.name);
            return Err(ServiceError::exhausted(resource));
        }
        if let RequestError::DiskFull { .. } = error {
            return Err(self.routing.request_error(error.clone(), route));
        }
        if self.routing.table().group(route.group).is_none_or(|now| now.epoch != route.epoch) {
            return Err(ServiceError::of_rejection(Rejection::SlotNotOwned, &route.name));
        }
        Ok(())
    }

    /// Answers forwarded queries from this node's replica.
    pub(super) async fn answer_queries(
        &self,
        order: QueryOrder,
    ) -> Result<Vec<QueryAnswer>, RequestError> {
        let table = self.routing.table();
        let gone = || RequestError::Unavailable("it has no replica of the shard".to_owned());
        let group = GroupId(order.group);
        let route = table.group(group).ok_or_else(gone)?;
        if self.machine.shard(group).is_none() || self.network.is_down() {
            return Err(gone());
        }
        let consistency = if order.stale { Consistency::Stale } else { Consistency::Linearizable };
        let request = |query: SlotQuery| Command {
            slot: query.slot,
            key: query.key,
            caller: Some(order.caller.clone()),
            payload: query.request,
            ..Command::default()
        };
        let requests: Vec<Command> = order.queries.into_iter().map(request).collect();
        let deadline = Instant::now() + Duration::from_millis(order.timeout_ms.into());
        let options = CallOptions { deadline: Some(deadline), ..CallOptions::default() };
        let replies =
            self.read_here(route, &requests, self.was_large(&requests), consistency, options).await;
        // Do not wait for budget: that would tie up a stream that the other node's orders need.
        let no_room = || ServiceError::of_bound(Bound::AnswerBytes);
        let replies =
            replies.and_then(|part| self.admission.hold_part(part, &mut 0).ok_or_else(no_room));
        let answer = |reply: Reply| -> Result<QueryAnswer, RequestError> {
            let outcome = match reply {
                Ok(response) => CommandOutcome::Applied(response),
                Err(ServiceError::Plugin { kind, code, message }) => {
                    let kind = kind as u32;
                    CommandOutcome::Failed(CommandFailure { kind, code, message })
                }
                Err(ServiceError::StaleRouting { .. }) => {
                    CommandOutcome::Rejected(Rejection::SlotNotOwned)
                }
                Err(ServiceError::Frozen { .. }) => CommandOutcome::Rejected(Rejection::Frozen),
                Err(error) => return Err(RequestError::Unavailable(error.to_string())),
            };
            Ok(QueryAnswer { outcome: Some(outcome_to_wire(outcome)) })
        };
        match replies {
            Ok(replies) => replies.into_iter().map(answer).collect(),
            Err(ServiceError::ResourceExhausted { .. }) => Err(RequestError::Overloaded),
            Err(error) => Err(RequestError::Unavailable(error.to_string())),
        }
    }

    /// Waits until this node's replica holds everything that was acknowledged before now.
    async fn confirm(&self, route: &ShardRoute, options: CallOptions) -> Result<(), ServiceError> {
        let ask = |reply| self.raft.confirm_read(route.group, reply);
        Box::pin(traced("read index", route, self.await_confirmation(route, options, ask))).await
    }

    /// Like [`Self::confirm`], but it also queues behind the proposals that the shard's worker has not taken yet.
    pub(super) async fn read_barrier(
        &self,
        route: &ShardRoute,
        options: CallOptions,
    ) -> Result<(), ServiceError> {
        let ask = |reply| {
            self.raft.read(route.group, reply);
            None
        };
        self.await_confirmation(route, options, ask).await
    }

    /// The check of a request that waits for this node's replica. It fails once other nodes answer in the replica's
    /// place, and the request is then routed again. A replica that is halted or parked already gives its own reason.
    fn still_here(&self, route: &ShardRoute) -> impl Fn() -> Result<(), ServiceError> {
        let was_stopped = self.raft.is_halted_or_parked(route.group);
        move || {
            let has_left = match was_stopped {
                true => self.routing.leaves_to_leader(route.group),
                false => self.routing.is_elsewhere(route),
            };
            match has_left {
                true => Err(ServiceError::of_rejection(Rejection::SlotNotOwned, &route.name)),
                false => Ok(()),
            }
        }
    }

    /// Waits for Raft's answer, as long as `still_here` passes.
    async fn confirmation<T>(
        &self,
        route: &ShardRoute,
        mut answer: oneshot::Receiver<Result<T, RequestError>>,
        deadline: Instant,
        still_here: &impl Fn() -> Result<(), ServiceError>,
    ) -> Result<Result<T, RequestError>, ServiceError> {
        loop {
            let until = deadline.min(Instant::now() + LOOK_EVERY);
            if let Ok(result) = timeout_at(until.into(), &mut answer).await {
                return Ok(result.unwrap_or(Err(RequestError::Stopping)));
            }
            if until == deadline {
                let cause = match self.routing.lag_of(route.group) {
                    Some(lag) => format!("the replica on this node is {lag:.1?} behind its leader"),
                    None => "its leader could not confirm in time that it leads".to_owned(),
                };
                let reason = cause + &self.routing.lost_majority(route.group);
                return Err(ServiceError::ShardUnavailable {
                    shard: route.name.to_string(),
                    reason,
                });
            }
            still_here()?;
        }
    }

    /// Asks Raft to confirm a read, until it does or refuses for good.
    async fn await_confirmation<'a>(
        &self,
        route: &ShardRoute,
        options: CallOptions,
        ask: impl Fn(ReadReply) -> Option<UnsentQuestion<'a>>,
    ) -> Result<(), ServiceError> {
        let leader = self.routing.leader_of(route);
        if options.direct && leader.is_some_and(|leader| leader != self.here) {
            return Err(self.routing.request_error(RequestError::NotLeader { leader }, route));
        }
        let deadline = self.admission.deadline(options);
        let (mut pauses, still_here) = (backoff(), self.still_here(route));
        loop {
            let (sender, receiver) = oneshot::channel();
            // The receiver may have given up.
            if let Some(question) = ask(Box::new(move |result| drop(sender.send(result)))) {
                // The reads that arrived together with this one join the question.
                yield_now().await;
                drop(question);
            }
            let Err(error) = self.confirmation(route, receiver, deadline, &still_here).await?
            else {
                return Ok(());
            };
            // A node that counts as down hears no leader, so its replica would refuse until the deadline.
            still_here()?;
            match error {
                // Wait for a new leader.
                RequestError::NotLeader { .. } if !options.direct => pauses.wait().await,
                // The replica went away meanwhile.
                RequestError::Unavailable(_) if self.machine.shard(route.group).is_none() => {
                    return Err(ServiceError::of_rejection(Rejection::SlotNotOwned, &route.name));
                }
                // The replica is suspended, or being removed: its group is gone, its data not yet.
                RequestError::Unavailable(_) if !self.routing.is_halted(route) => {
                    if !pause_for_retry(&mut pauses, deadline).await {
                        return Err(self.routing.request_error(error, route));
                    }
                }
                // A read has no effect, so it can be retried elsewhere.
                RequestError::Stopping => {
                    return Err(ServiceError::ShardUnavailable {
                        shard: route.name.to_string(),
                        reason: RequestError::Stopping.to_string(),
                    });
                }
                _ => return Err(self.routing.request_error(error, route)),
            }
            if Instant::now() >= deadline {
                let none = RequestError::NotLeader { leader: None };
                return Err(self.routing.request_error(none, route));
            }
        }
    }
}

#[inline]
fn reply_of(reply: QueryReply, route: &ShardRoute) -> Reply {
    match reply {
        QueryReply::Done(result) => Ok(result?),
        QueryReply::SlotNotOwned => {
            Err(ServiceError::of_rejection(Rejection::SlotNotOwned, &route.name))
        }
        QueryReply::TooLong => {
            Err(ServiceError::Internal("a query was cut short without a limit".to_owned()))
        }
    }
}

fn open_reader(
    reads: &Reads,
    route: &ShardRoute,
    consistency: Consistency,
) -> Result<ShardReader, ServiceError> {
    let reader = reads.machine.reader(route.group, freshness_of(consistency));
    reader.map_err(|error| ServiceError::of_query(error, &route.name))
}

/// Answers a single query on this thread, from the latest state. None if it requires a
/// [`ShardReader`]: the shard, its time or the lease did not hold until its end.
fn read_latest(
    reads: &Reads,
    route: &ShardRoute,
    request: &Command,
    consistency: Consistency,
    is_by_lease: bool,
) -> Result<Option<LatestReply>, ServiceError> {
    let read =
        LatestRead::run(&reads.machine, route.group, freshness_of(consistency), query_of(request));
    let read = read.map_err(|error| ServiceError::of_query(error, &route.name))?;
    // As for a snapshot, the lease counts only if it holds after the state was read.
    let is_valid = |_: &LatestReply| !is_by_lease || reads.raft.could_read(route.group);
    let Some(latest) = read.and_then(LatestRead::verify).filter(is_valid) else {
        return Ok(None);
    };
    if is_large(&latest.reply) {
        reads.admission.large_reads.note(&[query_of(request)], slice::from_ref(&latest.reply));
    }
    Ok(Some(latest))
}

/// Waits for another node, within a span if the request is traced.
async fn traced<T>(
    name: &'static str,
    route: &ShardRoute,
    waiting: impl Future<Output = Result<T, ServiceError>>,
) -> Result<T, ServiceError> {
    let span = Span::below_current(name, SpanKind::Client);
    let result = waiting.await;
    if let Some(mut span) = span {
        span.number("raftkv.group", route.group.0);
        span.end(result.is_err().then_some("failed"));
    }
    result
}

fn freshness_of(consistency: Consistency) -> Freshness {
    match consistency {
        Consistency::Linearizable => Freshness::Latest,
        Consistency::Stale => Freshness::Any,
    }
}

fn query_of(request: &Command) -> Query {
    Query {
        slot: Slot(request.slot),
        request: request.payload.clone(),
        key: request.key.clone(),
        caller: request.caller.clone(),
    }
}
