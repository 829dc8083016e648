//! Counts a range with a limit by an earlier page of the same list. etcd's `count` includes the keys beyond the
//! limit, so a list that counted them for each page would take quadratic time.
//!
//! Invariant: a state never changes, so a count that was exact for a state stays exact.

use std::collections::VecDeque;

use bytes::Bytes;
use parking_lot::Mutex;
use raft_kv_plugin_etcd::protocol::{Position, RangeRequest, Read, Request};
use raft_kv_service::Consistency;
use raft_lite::GroupId;
use tonic::Status;

use super::order;
use crate::{error, store::Store};

/// The bounds of a keyspace's marks, and of their keys. The oldest mark makes room.
const MOST_MARKS: usize = 256;
const MOST_BYTES: usize = 256 << 10;

/// A keyspace's marks, oldest first.
#[derive(Default)]
pub(crate) struct Counts(Mutex<VecDeque<Mark>>);

/// The pages of one list have all of this in common.
#[derive(Clone, PartialEq)]
struct Listing {
    at: Position,
    group: GroupId,
    generation: u64,
    range_end: Bytes,
}

impl Listing {
    fn of(store: &Store, range_end: Bytes, at: Position) -> Self {
        Listing { at, group: store.route.group, generation: store.route.generation, range_end }
    }
}

/// The last key of a page, and the number of keys that follow it in the range.
#[derive(Clone, PartialEq)]
struct Mark {
    listing: Listing,
    key: Bytes,
    following: i64,
}

/// Notes a response that has left pairs out. `count` is that of its whole range, and `last_key` of its last pair.
pub(super) fn note(
    store: &Store,
    range: &RangeRequest,
    at: Position,
    (count, last_key): (i64, &[u8]),
) {
    // Only then are the pairs the first `limit` keys.
    if !order::is_by_key(range) || range.read(at).take == u64::MAX {
        return;
    }
    // Copies, so that a mark keeps no page and no request.
    let listing = Listing::of(store, Bytes::copy_from_slice(&range.range_end), at);
    let mark =
        Mark { listing, key: Bytes::copy_from_slice(last_key), following: count - range.limit };
    let mut marks = store.tenant.counts.0.lock();
    marks.retain(|known| *known != mark);
    marks.push_back(mark);
    let bytes = |mark: &Mark| mark.key.len() + mark.listing.range_end.len();
    while marks.len() > MOST_MARKS || marks.iter().map(bytes).sum::<usize>() > MOST_BYTES {
        marks.pop_front();
    }
}

/// The number of keys in a range that is not empty, if an earlier page has left a mark.
///
/// A client may ask several nodes in turn, so the keys between the nearest mark and the range are counted.
pub(super) async fn of(
    store: &Store,
    range: &RangeRequest,
    at: Position,
) -> Result<Option<i64>, Status> {
    let listing = Listing::of(store, range.range_end.clone(), at);
    let nearest = {
        let marks = store.tenant.counts.0.lock();
        let before = marks.iter().filter(|mark| mark.listing == listing && mark.key <= range.key);
        before.max_by(|one, other| one.key.cmp(&other.key)).cloned()
    };
    let Some(Mark { key, following, .. }) = nearest else { return Ok(None) };
    if range.key.strip_suffix(&[0]) == Some(&key[..]) {
        return Ok(Some(following));
    }
    let mut count = following + 1;
    let mut between = Read { key, range_end: range.key.clone(), at, take: 0, with_values: false };
    while !between.key.is_empty() && between.key < between.range_end {
        // The caller was admitted with the transaction. Any replica that has reached the state may answer.
        let (store, request) = (store.unchecked(), Request::Read(between.clone()));
        let reply = match store.query_on(&request, Consistency::Stale).await {
            Ok(reply) => reply,
            Err(_) => store.query_on(&request, Consistency::Linearizable).await?,
        };
        let page = reply.page.ok_or_else(error::foreign_reply)?;
        count -= page.count;
        between.key = page.next;
    }
    Ok(Some(count))
}
