//! Keyspaces that are created and deleted in each other's slots.

use super::*;

/// A storm in which keyspaces come and go all the time, nodes miss that, and clients retry.
pub(super) fn churn_keyspaces(seed: u64) -> Summary {
    let climate = Climate {
        keyspaces: 0.15,
        propose: 0.3,
        read: 0.2,
        send_again: 0.5,
        split: 0.02,
        merge: 0.05,
        delete: 0.002,
        create: 0.05,
        control: 0.8,
        control_deposed: 0.005,
        control_cancels: 0.003,
        control_late: 0.02,
        order_late: 0.02,
        orders_again: 0.1,
        crash: 0.002,
        cut: 0.002,
        mend: 0.02,
        pause: 0.002,
        disturb: 0.01,
        loss: 0.05,
        ..CALM
    };
    run_in(climate, seed, Options { nodes: 3, groups: 1, steps: 2500 })
}

#[test]
fn keyspaces_that_reuse_slots_break_nothing() {
    let mut sum = Summary::default();
    for seed in 0..share(100) {
        println!("seed {seed}");
        sum += churn_keyspaces(seed);
    }
    println!("{sum:?}");
    assert!(
        sum.reused_ranges > share(50) && sum.closings > share(100) && sum.merges > share(50),
        "{sum:?}"
    );
}
