//! Cluster time with clocks that are ahead, behind or paused.

use std::sync::atomic::AtomicU64;

use super::*;

const TODAY_MS: i64 = 1_700_000_000_000;
const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
const YEAR_MS: i64 = 365 * 24 * HOUR_MS;

/// A clock that a test sets.
#[derive(Default)]
struct TestClock {
    boot_ms: AtomicU64,
    unix_ms: AtomicU64,
}

impl TestClock {
    /// Boots at some time, with a wall clock that is off.
    fn new(boot_ms: u64, off_ms: i64) -> Arc<Self> {
        let unix_ms = AtomicU64::new((TODAY_MS + off_ms).unsigned_abs());
        Arc::new(TestClock { boot_ms: AtomicU64::new(boot_ms), unix_ms })
    }

    fn pass(&self, ms: u64) {
        self.boot_ms.fetch_add(ms, Ordering::Relaxed);
        self.unix_ms.fetch_add(ms, Ordering::Relaxed);
    }
}

impl Clock for TestClock {
    fn now(&self) -> BootTime {
        Duration::from_millis(self.boot_ms.load(Ordering::Relaxed))
    }

    fn unix_millis(&self) -> u64 {
        self.unix_ms.load(Ordering::Relaxed)
    }
}

/// Nodes that tell each other of their clocks.
struct Cluster {
    clocks: Vec<Arc<TestClock>>,
    times: Vec<ClusterTime>,
}

impl Cluster {
    /// One node for each clock offset, in milliseconds.
    fn new(off_ms: &[i64]) -> Self {
        let clocks: Vec<_> =
            (1..).zip(off_ms).map(|(i, off_ms)| TestClock::new(i * 100_000, *off_ms)).collect();
        let config = Config { lease_reads: true, ..Config::default() };
        let time = |clock: &Arc<TestClock>| ClusterTime::new(Arc::clone(clock) as _, &config);
        let times = clocks.iter().map(time).collect();
        Cluster { clocks, times }
    }

    fn pass(&self, ms: u64) {
        self.clocks.iter().for_each(|clock| clock.pass(ms));
    }

    /// The first `heard` nodes exchange a few heartbeats; then all recompute the cluster's time.
    fn talk(&self, heard: usize, trip_ms: u64) {
        let node = |i: usize| NodeId(i as u64 + 1);
        for _ in 0..3 {
            for from in 0..heard {
                for to in (0..heard).filter(|to| *to != from) {
                    let sign = self.times[from].sign(node(to));
                    self.pass(trip_ms / 2);
                    self.times[to].heard(node(from), &sign);
                }
            }
        }
        for (i, time) in self.times.iter().enumerate() {
            let others: Vec<NodeId> = (0..self.times.len()).filter(|j| *j != i).map(node).collect();
            time.look(&others);
        }
    }

    /// The nodes whose boot time is found to be slow.
    fn slow(&self) -> Vec<usize> {
        (0..self.times.len()).filter(|i| self.times[*i].status().is_slow).collect()
    }

    /// How far the agreed time of a node is from the true one.
    fn agreed_off_ms(&self, i: usize, true_ms: u64) -> Option<i64> {
        let agreed = self.times[i].agreed(self.clocks[i].now())?;
        Some(agreed.as_millis() as i64 - true_ms as i64)
    }
}

#[test]
fn one_clock_that_is_wrong_by_anything_changes_nothing() {
    for off in [1000, 2 * MINUTE_MS, 2 * HOUR_MS, YEAR_MS] {
        for off in [off, -off] {
            let cluster = Cluster::new(&[0, 0, off]);
            cluster.talk(3, 20);
            let true_ms = cluster.clocks[0].unix_millis();
            for i in 0..3 {
                let agreed = cluster.agreed_off_ms(i, true_ms).expect("two of three agree");
                assert!(agreed.abs() <= 11, "node {i}, {off} ms: {agreed} ms");
                let status = cluster.times[i].status();
                assert_eq!(status.is_off, i == 2, "node {i}, {off} ms: {status:?}");
            }
            let status = cluster.times[2].status();
            assert!((status.ahead_ms - off).abs() <= 11, "{off} ms: {status:?}");
        }
    }
}

#[test]
fn a_clock_that_jumps_is_not_followed_and_counts_again_once_it_is_right() {
    let cluster = Cluster::new(&[0, 0, 0]);
    cluster.talk(3, 2);
    cluster.clocks[0].unix_ms.fetch_add(2 * HOUR_MS.unsigned_abs(), Ordering::Relaxed);
    // The clocks have not been compared since the jump.
    let true_ms = cluster.clocks[1].unix_millis();
    assert!(cluster.agreed_off_ms(0, true_ms).unwrap().abs() <= 2);
    cluster.talk(3, 2);
    let true_ms = cluster.clocks[1].unix_millis();
    assert!(cluster.agreed_off_ms(0, true_ms).unwrap().abs() <= 2);
    assert!(cluster.times[0].status().is_off);
    cluster.clocks[0].unix_ms.fetch_sub(2 * HOUR_MS.unsigned_abs(), Ordering::Relaxed);
    cluster.talk(3, 2);
    assert!(!cluster.times[0].status().is_off);
}

#[test]
fn a_clock_that_stands_still_is_off_after_a_while() {
    let cluster = Cluster::new(&[0, 0, 0]);
    cluster.talk(3, 2);
    let stopped = cluster.clocks[2].unix_millis();
    cluster.pass(5000);
    cluster.clocks[2].unix_ms.store(stopped, Ordering::Relaxed);
    cluster.talk(3, 2);
    let true_ms = cluster.clocks[0].unix_millis();
    assert!(cluster.agreed_off_ms(2, true_ms).unwrap().abs() <= 2);
    assert!(cluster.times[2].status().is_off);
}

