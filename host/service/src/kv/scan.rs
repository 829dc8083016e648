//! Scans over all shards of a keyspace, in the order of their keys.
//!
//! Shards with a local replica are scanned here (`local`). Other shards are streamed page by page
//! from their nodes, and the results are merged. A prefix with a complete `{tag}` covers one slot.
//!
//! Each shard is scanned in one snapshot, and those of a linearizable scan [agree](crate::moments) on
//! transactions (`opening`). If a snapshot is lost with its node, the scan resumes after the last returned
//! key, unless it could then show a part of a transaction. No key that exists throughout is skipped or repeated.
//!
//! A long run of expired rows yields empty pages, each of which advances the cursor.

mod chunks;
mod deadlines;
mod expiring;
mod indexed;
mod local;
mod opening;
mod paging;

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::future::join_all;
use raft_kv_common::bounds::Bound;
use raft_kv_proto::v1::{ReadPosition, ScanShardPage, ScanShardRequest, ScannedPair};
use raft_kv_storage::Slot;
use raft_kv_topology::KeyspaceId;
use raft_lite::{GroupId, Rejection};
use tokio::time::{timeout, timeout_at};
use tonic::Streaming;

use super::KvFront;
use crate::{
    CallOptions, Caller, Consistency, ServiceError,
    admission::{Admission, Answers, ScanCounting, Share, check_length, timed},
    routing::{KeyspaceRoute, Routing},
};
use local::LocalScan;
pub(super) use paging::Paging;

/// Pairs of one page, at most.
const PAGE_PAIRS: usize = 1024;
/// Bytes of keys and values of one page, unless a single pair has more.
const PAGE_BYTES: usize = 1 << 20;

/// The parameters of a scan.
#[derive(Clone, Debug, Default)]
pub struct ScanRequest {
    pub keyspace: KeyspaceId,
    pub prefix: Bytes,
    /// Begin after this key; empty for the first.
    pub after: Bytes,
    /// Maximum pairs to return; `None` for all.
    pub limit: Option<u64>,
    /// How fresh the answer must be.
    pub consistency: Consistency,
    /// The caller's deadline, which is passed on to other nodes.
    pub deadline: Option<Instant>,
    /// The user, whose roles are checked for each page.
    pub caller: Option<Caller>,
    /// The [state](Scanner::state) of the scan that this one continues; empty for none.
    pub state: Bytes,
    /// Read all shards at one moment, and give the pairs their deadlines.
    pub one_moment: bool,
}

impl ScanRequest {
    /// Gives the keyspace, if it still exists and the caller may still scan it.
    fn authorize(&self, routing: &Routing) -> Result<Arc<KeyspaceRoute>, ServiceError> {
        let space = Arc::clone(routing.table().keyspace(self.keyspace)?);
        self.caller.map_or(Ok(()), |caller| caller.check_scan(&space.name, &self.prefix))?;
        Ok(space)
    }

    /// The least key that it may return.
    fn start(&self) -> Vec<u8> {
        match !self.after.is_empty() && self.after >= self.prefix {
            true => [&self.after, &[0][..]].concat(),
            false => self.prefix.to_vec(),
        }
    }

    fn options(&self) -> CallOptions {
        let ScanRequest { deadline, caller, keyspace, .. } = *self;
        CallOptions { deadline, caller, keyspace, ..CallOptions::default() }
    }

    /// The time left, rounded up; 0 if there is no deadline, or if it is too far off to be sent.
    fn timeout_ms(&self) -> u32 {
        let Some(deadline) = self.deadline else { return 0 };
        let left = deadline.saturating_duration_since(Instant::now());
        u32::try_from(left.as_millis() + 1).unwrap_or(0)
    }
}

/// A key, its value and the value's version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pair {
    pub key: Bytes,
    pub value: Bytes,
    pub version: u64,
    /// Unix time; 0 if the key does not expire, or if the scan is not of one moment.
    pub expires_at_ms: u64,
}

