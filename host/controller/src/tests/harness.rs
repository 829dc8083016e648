//! A cluster with a running controller, and the sweep of an operation over all faults.

use std::{
    mem::take,
    time::{Duration, Instant},
};

use raft_kv_topology::meta::{
    Begin, Change, MoveRequest, Movement, Operation, OperationId, Origin, Outcome, Request,
};

use super::{
    cluster::Cluster,
    driver::Driver,
    world::{Fault, World},
};

const TICK: Duration = Duration::from_millis(1);
/// A test fails if what it waits for takes more virtual time than this.
const DEADLINE: Duration = Duration::from_secs(900);
/// Between two rounds of the nodes' own duties.
const DUTIES_EVERY_MS: u64 = 20;

/// Virtual time passes only in the methods that say so.
pub(super) struct Harness {
    world: World,
    now: Instant,
    drivers: Vec<Driver>,
    /// The number of the controller that was started last.
    started: Option<u64>,
}

impl Harness {
    /// The cluster of [`Cluster::new`]. Its controller starts with the first tick.
    pub(super) fn new(nodes: u64, shards: u32) -> Self {
        let world = World { cluster: Cluster::new(nodes, shards), ..World::default() };
        Harness { world, now: Instant::now(), drivers: Vec::new(), started: None }
    }

    /// The cluster, to look at or to change.
    pub(super) fn cluster(&mut self) -> &mut Cluster {
        &mut self.world.cluster
    }

    /// Begins an operation as an operator does; gives its id.
    pub(super) fn begin(&mut self, request: Request) -> OperationId {
        let begin = Begin::new(request, 0, &Origin::Operator);
        self.cluster().tell_meta(Change::Begin(begin)).unwrap().begun()
    }

    pub(super) fn cancel(&mut self, id: OperationId) {
        self.cluster().tell_meta(Change::Cancel(id.0)).unwrap();
    }

    /// Drops the controller with its open calls. A new one starts with the next tick.
    pub(super) fn restart_controller(&mut self) {
        (self.world.term, self.world.crashed) = (self.world.term + 1, true);
    }

    /// Has a call meet a fault: the next one if `skipped` is 0. The periodic reports count as calls.
    fn inject(&mut self, skipped: usize, fault: Fault) {
        let world = &mut self.world;
        let place = world.calls.len() + skipped;
        world.faults.insert(place, fault);
    }

    /// All calls so far, in words.
    pub(super) fn calls(&self) -> Vec<String> {
        self.world.calls.clone()
    }

    /// Lets time pass until the condition holds.
    pub(super) fn run_until(&mut self, what: &str, condition: impl Fn(&Cluster) -> bool) {
        self.run(what, |world| condition(&world.cluster));
    }

    /// Lets time pass until the next call that contains `words` has arrived.
    pub(super) fn run_until_call(&mut self, words: &str) {
        let before = self.world.calls.len();
        self.run(words, |world| world.calls[before..].iter().any(|call| call.contains(words)));
    }

    /// Lets some seconds pass.
    pub(super) fn run_for(&mut self, seconds: u64) {
        let end_ms = self.cluster().now_ms + 1000 * seconds;
        self.run_until("the time to pass", |cluster| cluster.now_ms >= end_ms);
    }

    /// Lets time pass until an operation has ended; gives its record.
    pub(super) fn finish(&mut self, id: OperationId) -> Operation {
        self.run_until("the operation's end", |cluster| !cluster.meta.operations[&id].is_running());
        self.cluster().meta.operations[&id].clone()
    }

    /// Lets time pass until late calls have arrived, nodes that a fault killed are back, and the cluster
    /// has settled. Checks that meta and the groups agree then.
    pub(super) fn settle(&mut self) {
        self.run("a settled cluster", |world| {
            world.delayed.is_empty() && world.cluster.is_settled()
        });
        self.cluster().check_agreement();
    }

    /// Lets time pass until an operation has ended and the cluster has settled. Checks the outcome.
    pub(super) fn end_as(&mut self, id: OperationId, outcome: Outcome) {
        let operation = self.finish(id);
        assert_eq!(operation.outcome, outcome, "{operation:?}");
        self.settle();
    }

    fn run(&mut self, what: &str, condition: impl Fn(&World) -> bool) {
        let deadline = self.now + DEADLINE;
        while !condition(&self.world) {
            if self.now >= deadline {
                let world = &self.world;
                panic!("waited in vain for {what}: {:#?}", world.cluster.meta.operations);
            }
            self.tick();
        }
    }

    fn tick(&mut self) {
        self.start_controller();
        self.now += TICK;
        for driver in &mut self.drivers {
            driver.tick(&mut self.world, self.now);
        }
        let world = &mut self.world;
        world.cluster.now_ms += TICK.as_millis() as u64;
        let now_ms = world.cluster.now_ms;
        let due: Vec<_> = world.delayed.extract_if(.., |(at, _)| *at <= now_ms).collect();
        for (_, event) in due {
            event(&mut world.cluster);
        }
        if now_ms.is_multiple_of(DUTIES_EVERY_MS) {
            world.cluster.check_ownership();
            world.cluster.check_children();
            world.cluster.do_duties();
        }
    }

    /// Starts the controller that is to lead, unless it runs.
    fn start_controller(&mut self) {
        if take(&mut self.world.crashed) {
            self.drivers.clear();
        }
        let term = self.world.term;
        if self.started.replace(term) != Some(term) {
            self.drivers.push(Driver::new(term, self.now));
        }
    }
}

/// Runs an operation without a fault, and then once for each of its calls and each fault.
///
/// `begin` makes a cluster and begins the operation. `check` is given the settled cluster, the ended
/// operation and the fault. The last line that a failed test prints names the case.
pub(super) fn sweep(
    begin: impl Fn() -> (Harness, OperationId),
    check: impl Fn(&Cluster, &Operation, Option<Fault>),
) {
    let run = |case: Option<(usize, Fault)>| {
        let (mut harness, id) = begin();
        let before = harness.calls().len();
        if let Some((place, fault)) = case {
            harness.inject(place, fault);
        }
        let operation = harness.finish(id);
        let calls = harness.calls().split_off(before);
        assert!(harness.world.faults.is_empty(), "the run was not repeatable");
        harness.settle();
        check(harness.cluster(), &operation, case.map(|(_, fault)| fault));
        calls
    };
    for (place, call) in run(None).iter().enumerate() {
        for fault in Fault::ALL {
            println!("{fault:?} at call {place}, {call}");
            run(Some((place, fault)));
        }
    }
}

/// Runs an operation until the first call that contains `words` has failed. That call arrives later.
pub(super) fn with_late_call(
    begin: impl Fn() -> (Harness, OperationId),
    words: &str,
) -> (Harness, OperationId) {
    let (mut rehearsal, id) = begin();
    let before = rehearsal.calls().len();
    rehearsal.finish(id);
    let place = rehearsal.calls()[before..].iter().position(|call| call.contains(words)).unwrap();

    let (mut harness, id) = begin();
    harness.inject(place, Fault::Late);
    harness.run("the late call", |world| world.faults.is_empty());
    (harness, id)
}

/// Whether an operation of a sweep is done. Panics if it is rolled back without having been cancelled.
pub(super) fn is_done(operation: &Operation) -> bool {
    let is_done = operation.outcome == Outcome::Done;
    assert!(is_done || operation.cancelled, "{operation:?}");
    is_done
}

/// A request to move, add or remove a replica of `shard_0`.
pub(super) fn moving(movement: Movement) -> Request {
    Request::Move(MoveRequest::new("shard_0", movement))
}