#[test]
fn who_has_no_majority_agrees_on_nothing() {
    let too_few_heard = Cluster::new(&[0, 0, 0, 0, 0]);
    too_few_heard.talk(2, 2);
    assert_eq!(too_few_heard.agreed_off_ms(0, 0), None);
    assert!(!too_few_heard.times[0].status().has_majority);
    let two_that_differ = Cluster::new(&[0, HOUR_MS]);
    two_that_differ.talk(2, 2);
    for i in 0..2 {
        assert_eq!(two_that_differ.agreed_off_ms(i, 0), None);
        // The earlier one is the better guess: late is safe.
        let guess = two_that_differ.times[i].estimate(two_that_differ.clocks[i].now());
        assert!(guess.as_millis() as i64 - TODAY_MS < MINUTE_MS);
        assert!(!two_that_differ.times[i].status().is_off, "nobody knows which");
    }
    let silent = Cluster::new(&[0, 0, 0]);
    silent.talk(3, 2);
    silent.pass(10_000);
    silent.times[0].look(&[NodeId(2), NodeId(3)]);
    assert_eq!(silent.agreed_off_ms(0, 0), None, "what was heard long ago does not count");
}

#[test]
fn a_cluster_of_one_node_trusts_its_clock() {
    let alone = Cluster::new(&[YEAR_MS]);
    assert_eq!(alone.agreed_off_ms(0, 0), None, "before it knows that it is alone");
    alone.times[0].look(&[]);
    assert_eq!(alone.agreed_off_ms(0, (TODAY_MS + YEAR_MS).unsigned_abs()), Some(0));
}

#[test]
fn slow_answers_do_not_make_a_clock_look_wrong_and_do_not_hide_that_it_is() {
    let cluster = Cluster::new(&[0, 0, 5000]);
    cluster.talk(3, 900);
    let status = |i: usize| cluster.times[i].status();
    assert!(!status(0).is_off && !status(1).is_off && status(2).is_off, "{:?}", status(2));
    let slower = Cluster::new(&[0, 0, 0]);
    slower.talk(3, 4000);
    assert!(!slower.times[0].status().has_majority, "such readings say nothing");
}

#[test]
fn a_sign_that_makes_no_sense_is_no_reading() {
    let time = ClusterTime::new(TestClock::new(1000, 0) as _, &Config::default());
    for (echoed_us, held_us) in [(0, 0), (u64::MAX, 1), (1, u64::MAX), (2_000_000, 0)] {
        let unix_ms = TODAY_MS.unsigned_abs();
        time.heard(NodeId(2), &ClockSign { boot_us: 1, unix_ms, echoed_us, held_us });
    }
    time.heard(NodeId(2), &ClockSign { boot_us: 1, unix_ms: u64::MAX, echoed_us: 1, held_us: 1 });
    time.look(&[NodeId(2)]);
    assert!(!time.status().has_majority);
}

/// An election timeout is 500 ms, of which a lease keeps back 50 ms for clocks.
#[test]
fn a_node_that_stood_still_is_slow_until_it_has_kept_up_for_a_while() {
    let cluster = Cluster::new(&[0, 0, 0]);
    cluster.talk(3, 2);
    cluster.clocks[..2].iter().for_each(|clock| clock.pass(20));
    cluster.talk(3, 2);
    assert_eq!(cluster.slow(), [], "a lease bears that");
    cluster.pass(1000);
    cluster.talk(3, 2);
    cluster.clocks[..2].iter().for_each(|clock| clock.pass(40));
    cluster.talk(3, 2);
    assert_eq!(cluster.slow(), [2]);
    cluster.pass(5000);
    cluster.talk(3, 2);
    assert_eq!(cluster.slow(), [2], "it may stand still again");
    cluster.pass(10_000);
    cluster.talk(3, 2);
    assert_eq!(cluster.slow(), []);
}

#[test]
fn a_clock_that_runs_a_tenth_slower_than_the_others_is_slow() {
    let cluster = Cluster::new(&[0, 0, 0]);
    for _ in 0..20 {
        cluster.talk(3, 2);
        cluster.pass(90);
        cluster.clocks[..2].iter().for_each(|clock| clock.pass(10));
    }
    assert_eq!(cluster.slow(), [2]);
}

#[test]
fn neither_slow_messages_nor_one_fast_clock_make_a_node_slow() {
    let cluster = Cluster::new(&[0, 0, 0]);
    for trip_ms in [2, 900, 2, 4000, 2] {
        cluster.talk(3, trip_ms);
        assert_eq!(cluster.slow(), [], "{trip_ms} ms");
    }
    cluster.clocks[0].pass(300);
    cluster.talk(3, 2);
    assert_eq!(cluster.slow(), [], "most nodes agree with the slower ones");
    // A node restarts on a machine with a longer uptime.
    cluster.clocks[1].pass(1_000_000);
    let started = ClusterTime::new(Arc::clone(&cluster.clocks[1]) as _, &Config::default());
    cluster.times[2].heard(NodeId(2), &started.sign(NodeId(3)));
    assert_eq!(cluster.slow(), []);
}

#[test]
fn a_minority_is_unanimous_only_with_two_clocks_and_none_that_differs() {
    for (heard, is_unanimous) in [(1, false), (2, true), (3, false)] {
        let cluster = Cluster::new(&[0, 0, HOUR_MS, 0, 0, 0, 0]);
        cluster.talk(heard, 2);
        let (time, now) = (&cluster.times[0], cluster.clocks[0].now());
        assert_eq!(time.agreed(now), None);
        assert_eq!(time.unanimous(now), is_unanimous.then(|| time.estimate(now)), "{heard}");
    }
}