impl Pair {
    /// The memory that it takes, in bytes.
    pub fn held_bytes(&self) -> usize {
        size_of::<Pair>() + self.key.len() + self.value.len()
    }
}

/// A scan in progress.
pub struct Scanner {
    /// The remaining range: `after` is the last key returned or skipped.
    request: ScanRequest,
    parts: Vec<Part>,
    /// Names the snapshots; empty in a stale scan.
    state: Bytes,
    /// Empty unless the scan is of one moment, and continues no other.
    resume_token: String,
    left: u64,
    counting: ScanCounting,
}

/// Some slots' share of a scan.
struct Part {
    source: Source,
    /// Pairs that were read but not yet merged.
    pairs: VecDeque<Pair>,
    /// Counts the buffered page against the response budget.
    share: Share,
    /// There may be more to read.
    more: bool,
    /// The source has no further pair up to this key; empty if none is known.
    passed: Bytes,
    /// Those of its snapshots. A node of 0.3.0 names none.
    positions: Vec<ReadPosition>,
}

enum Source {
    /// Shards with a local replica; `None` while a read is in progress.
    Here(Option<Box<LocalScan>>),
    /// A shard that another node streams.
    Elsewhere(Box<Streaming<ScanShardPage>>),
}

impl Scanner {
    /// Whether all requested pairs have been returned.
    pub fn is_done(&self) -> bool {
        self.left == 0 || self.is_exhausted()
    }

    /// Whether no pairs follow those returned.
    pub fn is_exhausted(&self) -> bool {
        self.parts.iter().all(|part| part.pairs.is_empty() && !part.more)
    }

    /// The key after which another scan continues this one; empty if nothing is left.
    pub fn cursor(&self) -> Bytes {
        if self.is_exhausted() { Bytes::new() } else { self.request.after.clone() }
    }

    /// Names the state that a linearizable scan reads, for another scan that continues it.
    pub fn state(&self) -> Bytes {
        self.state.clone()
    }

    /// The token from which a watch gets exactly the events after a scan of one moment; empty if there is none. Like
    /// the state, it is settled by the first page.
    pub fn resume_token(&self) -> &str {
        &self.resume_token
    }

    /// The first page of [`KvFront::scan_here`], which tells the other node whether it can use the rest.
    pub fn heading(&self) -> Option<ScanShardPage> {
        let position = self.parts.first()?.positions.first().copied();
        let is_fresh = self.request.consistency == Consistency::Linearizable;
        is_fresh.then(|| ScanShardPage { position, ..ScanShardPage::default() })
    }

    /// The key up to which all parts without a waiting pair were read. Later pairs have to wait.
    fn horizon(&self) -> Option<Bytes> {
        let dry = self.parts.iter().filter(|part| part.pairs.is_empty() && part.more);
        dry.map(|part| &part.passed).min().cloned()
    }

    /// Merges the parts' buffered pairs in key order, up to the horizon.
    fn take_page(&mut self, cursor_bytes: usize) -> Vec<Pair> {
        let mut page = Vec::new();
        let mut bytes = 0;
        while page.len() < PAGE_PAIRS && self.left > 0 {
            let horizon = self.horizon();
            let heads = self.parts.iter_mut().filter(|part| !part.pairs.is_empty());
            let Some(next) = heads.min_by(|a, b| a.pairs[0].key.cmp(&b.pairs[0].key)) else {
                break;
            };
            if horizon.is_some_and(|horizon| next.pairs[0].key > horizon) {
                break;
            }
            bytes += next.pairs[0].key.len() + next.pairs[0].value.len();
            if bytes > PAGE_BYTES && !page.is_empty() {
                break;
            }
            page.extend(next.pairs.pop_front());
            if next.pairs.is_empty() {
                next.share.set(0);
            }
            self.left -= 1;
        }
        if let Some(last) = page.last() {
            self.request.after = last.key.clone();
        } else if let Some(mut passed) = self.horizon().filter(|_| self.left > 0) {
            // A key of the TTL index can be longer than a cursor may be.
            passed.truncate(cursor_bytes);
            if passed > self.request.after {
                self.request.after = passed;
            }
        }
        page
    }
}

