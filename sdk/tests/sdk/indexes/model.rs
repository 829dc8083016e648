//! Random writes, wakes and switches, after each of which an index must agree with its sorted table.

use raft_kv_sdk::object::{Methods, Object, Objects};
use raft_kv_sdk::prelude::*;
use raft_kv_sdk::testing::TestHost;
use raft_kv_sdk::{Layout, Random};

const KEYS: u64 = 700;
const SCORES: u64 = 90;

/// The rows within a range, all rows from the top, and a rank.
type Answers = (Vec<(u64, u64)>, Vec<(u64, u64)>, Option<usize>);

macro_rules! version {
    ($name:ident($($options:tt)*) ($($indexes:tt)*) $($reader:ident)?) => {
        #[object($($options)*)]
        pub struct $name {
            #[object($($indexes)*)]
            scores: Table<u64, u64>,
        }

        #[methods]
        impl $name {
            pub fn change(&mut self, cx: &Cx, seed: u64) {
                let mut random = Random::from_seed(std::array::from_fn(|at| seed.to_le_bytes()[at % 8]));
                let (kind, first, count) = (random.below(40), random.below(KEYS), random.below(KEYS));
                for key in (first..first + count / (1 + kind % 3 * 20)).map(|key| key % KEYS) {
                    match kind {
                        0 => return cx.delete(),
                        1 => return self.scores.clear(),
                        2..10 => _ = self.scores.remove(&key),
                        10..20 => _ = self.scores.edit(&key).map(|mut score| *score += 2),
                        _ => self.scores.insert(&key, 2 * random.below(SCORES / 2) + kind % 2),
                    }
                }
            }

            pub fn fill(&mut self, factor: u64) {
                (0..200).for_each(|key| self.scores.insert(&key, key * factor % SCORES));
            }

            pub fn all(&self) -> Vec<(u64, u64)> {
                self.scores.iter().collect()
            }

            $(pub fn ask(&self, from: u64, to: u64, key: u64) -> Answers {
                let index = self.$reader();
                (index.range(from..=to).collect(), index.top(usize::MAX), index.rank(&key))
            })?
        }
    };
}

fn double(row: &mut StoredRow) -> Result {
    row.table("scores", |score: u64| score * 2)
}

/// Loses the last bit, so a rollback changes the order.
fn halve(row: &mut StoredRow) -> Result {
    row.table("scores", |score: u64| score / 2)
}

version!(Plain()());
version!(Indexed()(index(self: u64)) scores_by_value);
version!(Renamed()(index(other = (self: u64))) scores_by_other);
version!(Gradual(layout = 2, step(2, up = double, down = halve, gradual))(index(self: u64)) scores_by_value);
version!(AtOnce(layout = 2, step(2, up = double, down = halve))(index(self: u64)) scores_by_value);
version!(PlainTwo(layout = 2, step(2, up = double, down = halve))());

struct World {
    seed: u8,
    random: Random,
    rows: std::collections::BTreeMap<Vec<u8>, Vec<u8>>,
    layout: u32,
    /// How often a large table's index has answered, and has been refused.
    counts: [u32; 2],
}

fn is_index_row(key: &[u8]) -> bool {
    key.ends_with(b"\xffraftkv:indexes") || key.starts_with(b"\x06a\0\x01\x01\xfe")
}

impl World {
    /// One with a full table and its index.
    fn new(seed: u8) -> Self {
        let random = Random::from_seed([seed; 32]);
        let mut world = Self { seed, random, rows: Default::default(), layout: 1, counts: [0; 2] };
        world.run_unaware::<Plain>(1, true);
        world.settle::<Indexed>(1);
        world
    }

    /// Switches, and expects the index to be built without a command.
    fn settle<O: Methods>(&mut self, layout: u32) {
        let mut host = self.switch::<O>(layout);
        host.wake().and_then(|()| host.run_for_ms(0)).unwrap();
        assert!((0..3).all(|_| self.check(&mut host)), "the index is not built");
        self.rows = std::mem::take(host.stored());
    }

    fn switch<O: Methods>(&mut self, to: u32) -> TestHost<Objects<O>> {
        let mut host = TestHost::new();
        host.set_log_index(self.random.below(1 << 40));
        // Small batches, so that writes meet an unfinished index.
        host.set_fuel_limit(20_000_000);
        *host.stored() = std::mem::take(&mut self.rows);
        let steps: Layout = if to < self.layout { Gradual::LAYOUT } else { O::LAYOUT };
        host.migrate_layout(&steps, self.layout, to).unwrap();
        host.migrate_layout(&O::LAYOUT, to, to).unwrap();
        self.layout = to;
        host.set_key("a");
        host
    }

