//! Reads keys of the key-value store in several shards at one moment, without locks or log entries.
//!
//! Each round gets all keys, linearizably but at different moments. A key that has the same version in two
//! rounds had it all the time between them. An absent key has no version, and may have come and gone.

use std::{collections::BTreeMap, iter::zip};

use bytes::Bytes;
use futures::future::join_all;
use raft_kv_plugin_kv::protocol::decode_get;
use raft_kv_topology::transaction::Call;
use raft_lite::Command;

use super::{Admitted, Transactions};
use crate::Consistency;

/// Longer answers are not read again.
const MAX_ROUND_BYTES: usize = 1 << 20;

impl Transactions {
    /// None if the gets need the log, which also reports any error.
    pub(super) async fn get_without_locks(&self, admitted: &Admitted) -> Option<Vec<Bytes>> {
        at_one_moment(|| self.get_each(admitted.coordinator.calls(), admitted)).await
    }

    /// One round. The answers are in the order of the calls' places.
    pub(super) async fn get_each(&self, calls: &[Call], admitted: &Admitted) -> Option<Vec<Bytes>> {
        let mut shards = BTreeMap::new();
        for call in calls {
            let route = self.owner_of(call.slot(), admitted).ok()?;
            let (_, places, gets) = shards.entry(route.group).or_insert((route, vec![], vec![]));
            places.push(call.place as usize);
            gets.push(Command { protocol: 0, ..call.command.clone() });
        }
        let mut reads = Vec::new();
        for (route, _, gets) in shards.values() {
            reads.push(self.reads.read(route, gets, Consistency::Linearizable, admitted.options));
        }
        let read = join_all(reads).await;
        let mut answers = vec![Bytes::new(); calls.len()];
        for ((_, places, _), replies) in zip(shards.values(), read) {
            for (place, reply) in zip(places, replies.ok()?) {
                answers[*place] = reply.ok()?;
            }
        }
        (answers.iter().map(Bytes::len).sum::<usize>() <= MAX_ROUND_BYTES).then_some(answers)
    }
}

/// One key may be absent or change: its second get is then the moment, if the others hold still around it.
async fn at_one_moment<F>(mut round: impl FnMut() -> F) -> Option<Vec<Bytes>>
where
    F: Future<Output = Option<Vec<Bytes>>>,
{
    let first = Vec::from_iter(round().await?.iter().map(version_of));
    if first.iter().filter(|version| version.is_none()).count() > 1 {
        return None;
    }
    let unsteady = |later: &[Bytes]| {
        zip(&first, later).filter(|(old, new)| old.is_none() || **old != version_of(new)).count()
    };
    let second = round().await?;
    match unsteady(&second) {
        0 => Some(second),
        1 => (unsteady(&round().await?) == 1).then_some(second),
        _ => None,
    }
}

fn version_of(answer: &Bytes) -> Option<u64> {
    Some(decode_get(answer).ok()??.version).filter(|version| *version > 0)
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use futures::FutureExt;

    use super::*;

    /// Between any two gets, a transaction may leave, write or delete each of two keys.
    #[test]
    fn an_answer_is_a_state_that_the_keys_had() {
        let answer = |version: u64| match version {
            0 => Bytes::new(),
            _ => Bytes::from(vec![version as u8; 8]),
        };
        let mut answered = 0;
        for mut history in 0..9_u32.pow(5) {
            let mut states = vec![[1, 1]];
            for version in 2..7 {
                states.push(states[states.len() - 1].map(|old| {
                    let choice = history % 3;
                    history /= 3;
                    [old, version, 0][choice as usize]
                }));
            }
            let mut rounds = states.chunks(2).map(|at| vec![answer(at[0][0]), answer(at[1][1])]);
            if let Some(found) = at_one_moment(|| ready(rounds.next())).now_or_never().unwrap() {
                assert!(states.iter().any(|state| found == state.map(answer)), "{states:?}");
                answered += 1;
            }
        }
        assert!(answered > 1000, "{answered}");
    }
}