impl Part {
    fn new(source: Source, answers: &Answers) -> Self {
        let share = answers.share(0);
        let (pairs, passed, positions) = Default::default();
        Part { source, pairs, share, more: true, passed, positions }
    }

    /// Reads the next pairs if the buffer is empty.
    async fn fill(&mut self, admission: &Admission, deadline: Instant) -> Result<(), ServiceError> {
        if !self.pairs.is_empty() || !self.more {
            return Ok(());
        }
        let patience = admission.limits.timeout;
        let mut fruitless = Duration::ZERO;
        match &mut self.source {
            Source::Here(scan) => {
                let lost = || ServiceError::Internal("a scan lost its place".to_owned());
                let mut local = scan.take().ok_or_else(lost)?;
                let tenant = local.tenant();
                let read = move || local.next_page().map(|page| (local, page));
                let (read, took) = admission.run_long_for(tenant, || timed(read)).await?;
                let (local, page) = read?;
                if page.is_empty() {
                    fruitless = took;
                }
                self.more = !local.is_exhausted();
                self.passed = local.passed();
                *scan = Some(local);
                self.pairs.extend(page);
            }
            Source::Elsewhere(pages) => match timeout(patience, pages.message()).await {
                Ok(Ok(Some(page))) => {
                    self.passed = page.cursor;
                    self.positions.extend(page.position);
                    self.pairs.extend(page.pairs.into_iter().map(pair));
                }
                Ok(Ok(None)) => self.more = false,
                // This error makes the scan locate the shard again.
                Ok(Err(_)) => return Err(ServiceError::of_rejection(Rejection::SlotNotOwned, "")),
                Err(_) => return Err(ServiceError::of_bound(Bound::RequestTimeout)),
            },
        }
        self.share.try_set(self.pairs.iter().map(Pair::held_bytes).sum())?;
        admission.pacer.pay_for(fruitless, deadline).await;
        Ok(())
    }
}

fn pair(scanned: ScannedPair) -> Pair {
    let ScannedPair { key, value, version, expires_at_ms } = scanned;
    Pair { key, value, version, expires_at_ms }
}

impl KvFront {
    /// Opens a scan: takes a snapshot of each shard it runs over.
    pub async fn scan(&self, request: ScanRequest) -> Result<Scanner, ServiceError> {
        let limit = self.admission.limits.key_bytes;
        for (field, key) in [("prefix", &request.prefix), ("cursor", &request.after)] {
            self.admission.admitted(check_length(field, key.len(), limit, Bound::KeyBytes))?;
        }
        if request.one_moment && request.consistency == Consistency::Stale {
            let message = "a stale scan is not of one moment: ask for one of the two";
            self.admission.admitted(Err(ServiceError::invalid(
                "consistency",
                "linearizable",
                message,
            )))?;
        }
        let space = self.admission.admitted(request.authorize(&self.routing))?;
        self.admission.admitted(space.admit(Instant::now))?;
        let left = request.limit.unwrap_or(u64::MAX);
        let mut counting = ScanCounting::default();
        counting.start_step();
        let opened = self.open_parts(&request, &mut counting).await;
        counting.end_step(&self.admission, opened.as_ref().err());
        let (parts, state, resume_token) = opened?;
        Ok(Scanner { request, parts, state, resume_token, left, counting })
    }

    /// Runs the next page of a scan where it does not hold others up. An empty page either ends the
    /// scan or advances [`Scanner::cursor`].
    ///
    /// # Errors
    /// [`ServiceError::Conflict`] if a snapshot was lost, and no other fits the pages so far.
    pub async fn scan_page(
        &self,
        mut scanner: Scanner,
    ) -> Result<(Scanner, Vec<Pair>), ServiceError> {
        scanner.counting.start_step();
        let page = self.next_page(&mut scanner).await;
        let page = page.and_then(|page| scanner.request.authorize(&self.routing).map(|_| page));
        // From the first page on, other snapshots have to fit these.
        scanner.request.state = scanner.state();
        scanner.counting.end_step(&self.admission, page.as_ref().err());
        if scanner.is_done() {
            scanner.counting.finish(None);
        }
        Ok((scanner, page?))
    }

