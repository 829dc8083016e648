//! The calls that a caller sends. The same seed gives the same kinds of operation, keys and
//! values, except where inserts of other callers bear on them.

use std::sync::Arc;

use bytes::Bytes;
use rand::{Rng, RngExt, SeedableRng, rngs::SmallRng};

use crate::{
    accounts::{self, Payment},
    args::Args,
    keys::{self, Chooser, Population},
    ledger::{self, Transfer},
    phase::{DataSet, Kind, Mix, Phase},
    script::Step,
};

/// Values are slices of a pool of random bytes, which is this long plus one value. They cost
/// nothing to make, and do not compress.
const POOL_BYTES: usize = 1 << 20;
/// The longest scan of YCSB's workload E.
const MAX_SCAN_RECORDS: u64 = 100;
/// The largest amount of a transfer.
const MAX_AMOUNT: u64 = 100;

/// One operation on a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    Put { key: Bytes, value: Bytes },
    Get { key: Bytes },
}

/// The unit whose latency is measured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    Single(Operation),
    Batch(Vec<Operation>),
    /// The put of a new key, to be followed by [`Population::end_insert`].
    Insert {
        number: u64,
        put: Operation,
    },
    /// Reads up to `records` records whose keys follow `after`.
    Scan {
        after: Bytes,
        records: u64,
    },
    /// A get and then a put. As in YCSB, the pair is not atomic.
    ReadModifyWrite {
        key: Bytes,
        value: Bytes,
    },
    /// A command for the ledger with this routing key.
    Transfer {
        ledger: Bytes,
        command: Bytes,
    },
    Txn(Box<Payment>),
    TxnCas(Box<Payment>),
    Step(Step),
}

impl Call {
    /// Its kind; a batch has none.
    pub fn kind(&self) -> Option<Kind> {
        match self {
            Self::Single(Operation::Get { .. }) => Some(Kind::Read),
            Self::Single(Operation::Put { .. }) => Some(Kind::Update),
            Self::Batch(_) => None,
            Self::Step(step) => Some(if step.is_query { Kind::Query } else { Kind::Command }),
            Self::Insert { .. } => Some(Kind::Insert),
            Self::Scan { .. } => Some(Kind::Scan),
            Self::ReadModifyWrite { .. } => Some(Kind::ReadModifyWrite),
            Self::Transfer { .. } | Self::Txn(_) | Self::TxnCas(_) => Some(Kind::Transfer),
        }
    }
}

/// The settings and data that all callers of a phase share.
#[derive(Clone, Debug)]
pub struct Workload {
    seed: u64,
    keys: u64,
    phase: Phase,
    mix: Mix,
    chooser: Chooser,
    population: Arc<Population>,
    batch: Option<usize>,
    value_size: usize,
    pool: Bytes,
    ledger: String,
    steps: Arc<[Step]>,
}

impl Workload {
    /// The calls of a phase.
    pub fn new(args: &Args, phase: Phase, population: &Arc<Population>) -> Self {
        let mut pool = vec![0; POOL_BYTES + args.value_size()];
        SmallRng::seed_from_u64(args.seed).fill_bytes(&mut pool);
        Self {
            seed: args.seed,
            keys: args.keys as u64,
            phase,
            mix: phase.mix(args.read_ratio),
            chooser: Chooser::new(args, phase, population),
            population: Arc::clone(population),
            batch: args.batch,
            value_size: args.value_size(),
            pool: pool.into(),
            ledger: ledger::name(args),
            steps: args.steps[..].into(),
        }
    }

    /// Whether it has two kinds of operation.
    pub fn is_mixed(&self) -> bool {
        self.mix.has_both()
            || self.steps.windows(2).any(|pair| pair[0].is_query != pair[1].is_query)
    }

    /// The calls of one caller.
    pub fn of_caller(&self, caller: usize) -> Calls {
        let seed = self.seed.wrapping_add(1).wrapping_add(caller as u64);
        let rng = SmallRng::seed_from_u64(seed);
        Calls {
            workload: self.clone(),
            rng,
            transfer_id: rand::random(),
            next_step: 0,
            pass_number: 0,
        }
    }