    fn run<O: Methods>(&mut self, layout: u32) {
        let mut host = self.switch::<O>(layout);
        self.check(&mut host);
        host.wake().unwrap();
        for _ in 0..self.random.below(16) {
            match self.random.below(2) {
                0 => host.wake().unwrap(),
                _ => {
                    _ = host
                        .apply(
                            format!(r#"change {{"seed":{}}}"#, self.random.next_u64()).as_bytes(),
                        )
                        .unwrap()
                }
            }
            self.check(&mut host);
        }
        let is_retreating = layout == 2 && self.random.below(3) == 0;
        for _ in 0..if is_retreating { self.random.below(40) } else { 0 } {
            host.retreat(1).unwrap();
            self.check(&mut host);
        }
        if is_retreating || self.random.below(2) == 0 {
            host.run_for_ms(61_000).unwrap();
            assert!(self.check(&mut host), "seed {}: the index is not built", self.seed);
        }
        self.rows = std::mem::take(host.stored());
    }

    /// Runs a version as if its SDK knew no indexes, and so left their rows alone.
    fn run_unaware<O: Methods>(&mut self, layout: u32, writes: bool) {
        if layout < self.layout || self.rows.contains_key(&b""[..]) {
            return;
        }
        let hidden = Vec::from_iter(self.rows.extract_if(.., |key, _| is_index_row(key)));
        let mut host = self.switch::<O>(layout);
        host.wake().unwrap();
        if writes {
            let command = format!(r#"fill {{"factor":{}}}"#, self.random.below(SCORES));
            host.apply(command.as_bytes()).unwrap();
        }
        self.rows = std::mem::take(host.stored());
        self.rows.extend(hidden);
    }

    /// False if the index is being built.
    fn check<O: Methods>(&mut self, host: &mut TestHost<Objects<O>>) -> bool {
        let [from, to, key] = [SCORES, 2 * SCORES, KEYS].map(|bound| self.random.below(bound));
        let asked =
            host.query(format!(r#"ask {{"from":{from},"to":{to},"key":{key}}}"#).as_bytes());
        let answers: Answers = match asked.map_err(Error::from) {
            Err(error) if error.name() == "unknown_method" => return true,
            Err(error) if error.name() == "index_building" => {
                self.counts[1] += 1;
                return false;
            }
            answer => serde_json::from_slice(&answer.unwrap()).unwrap(),
        };
        let mut all: Vec<(u64, u64)> =
            serde_json::from_slice(&host.query(b"all").unwrap()).unwrap();
        all.sort_by_key(|(key, score)| (*score, *key));
        let within = all.iter().copied().filter(|(_, score)| (from..=to).contains(score)).collect();
        all.reverse();
        let rank = all.iter().position(|(found, _)| *found == key).map(|place| place + 1);
        self.counts[0] += u32::from(all.len() > 100);
        assert!(answers == (within, all, rank), "seed {}: a wrong answer", self.seed);
        true
    }
}

#[test]
fn an_index_agrees_with_its_table_through_writes_builds_steps_and_rollbacks() {
    for seed in 0..3 {
        let mut world = World::new(seed);
        for _ in 0..60 {
            match world.random.below(11) {
                0 => world.run::<Plain>(1),
                1 => world.run::<PlainTwo>(2),
                2 | 3 => world.run_unaware::<Plain>(1, true),
                4 => world.run_unaware::<PlainTwo>(2, false),
                5 => world.run::<Renamed>(1),
                6 => world.run::<Gradual>(2),
                7 => world.run::<AtOnce>(2),
                _ => world.run::<Indexed>(1),
            }
        }
        assert!(world.counts.iter().all(|count| *count > 20), "seed {seed}: {:?}", world.counts);
    }
}

#[test]
fn an_index_is_built_again_after_writes_or_a_step_of_an_sdk_without_indexes() {
    let mut world = World::new(1);
    world.run_unaware::<Plain>(1, true);
    world.settle::<Indexed>(1);
    world.run_unaware::<PlainTwo>(2, false);
    world.settle::<AtOnce>(2);
}

#[test]
fn a_build_stops_at_an_unreadable_row_until_that_is_overwritten() {
    let mut world = World::new(1);
    *world.rows.range_mut(vec![6]..).next().unwrap().1 = b"\"text\"".to_vec();
    let mut host = world.switch::<Renamed>(1);
    let failure = host.wake().and_then(|()| host.run_for_ms(0)).unwrap_err();
    assert!(failure.message.contains("the index other of the table scores cannot be read"));
    host.apply(br#"fill {"factor":7}"#).unwrap();
    host.run_for_ms(5000).unwrap();
    assert!(world.check(&mut host));
}

#[test]
fn an_index_is_built_again_after_an_unfinished_step_is_rolled_back() {
    let mut world = World::new(1);
    let mut host = world.switch::<Gradual>(2);
    host.apply(br#"fill {"factor":7}"#).unwrap();
    world.rows = std::mem::take(host.stored());
    world.settle::<Indexed>(1);
}
