//! Checks the compares of the key-value store's transactions by gets, so that stale ones fail without a lock.

use std::iter::zip;

use bytes::Bytes;
use raft_kv_engine::is_shipped_kv;
use raft_kv_plugin_kv::protocol::{self, Compare, Condition, Query, decode_get, version};
use raft_kv_topology::transaction::{Call, Checked, MAX_CALLS};
use raft_lite::Command;

use super::{Admitted, Transactions};

/// Whether a rival's write would fail these calls, and a few gets would show that.
pub(super) fn are_worth_a_check(calls: &[Call]) -> bool {
    let all = || calls.iter().flat_map(compares_of);
    all().any(|compare| matches!(compare.condition, Condition::Version(_)))
        && all().count() <= MAX_CALLS
}

pub(super) fn compares_of(call: &Call) -> impl Iterator<Item = Compare<'_>> {
    let compares = match protocol::Command::decode(&call.command.payload) {
        Ok(protocol::Command::Atomic(atomic)) if !call.is_query => Some(atomic.compares()),
        _ => None,
    };
    compares.into_iter().flatten()
}

impl Transactions {
    /// The gets need not share a moment: the transaction fails at that of the get which refutes it.
    pub(super) async fn check_compares(&self, admitted: &Admitted) -> Checked {
        let (mut gets, mut conditions) = (Vec::new(), Vec::new());
        for (index, call) in admitted.coordinator.calls().iter().enumerate() {
            // Another plugin's gets need not show what its compares see.
            if !self.owner_of(call.slot(), admitted).is_ok_and(|it| is_shipped_kv(&it.module)) {
                return Checked::Unknown;
            }
            for (number, Compare { key, condition }) in (0..).zip(compares_of(call)) {
                let payload = Query::Get { key }.encode().into();
                let query = Command { payload, ..call.command.clone() };
                let mut get = Call::new(query, true, Bytes::new());
                get.place = gets.len() as u32;
                gets.push(get);
                conditions.push((index, number, condition));
            }
        }
        let Some(answers) = self.get_each(&gets, admitted).await else { return Checked::Unknown };
        for ((index, number, condition), answer) in zip(conditions, answers) {
            let Ok(value) = decode_get(&answer) else { return Checked::Unknown };
            let found = value.map_or(version::NONE, |value| value.version);
            let holds = match condition {
                Condition::Exists => found != version::NONE,
                Condition::Version(expected) => found == expected,
            };
            if !holds {
                return Checked::Fails(index, failed(number, found));
            }
        }
        Checked::Hold
    }
}

/// The plugin's answer to an atomic command whose compare does not hold.
fn failed(compare: u32, version: u64) -> Bytes {
    [&[0][..], &compare.to_le_bytes(), &version.to_le_bytes()].concat().into()
}
