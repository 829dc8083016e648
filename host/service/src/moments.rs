//! Finds snapshots of several shards that have all of each transaction, or none of it.
//!
//! A read first notes an index that each shard is *known* to have committed. Only then does it take its linearizable
//! snapshots. It accepts them if none has a part of a transaction beyond its known index.
//!
//! *Why that suffices:* a transaction that shows in one snapshot was then committed before the read began. Each
//! snapshot has such a transaction, because a linearizable read waits for the locks that it finds. No clock takes part,
//! and no message is added. With every write in place of those parts, the snapshots are the state of one moment.
//!
//! Under a steady load no attempt would pass, so a read that has failed twice asks for a [lull](lulls).

mod lulls;

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Instant,
};

use bytes::{Buf, BufMut, Bytes};
use raft_kv_engine::{LastWrites, Machine, ShardReader};
use raft_kv_proto::v1::ReadPosition;
use tokio::time::timeout_at;

use crate::{KeyspaceId, LocalNode, RequestRouter, ServiceError, agent::Cuts, routing::ShardRoute};
use lulls::{Lull, Lulls};

/// The first attempt may only learn the indexes of shards on other nodes.
const ATTEMPTS_WITHOUT_LULL: u32 = 2;
/// The first attempt in a lull meets the last transactions before it.
const ATTEMPTS_IN_A_LULL: u32 = 4;

/// The writes that a read's snapshots have to agree on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Agreement {
    Transactions,
    AllWrites,
}

/// A node's means to read several shards together. See the module.
pub struct Moments {
    machine: Arc<Machine>,
    lulls: Arc<Lulls>,
    /// A lull takes the steps of a backup's cut.
    pub(crate) cuts: Arc<Cuts>,
}

impl Moments {
    pub fn new(node: &LocalNode, router: &RequestRouter) -> Self {
        let cuts = Cuts::new((node, router));
        let lulls = Lulls::new((node, router), &cuts);
        Moments { machine: Arc::clone(&node.machine), lulls, cuts }
    }

    pub(crate) fn search(&self, keyspace: KeyspaceId, deadline: Instant) -> Search<'_> {
        Search {
            moments: self,
            keyspace,
            deadline,
            agreement: Agreement::Transactions,
            known: BTreeMap::new(),
            attempts_left: ATTEMPTS_WITHOUT_LULL,
            lull: None,
        }
    }
}

/// The attempts of one read. Drop it as soon as the snapshots are accepted, which ends its lull.
pub(crate) struct Search<'a> {
    moments: &'a Moments,
    keyspace: KeyspaceId,
    deadline: Instant,
    agreement: Agreement,
    /// By group: all indexes below this were committed before the attempt.
    known: BTreeMap<u64, (Arc<ShardRoute>, u64)>,
    attempts_left: u32,
    lull: Option<Lull>,
}

impl Search<'_> {
    /// Begins an attempt. Call it before the first of these shards is read.
    pub(crate) fn begin<'r>(
        &mut self,
        routes: impl Iterator<Item = &'r Arc<ShardRoute>>,
        agreement: Agreement,
    ) {
        self.known.clear();
        for route in routes {
            let here = self.moments.machine.shard(route.group);
            let here = here.map_or(0, |shard| shard.applied().applied.index.0 + 1);
            let known = here.max(route.read_below.load(Ordering::Acquire));
            self.known.insert(route.group.0, (Arc::clone(route), known));
        }
        // A shard's own writes are in one log.
        self.agreement = if self.known.len() > 1 { agreement } else { Agreement::Transactions };
    }

    /// Whether the attempt's snapshots agree.
    pub(crate) fn accepts(&self, positions: &[ReadPosition]) -> bool {
        let mut agree = true;
        for position in positions {
            let Some((route, known)) = self.known.get(&position.group) else { return false };
            route.read_below.store(position.applied.saturating_add(1), Ordering::Release);
            agree &= *known
                > match self.agreement {
                    Agreement::Transactions => position.last_part,
                    Agreement::AllWrites => position.last_write,
                };
        }
        agree
    }

    /// Waits until another attempt is worth making. Drop the last one's snapshots first.
    pub(crate) async fn prepare_retry(&mut self) -> Result<(), ServiceError> {
        if Instant::now() >= self.deadline {
            return Err(self.failure());
        }
        self.attempts_left -= 1;
        if self.attempts_left == 0 || self.lull.as_ref().is_some_and(Lull::is_over) {
            self.lull = None;
            let lull = self.moments.lulls.next(self.keyspace, self.agreement);
            let lull = timeout_at(self.deadline.into(), lull).await.ok().and_then(Result::ok);
            self.lull = Some(lull.ok_or_else(|| self.failure())?);
            self.attempts_left = ATTEMPTS_IN_A_LULL;
        }
        Ok(())
    }

    fn failure(&self) -> ServiceError {
        let reason = match self.agreement {
            Agreement::Transactions => {
                "transactions crossed every attempt to read it together with the other shards: try \
                 again, or allow a stale read"
            }
            Agreement::AllWrites => {
                "writes crossed every attempt to read it at one moment with the other shards: try \
                 again. Exports and backups together pause a keyspace for a limited time in 10 s"
            }
        };
        let shard = self.known.values().next().map(|(route, _)| route.name.to_string());
        ServiceError::ShardUnavailable { shard: shard.unwrap_or_default(), reason: reason.into() }
    }
}

/// Call it just after the snapshot was taken.
pub(crate) fn position_of(reader: &ShardReader) -> ReadPosition {
    let LastWrites { any, joint, part } = reader.last_writes();
    ReadPosition {
        group: reader.shard().group.0,
        applied: reader.state().applied.index.0,
        last_write: any,
        last_joint_write: joint,
        last_part: part,
        shown_index: reader.shard().shown_index(reader.state().applied.index),
    }
}

/// Names accepted snapshots, for a read that may lose them: each group with its applied index.
pub(crate) fn state_of(positions: &[ReadPosition]) -> Bytes {
    let mut state = Vec::with_capacity(16 * positions.len());
    for position in positions {
        state.put_u64(position.group);
        state.put_u64(position.applied);
    }
    state.into()
}

/// Whether later snapshots can stand in for those of a [state](state_of). Here a transaction within one shard counts too.
pub(crate) fn continues(state: &[u8], positions: &[ReadPosition], agreement: Agreement) -> bool {
    let before = state.as_chunks::<16>().0.iter().map(|shard| &shard[..]);
    let before = before.map(|mut shard| (shard.get_u64(), shard.get_u64()));
    let before = BTreeMap::from_iter(before);
    positions.iter().all(|position| {
        let last = match agreement {
            Agreement::Transactions => position.last_joint_write,
            Agreement::AllWrites => position.last_write,
        };
        before.get(&position.group).is_some_and(|applied| last <= *applied)
    })
}
