//! Sorts the pairs of a long range without holding their keys or values. Equal pairs keep the order of their keys.

use std::{cmp::Ordering, ops::Range};

use bytes::Bytes;
use prost::Message;
use raft_kv_plugin_etcd::protocol::{KeyValue, Position, RangeRequest, SortOrder, SortTarget};
use tonic::Status;

use super::{
    limit_of,
    pages::{Pages, Place},
};
use crate::error;

pub(super) fn is_by_key(range: &RangeRequest) -> bool {
    range.sort_target() == SortTarget::Key && range.sort_order() != SortOrder::Descend
}

/// The rank of the pair with this `number` in the order of keys. Values are ranked while they are sorted.
pub(super) fn rank(range: &RangeRequest, kv: &KeyValue, number: usize) -> i64 {
    let ascending = match range.sort_target() {
        SortTarget::Key | SortTarget::Value => number as i64,
        SortTarget::Version => kv.version,
        SortTarget::Create => kv.create_revision,
        SortTarget::Mod => kv.mod_revision,
    };
    directed(range, ascending)
}

fn directed(range: &RangeRequest, rank: i64) -> i64 {
    if range.sort_order() == SortOrder::Descend { rank.saturating_neg() } else { rank }
}

/// Sorts the places, and cuts them to the range's limit.
///
/// Values are ranked against a random one of them, and each group that ties is then ranked by itself.
pub(super) async fn first(
    pages: &Pages,
    range: &RangeRequest,
    at: Position,
    mut places: Vec<Place>,
) -> Result<Vec<Place>, Status> {
    let (limit, is_by_value) = (limit_of(range), range.sort_target() == SortTarget::Value);
    let mut groups = Vec::from_iter((places.len() > 1).then_some(0..places.len()));
    while let Some(Range { mut start, end }) = groups.pop() {
        if is_by_value {
            rank_values(pages, range, at, &mut places[start..end]).await?;
        }
        let sort = move || {
            places[start..end].sort_by_key(|place| place.rank);
            places
        };
        places = pages.compute(sort).await?;
        for tied in places[start..end].chunk_by(|one, other| one.rank == other.rank) {
            if is_by_value && tied.len() > 1 && tied[0].rank != 0 && start < limit {
                groups.push(start..start + tied.len());
            }
            start += tied.len();
        }
    }
    places.truncate(limit);
    Ok(places)
}

async fn rank_values(
    pages: &Pages,
    range: &RangeRequest,
    at: Position,
    places: &mut [Place],
) -> Result<(), Status> {
    let chosen = [places[rand::random_range(0..places.len())]];
    let pivot = value_of(pages.fetch(at, &chosen).await?.swap_remove(0))?.to_vec();
    let mut done = 0;
    while done < places.len() {
        let pairs = pages.fetch(at, &places[done..]).await?;
        for pair in pairs {
            places[done].rank = directed(range, rank_against(&pivot, &value_of(pair)?));
            done += 1;
        }
    }
    Ok(())
}

fn value_of(pair: Bytes) -> Result<Bytes, Status> {
    Ok(KeyValue::decode(pair).map_err(|_| error::foreign_reply())?.value)
}

/// A greater value never has a lower rank, and only the pivot's is 0. The rank says how early the
/// value departs from the pivot, and has its next four bytes.
fn rank_against(pivot: &[u8], value: &[u8]) -> i64 {
    let side = value.cmp(pivot);
    if side == Ordering::Equal {
        return 0;
    }
    let common = pivot.iter().zip(value).take_while(|(one, other)| one == other).count();
    let next = std::array::from_fn(|offset| value.get(common + offset).copied().unwrap_or(0));
    let distance = (pivot.len() - common + 1) as i64;
    ((side as i64 * distance) << 32) + i64::from(u32::from_be_bytes(next))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranks_follow_the_order_of_values_for_every_pivot() {
        let mut values: Vec<Vec<u8>> = vec![Vec::new()];
        for _ in 0..5 {
            let longer = |value: &Vec<u8>| [0, 1, 255].map(|byte| [&value[..], &[byte]].concat());
            values = values.iter().flat_map(longer).chain([Vec::new()]).collect();
        }
        values.sort();
        for pivot in &values {
            assert!(values.iter().map(|value| rank_against(pivot, value)).is_sorted(), "{pivot:?}");
            assert!(values.iter().filter(|value| rank_against(pivot, value) == 0).eq([pivot]));
        }
    }
}