    fn key(&self, number: u64) -> Bytes {
        match self.phase.data_set() {
            DataSet::Balances => ledger::account_name(&self.ledger, number).into(),
            DataSet::Records => keys::record(number),
            DataSet::Keys | DataSet::Accounts | DataSet::Plugin => keys::key(number),
        }
    }
}

/// One caller's endless sequence of calls.
#[derive(Debug)]
pub struct Calls {
    workload: Workload,
    rng: SmallRng,
    /// The id of the last transfer. It does not come from the seed: the ledger would take the
    /// transfers of a second run for retries.
    transfer_id: u64,
    /// The place in the file of commands, and the number in the keys of this pass through it.
    next_step: usize,
    pass_number: u64,
}

impl Calls {
    /// The next call.
    pub fn next(&mut self) -> Call {
        if let Some(size) = self.workload.batch {
            return Call::Batch((0..size).map(|_| self.get_or_put()).collect());
        }
        let (number, kind) = self.choose();
        match kind {
            Kind::Command | Kind::Query => Call::Step(self.step(number)),
            Kind::Read => Call::Single(Operation::Get { key: self.workload.key(number) }),
            Kind::Update => Call::Single(self.put(number)),
            Kind::Insert => {
                let number = self.workload.population.begin_insert();
                Call::Insert { number, put: self.put(number) }
            }
            Kind::Scan => Call::Scan {
                after: keys::before_record(number),
                records: self.rng.random_range(1..=MAX_SCAN_RECORDS),
            },
            Kind::ReadModifyWrite => {
                Call::ReadModifyWrite { key: self.workload.key(number), value: self.value() }
            }
            Kind::Transfer if self.workload.phase == Phase::Txn => {
                Call::Txn(self.payment(number).into())
            }
            Kind::Transfer if self.workload.phase == Phase::TxnCas => {
                Call::TxnCas(self.payment(number).into())
            }
            Kind::Transfer => Call::Transfer {
                ledger: Bytes::from(self.workload.ledger.clone()),
                command: self.transfer(number).command(&self.workload.ledger),
            },
        }
    }

    /// Sets the key of this number.
    pub fn put(&mut self, number: u64) -> Operation {
        Operation::Put { key: self.workload.key(number), value: self.value() }
    }

    /// The file's next line. A pass keeps the number of its first, so that later lines find what earlier ones wrote.
    fn step(&mut self, number: u64) -> Step {
        let (place, steps) = (self.next_step, &self.workload.steps);
        if place == 0 {
            self.pass_number = number;
        }
        self.next_step = (place + 1) % steps.len();
        steps[place].numbered(self.pass_number, self.workload.keys)
    }

    /// The number of a key, and what to do with it.
    fn choose(&mut self) -> (u64, Kind) {
        let number = self.workload.chooser.choose(&mut self.rng);
        let Mix { first, share, second } = self.workload.mix;
        (number, if self.rng.random_bool(share) { first } else { second })
    }

    /// An operation of a batch; [`Args::check`] allows batches of reads and updates only.
    fn get_or_put(&mut self) -> Operation {
        match self.choose() {
            (number, Kind::Read) => Operation::Get { key: self.workload.key(number) },
            (number, _) => self.put(number),
        }
    }

    fn transfer(&mut self, one: u64) -> Transfer {
        let mut other = self.workload.chooser.choose(&mut self.rng);
        if other == one {
            other = (one + 1) % self.workload.keys;
        }
        // A random direction keeps the hottest account from draining into its neighbour.
        let (from, to) = if self.rng.random_bool(0.5) { (one, other) } else { (other, one) };
        self.transfer_id = self.transfer_id.wrapping_add(1);
        Transfer { id: self.transfer_id, from, to, amount: self.rng.random_range(1..=MAX_AMOUNT) }
    }

    fn payment(&mut self, one: u64) -> Payment {
        let Transfer { from, to, amount, .. } = self.transfer(one);
        Payment { from: self.workload.key(from), to: self.workload.key(to), amount }
    }