    async fn next_page(&self, scanner: &mut Scanner) -> Result<Vec<Pair>, ServiceError> {
        let deadline = Instant::now() + self.admission.limits.timeout;
        loop {
            let awaited_until = self.admission.deadline(scanner.request.options());
            let fills =
                scanner.parts.iter_mut().map(|part| part.fill(&self.admission, awaited_until));
            let failure = join_all(fills).await.into_iter().find_map(Result::err);
            if let Some(error) = failure {
                if !error.is_passing() || Instant::now() >= deadline {
                    return Err(error);
                }
                // Release the old parts' budget, which the new ones wait for.
                scanner.parts.clear();
                (scanner.parts, scanner.state, scanner.resume_token) =
                    self.open_parts(&scanner.request, &mut scanner.counting).await?;
                continue;
            }
            let before = scanner.request.after.clone();
            let page = scanner.take_page(self.admission.limits.key_bytes);
            if !page.is_empty() || scanner.is_done() || scanner.request.after != before {
                return Ok(page);
            }
            if Instant::now() >= deadline {
                return Err(ServiceError::of_bound(Bound::RequestTimeout));
            }
        }
    }

    /// Opens the part of another node's scan that runs over a replica of this one.
    pub async fn scan_here(&self, asked: ScanShardRequest) -> Result<Scanner, ServiceError> {
        let table = self.routing.table();
        let group = GroupId(asked.group);
        let passing = || ServiceError::of_rejection(Rejection::SlotNotOwned, "");
        let route = table.group(group).ok_or_else(passing)?;
        if !self.routing.has_replica(group) {
            return Err(passing());
        }
        // It does not wait for room, which other parts of the same scan may hold.
        if !self.admission.answers.admit_read(PAGE_BYTES) {
            return Err(ServiceError::of_bound(Bound::AnswerBytes));
        }
        let stale = if asked.stale { Consistency::Stale } else { Consistency::Linearizable };
        let request = ScanRequest {
            prefix: asked.prefix,
            after: asked.after,
            limit: Some(asked.limit).filter(|limit| *limit != 0),
            consistency: stale,
            deadline: (asked.timeout_ms != 0)
                .then(|| Instant::now() + Duration::from_millis(asked.timeout_ms.into())),
            caller: None,
            keyspace: route.keyspace,
            state: Bytes::new(),
            one_moment: asked.with_deadlines,
        };
        // Each slot holds a chunk, so repeated ones would multiply the scan's memory.
        let distinct: BTreeSet<u32> = asked.slots.into_iter().collect();
        let slots: Vec<Slot> = distinct.into_iter().map(Slot).collect();
        let local = self.local_part(route, &slots, &request, asked.keeps_time).await?;
        let left = request.limit.unwrap_or(u64::MAX);
        let answers = self.admission.answers.for_one_answer();
        let parts = vec![Part::here(&request, vec![local], &answers)];
        // The node that asked counts the scan.
        let (state, resume_token, counting) = Default::default();
        Ok(Scanner { request, parts, state, resume_token, left, counting })
    }

    /// The next page of [`Self::scan_here`]. The requesting node handles the retry if the snapshot
    /// is lost.
    pub async fn page_here(
        &self,
        mut scanner: Scanner,
    ) -> Result<(Scanner, Vec<Pair>), ServiceError> {
        let deadline = self.admission.deadline(scanner.request.options());
        let late = || ServiceError::of_bound(Bound::RequestTimeout);
        if Instant::now() >= deadline {
            return Err(late());
        }
        for part in &mut scanner.parts {
            timeout_at(deadline.into(), part.fill(&self.admission, deadline))
                .await
                .map_err(|_| late())??;
        }
        let page = scanner.take_page(self.admission.limits.key_bytes);
        Ok((scanner, page))
    }
}
