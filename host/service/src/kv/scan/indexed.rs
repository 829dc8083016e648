//! A short scan by the replicas' indexes of keys: it merges those, and gets each key from the plugin, in the same
//! snapshot. The plugin decides whether a key has a value.

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, VecDeque},
};

use bytes::Bytes;
use raft_kv_engine::ShardReader;
use raft_kv_plugin_kv::protocol::decode_get;
use raft_kv_storage::{IndexedKey, Slot};

use super::{
    PAGE_BYTES, PAGE_PAIRS, Pair, ScanRequest,
    deadlines::Deadlines,
    local::{get_of, of_query, responses},
};
use crate::ServiceError;

/// Up to this many slots in a shard, a seek in each is cheap enough.
const FEW_SLOTS: usize = 8;
/// Keys that are listed beyond the limit. One shows that more follow, and the others stand in for expired ones.
const SPARE_KEYS: usize = 8;
/// The values may be large.
const GETS_AT_ONCE: usize = 8;

/// What follows the pairs that were read.
pub(super) enum Rest {
    Nothing,
    /// Another pair, for which the limit has no room.
    BeyondLimit,
    Unknown,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Listed {
    key: Bytes,
    shard: usize,
    slot: Slot,
}

/// The length up to which a scan of these slots is short: a get costs about as much as a seek. None if indexes
/// cannot help it.
pub(super) fn most_pairs(parts: &[(ShardReader, Vec<Slot>)]) -> Option<usize> {
    let slots: usize = parts.iter().map(|(_, slots)| slots.len()).sum();
    let are_whole = || parts.iter().all(|(reader, slots)| reader.is_covered_by(slots));
    (slots > FEW_SLOTS * parts.len() && are_whole()).then_some(slots.min(PAGE_PAIRS))
}

/// The first pairs of a scan. There are none if it is longer than `most`, or if a shard has no index.
pub(super) fn read(
    shards: &[ShardReader],
    request: &ScanRequest,
    deadlines: Option<&Deadlines>,
    most: usize,
) -> Result<(Vec<Pair>, Rest), ServiceError> {
    let limit = request.limit.map_or(usize::MAX, |limit| limit as usize);
    let (keys, are_all) = list(shards, request, limit.min(most) + SPARE_KEYS)?;
    let (mut pairs, mut read_bytes, mut page_bytes) = (Vec::new(), 0, 0);
    if !are_all && keys.len() <= limit {
        return Ok((pairs, Rest::Unknown));
    }
    let mut answers = vec![VecDeque::new(); shards.len()];
    for (place, Listed { key, shard, .. }) in keys.iter().enumerate() {
        let waiting = &mut answers[*shard];
        if waiting.is_empty() && read_bytes < PAGE_BYTES {
            let needed = keys[place..].iter().take((limit - pairs.len()).saturating_add(1));
            let own = needed.filter(|next| next.shard == *shard).take(GETS_AT_ONCE);
            let gets = Vec::from_iter(own.map(|next| get_of(&next.key, next.slot)));
            waiting.extend(responses(&shards[*shard], &gets)?);
            read_bytes += waiting.iter().map(Bytes::len).sum::<usize>();
        }
        let Some(answer) = waiting.pop_front() else { return Ok(unfinished(pairs)) };
        let Some(found) = decode_get(&answer).map_err(ServiceError::foreign_response)? else {
            continue;
        };
        if pairs.len() == limit {
            return Ok((pairs, Rest::BeyondLimit));
        }
        page_bytes += key.len() + found.value.len();
        if page_bytes > PAGE_BYTES && !pairs.is_empty() {
            return Ok(unfinished(pairs));
        }
        // A slice would keep all answers of its batch.
        let value = Bytes::copy_from_slice(&answer[found.value]);
        let expires_at_ms = deadlines.map_or(0, |deadlines| deadlines.of(*shard, found.ttl_ms));
        pairs.push(Pair { key: key.clone(), value, version: found.version, expires_at_ms });
    }
    Ok(if are_all { (pairs, Rest::Nothing) } else { unfinished(pairs) })
}

/// Ends the pairs at a key after which a scan can go on. Raw commands may have put the last key into further slots,
/// or written the empty key.
fn unfinished(mut pairs: Vec<Pair>) -> (Vec<Pair>, Rest) {
    let last = pairs.pop().map(|pair| pair.key).unwrap_or_default();
    while pairs.pop_if(|pair| pair.key == last || pair.key.is_empty()).is_some() {}
    (pairs, Rest::Unknown)
}

/// Up to `most` of the scan's first keys, and whether those are all.
fn list(
    shards: &[ShardReader],
    request: &ScanRequest,
    most: usize,
) -> Result<(Vec<Listed>, bool), ServiceError> {
    let (from, mut keys, mut heads) = (request.start(), Vec::new(), BinaryHeap::new());
    let walks = shards.iter().map(|shard| shard.walk_keys(&request.prefix, &from));
    let Some(mut walks) = walks.collect::<Option<Vec<_>>>() else { return Ok((keys, false)) };
    let mut without_head = 0..walks.len();
    while keys.len() < most {
        for shard in without_head {
            match walks[shard].step().map_err(|error| of_query(error.into()))? {
                IndexedKey::At(key, slot) => {
                    heads.push(Reverse(Listed { key: key.into(), shard, slot }));
                }
                IndexedKey::End => {}
                _ => return Ok((keys, false)),
            }
        }
        let Some(Reverse(next)) = heads.pop() else { return Ok((keys, true)) };
        without_head = next.shard..next.shard + 1;
        keys.push(next);
    }
    Ok((keys, false))
}