    fn value(&mut self) -> Bytes {
        if self.workload.phase.data_set() == DataSet::Balances {
            return accounts::opening_value();
        }
        let start = self.rng.random_range(0..=POOL_BYTES);
        self.workload.pool.slice(start..start + self.workload.value_size)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::Parser;

    use super::*;

    fn calls(phase: Phase, caller: usize) -> Calls {
        let args = ["", "--keys=5", "--value-size=9", "--read-ratio=0.25", "--seed=3"];
        Workload::new(&Args::parse_from(args), phase, &Population::new(5)).of_caller(caller)
    }

    #[test]
    fn every_key_is_chosen_and_every_value_has_the_size() {
        let mut puts = calls(Phase::Put, 0);
        let mut seen = BTreeSet::new();
        for _ in 0..100 {
            let Call::Single(Operation::Put { key, value }) = puts.next() else { panic!("no put") };
            assert_eq!(value.len(), 9);
            seen.insert(key);
        }
        assert!(seen.into_iter().eq((0..5).map(keys::key)));
    }

    #[test]
    fn each_workload_has_the_shares_of_its_definition() {
        for (phase, first, percent, second) in [
            (Phase::Get, Kind::Read, 100, Kind::Update),
            (Phase::Mixed, Kind::Read, 25, Kind::Update),
            (Phase::YcsbA, Kind::Read, 50, Kind::Update),
            (Phase::YcsbB, Kind::Read, 95, Kind::Update),
            (Phase::YcsbC, Kind::Read, 100, Kind::Update),
            (Phase::YcsbD, Kind::Read, 95, Kind::Insert),
            (Phase::YcsbE, Kind::Scan, 95, Kind::Insert),
            (Phase::YcsbF, Kind::Read, 50, Kind::ReadModifyWrite),
        ] {
            let mut calls = calls(phase, 0);
            let kinds: Vec<Kind> = (0..10_000).map(|_| calls.next().kind().unwrap()).collect();
            let count = |wanted: Kind| kinds.iter().filter(|kind| **kind == wanted).count();
            assert!(count(first).abs_diff(percent * 100) < 200, "{phase:?}: {}", count(first));
            assert_eq!(count(first) + count(second), 10_000, "{phase:?}");
        }
    }

    #[test]
    fn scans_have_1_to_100_records_and_inserts_have_new_keys() {
        let mut calls = calls(Phase::YcsbE, 0);
        let (mut lengths, mut next) = (BTreeSet::new(), 5);
        for _ in 0..5000 {
            match calls.next() {
                Call::Scan { records, .. } => {
                    lengths.insert(records);
                }
                Call::Insert { number, put: Operation::Put { key, .. } } => {
                    assert_eq!((number, key), (next, keys::record(next)));
                    next += 1;
                }
                other => panic!("{other:?}"),
            }
        }
        assert!(lengths.into_iter().eq(1..=100));
    }

    #[test]
    fn a_transfer_has_two_accounts_and_an_id_that_no_other_run_uses() {
        let mut ids = BTreeSet::new();
        for _run in 0..2 {
            let mut calls = calls(Phase::Transfer, 0);
            for _ in 0..100 {
                let Transfer { id, from, to, .. } = calls.transfer(4);
                assert!(from != to && from < 5 && to < 5, "{from} to {to}");
                assert!(ids.insert(id));
            }
        }
    }

    #[test]
    fn a_pass_through_a_file_keeps_its_number_and_callers_choose_their_own() {
        let mut args = Args::parse_from(["", "--keys=5"]);
        let step =
            |key: &'static str| Step { key: key.into(), payload: "x".into(), is_query: false };
        args.steps = vec![step("a"), step("b")];
        let workload = Workload::new(&args, Phase::Commands, &Population::new(5));
        let pass = |calls: &mut Calls| {
            [calls.next(), calls.next()].map(|call| match call {
                Call::Step(step) => step.key,
                other => panic!("{other:?}"),
            })
        };
        let all = BTreeSet::from_iter(
            (0..5).map(|n| [format!("a-{n}"), format!("b-{n}")].map(Bytes::from)),
        );
        let mut one = workload.of_caller(0);
        assert_eq!(BTreeSet::from_iter((0..50).map(|_| pass(&mut one))), all);
        assert_eq!(
            BTreeSet::from_iter((0..50).map(|caller| pass(&mut workload.of_caller(caller)))),
            all
        );
    }

    #[test]
    fn a_caller_repeats_itself_and_not_another() {
        let first = |caller| {
            let mut puts = calls(Phase::Put, caller);
            (0..20).map(|_| puts.next()).collect::<Vec<_>>()
        };
        assert_eq!(first(0), first(0));
        assert_ne!(first(0), first(1));
    }
}
