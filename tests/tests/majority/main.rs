//! Any majority serves: a table of lasting faults and features, checked while the fault lasts.
//!
//! Each test is a row, with three nodes of its own. The fault strikes node1, or its link to node2. Node1 then
//! leads meta and a third of the shards, and follows in the others. A cell is one feature, used through one
//! node on the shard that one node led. A row that fails lists all its failing cells.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod drawn;
mod features;
mod operations;
mod report;
mod row;
mod site;

use raft_kv_tests::{chaos::FaultKind, generator};
use rand::seq::IndexedRandom;

#[test]
fn cut_link() {
    row::check(FaultKind::CutLink);
}

#[test]
fn hung_disk() {
    row::check(FaultKind::HungDisk);
}

#[test]
fn a_drawn_fault() {
    drawn::check(drawn::Fault::draw(&mut generator()));
}

#[test]
#[ignore = "the whole table is slow: make test-long TESTS=majority"]
fn more_drawn_faults() {
    let mut random = generator();
    let faults = [(); 6].map(|()| drawn::Fault::draw(&mut random));
    std::thread::scope(|scope| _ = faults.map(|fault| scope.spawn(move || drawn::check(fault))));
}

macro_rules! other_rows {
    ($($name:ident: $kind:ident,)*) => {
        #[test]
        fn a_row_chosen_by_the_seed() {
            row::check(*[$(FaultKind::$kind),*].choose(&mut generator()).unwrap());
        }

        $(
            #[test]
            #[ignore = "the whole table is slow: make test-long TESTS=majority"]
            fn $name() {
                row::check(FaultKind::$kind);
            }
        )*
    };
}

other_rows! {
    dead: Kill,
    paused: Pause,
    cut_outward: CutOutward,
    cut_inward: CutInward,
    flapping_link: FlappingLink,
    lossy_link: LossyLink,
    slow_disk: SlowDisk,
    full_disk: FullDisk,
    wrong_clock: WrongClock,
}
