//! The receipts of admin requests.

use bytes::Bytes;

use super::*;

const HALF_HOUR_MS: u64 = 1_800_000;

fn state() -> MetaState {
    MetaState { level: FeatureLevel::PLATFORM, balancer: true, ..super::state() }
}

fn attempt(id: u64, change: Change) -> Bytes {
    let receipt = Receipt { id, ..Receipt::default() };
    Change::Attempt(Attempt { receipt, command: Some(change.to_bytes()) }).to_bytes()
}

#[test]
fn a_receipt_lasts_for_half_an_hour_from_the_first_attempt() {
    let (mut state, off) = (state(), attempt(1, Change::Balancer(false)));
    let first = state.apply(&off, 10).receipt;
    state.apply(&Change::Balancer(true).to_bytes(), 20);
    assert_eq!(state.apply(&off, 10 + HALF_HOUR_MS).receipt, first);
    assert!(state.balancer);
    state.apply(&off, 11 + HALF_HOUR_MS);
    assert!(!state.balancer);
}

#[test]
fn a_full_table_refuses_new_requests_and_keeps_the_old_ones() {
    let mut state = state();
    let refused = |id| attempt(id, Change::Cancel(999));
    let first = state.apply(&refused(0), 0).receipt.unwrap();
    state.receipts.extend((1..16_383).map(|id| (id, Receipt { id, ..first.clone() })));
    assert!(state.apply(&refused(16_383), 0).receipt.is_some());
    let (full, off) = (state.clone(), attempt(20_000, Change::Balancer(false)));
    assert_eq!(state.apply(&off, 1).receipt, None);
    assert_eq!(state.apply(&refused(0), 1).receipt, Some(first));
    assert_eq!(state, full);
    state.apply(&off, HALF_HOUR_MS + 1);
    assert_eq!((state.receipts.len(), state.balancer), (1, false));
    assert_eq!(full.with_delta(&state.delta_since(&full)).as_ref(), Ok(&state));
    assert_eq!(MetaState::decode(&state.encode()), Ok(state));
}

#[test]
fn a_pending_receipt_keeps_its_first_plan_and_takes_the_first_outcome_of_its_own_request() {
    let mut state = state();
    let mut send = |fingerprint, is_pending, answer| {
        let receipt =
            Receipt { fingerprint, is_pending, answer: vec![answer], ..Receipt::default() };
        let change = Change::Attempt(Attempt { receipt, command: None });
        tell(&mut state, change).unwrap().receipt.unwrap().answer[0]
    };
    assert_eq!([send(7, true, 1), send(7, true, 2), send(8, false, 3)], [1, 1, 1]);
    assert_eq!([send(7, false, 4), send(7, false, 5), send(7, true, 6)], [4, 4, 4]);
}

#[test]
fn below_level_3_an_attempt_is_an_unknown_command() {
    let mut state = MetaState { level: FeatureLevel::TRUST, ..state() };
    // Field 1000, which no release has.
    let unknown = state.apply(&Bytes::from_static(&[0xc0, 0x3e, 1]), 7);
    assert_eq!(state.apply(&attempt(1, Change::Balancer(false)), 7), unknown);
    assert!(state.balancer && state.receipts.is_empty());
}
