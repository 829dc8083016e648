//! The control plane: the real controller runs on the node that leads meta, and its calls cross the
//! network.
//!
//! Meta is no Raft group here. Its leader is a node that reaches a majority. A deposed leader's
//! controller runs on for a while, with an old copy of meta, so two may be at work at once.
//!
//! Calls and answers are delayed, and lost to cuts and by chance. Some calls are reported as lost and
//! take effect later.

mod driver;
mod port;

use std::{
    mem,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use raft_kv_controller::{Answer, Call, CallId, ControlError, Now};
use raft_kv_topology::Zones;
use raft_lite::{GroupId, NodeId, Role};
use rand::{RngExt, SeedableRng, rngs::SmallRng};

use crate::{Sim, clock::FIRST_UNIX_MILLIS, node::SimNode, pick};
use driver::Driver;

/// The controllers' clock runs this many times as fast as true time: their timers are made for longer
/// election timeouts than those here.
const PACE_IN_STORM: u32 = 2;
/// The same after the storm. A merge may wait for a minute before it is rolled back.
const PACE_IN_PEACE: u32 = 8;
/// Calls that an operation makes one after the other within a step, at most.
const CALLS_PER_STEP: usize = 8;
/// The share of calls and answers that take no time. A merge needs some twenty calls in a row, and a
/// storm lasts a few seconds.
const INSTANT_SHARE: f64 = 0.8;
/// The longest time until a deposed leader notices.
const DEPOSED_FOR: Duration = Duration::from_millis(600);
/// The longest time until a loss is noticed.
const LOSS_NOTICED_WITHIN: Duration = Duration::from_millis(60);
/// The longest delay of a call that takes effect late.
const LATEST: Duration = Duration::from_secs(1);

type CallResult = Result<Answer, ControlError>;

/// Identifies a call among those of all controllers.
#[derive(Clone, Copy)]
struct Ticket {
    term: u64,
    caller: NodeId,
    id: CallId,
}

/// A call on its way. It outlives its controller.
struct Sent {
    /// In true time.
    due: Duration,
    ticket: Ticket,
    call: Box<Call>,
}

/// An answer that a node is about to send.
type Reply = (Ticket, NodeId, CallResult);

pub(crate) struct Control {
    /// A separate generator, so that an idle controller does not change the course of a run.
    rng: SmallRng,
    /// The controllers' clock. It starts at a real instant, but only differences reach a decision.
    instant: Instant,
    /// The true time that `instant` stands for.
    time: Duration,
    pace: u32,
    /// The number of leaders so far.
    terms: u64,
    /// The zones that the controllers know.
    pub(crate) zones: Arc<Zones>,
    drivers: Vec<Driver>,
    calls: Vec<Sent>,
    replies: Arc<Mutex<Vec<Reply>>>,
}

impl Control {
    pub(crate) fn new(seed: u64) -> Self {
        Control {
            rng: SmallRng::seed_from_u64(!seed),
            instant: Instant::now(),
            time: Duration::ZERO,
            pace: PACE_IN_STORM,
            terms: 0,
            zones: Arc::default(),
            drivers: Vec::new(),
            calls: Vec::new(),
            replies: Arc::default(),
        }
    }

    /// The storm is over.
    pub(crate) fn heal(&mut self) {
        self.pace = PACE_IN_PEACE;
    }

    /// Whether no call is under way, and no deposed controller runs.
    pub(crate) fn is_idle(&self) -> bool {
        self.calls.is_empty() && self.drivers.iter().all(Driver::is_idle)
    }

    fn advance(&mut self, time: Duration) {
        self.instant += (time - self.time) * self.pace;
        self.time = time;
    }

    fn now(&self) -> Now {
        Now { instant: self.instant, unix_ms: FIRST_UNIX_MILLIS + self.time.as_millis() as u64 }
    }

    fn chance(&mut self, probability: f64) -> bool {
        self.rng.random_bool(probability.min(1.0))
    }

    /// A random true time between now and `most` from now.
    fn within(&mut self, most: Duration) -> Duration {
        self.time + most.mul_f64(self.rng.random())
    }

    /// The node that leads meta.
    fn leader(&self) -> Option<NodeId> {
        self.drivers.iter().find(|driver| driver.leads()).map(|driver| driver.node)
    }

    fn driver(&mut self, ticket: Ticket) -> Option<&mut Driver> {
        self.drivers.iter_mut().find(|driver| driver.term == ticket.term)
    }

    /// Reports a call as lost, soon.
    fn lose(&mut self, ticket: Ticket) {
        let due = self.within(LOSS_NOTICED_WITHIN);
        if let Some(driver) = self.driver(ticket) {
            driver.end(ticket.id, due, None);
        }
    }
}

/// The control plane's part of a step.
pub(crate) fn step(sim: &mut Sim) {
    sim.control.advance(sim.now);
    elect(sim);
    for place in 0..sim.control.drivers.len() {
        let links = links(sim, sim.control.drivers[place].node);
        let hears_of_meta = sim.control.chance(sim.climate.control_reads);
        let driver = &mut sim.control.drivers[place];
        driver.set_links(links);
        if hears_of_meta {
            driver.follow(&sim.meta);
        }
    }
    deliver(sim);
    if sim.control.chance(sim.climate.control) {
        for _ in 0..CALLS_PER_STEP {
            if !drive(sim) {
                break;
            }
            deliver(sim);
        }
    }
}

/// The nodes that a node has a connection to, and itself.
fn links(sim: &Sim, id: NodeId) -> Vec<NodeId> {
    let network = sim.network.lock().unwrap();
    let is_linked = |other: &NodeId| {
        sim.nodes[other].raft.is_some()
            && !network.is_cut(id, *other)
            && !network.is_cut(*other, id)
    };
    sim.nodes.keys().copied().filter(is_linked).collect()
}

fn may_lead(sim: &Sim, id: NodeId) -> bool {
    sim.nodes[&id].is_at_work() && 2 * links(sim, id).len() > sim.nodes.len()
}

/// Replaces meta's leader if it is unfit, and occasionally at random.
fn elect(sim: &mut Sim) {
    let (nodes, time) = (&sim.nodes, sim.now);
    sim.control.drivers.retain(|driver| driver.is_alive(&nodes[&driver.node], time));
    let is_replaced = sim.control.chance(sim.climate.control_deposed);
    if !is_replaced && sim.control.leader().is_some_and(|leader| may_lead(sim, leader)) {
        return;
    }
    let until = sim.control.within(DEPOSED_FOR);
    sim.control.drivers.iter_mut().for_each(|driver| driver.depose(until));
    let mut fit = sim.node_ids();
    fit.retain(|id| may_lead(sim, *id) && sim.control.drivers.iter().all(|d| d.node != *id));
    if fit.is_empty() {
        return;
    }
    let control = &mut sim.control;
    let node = &sim.nodes[pick(&mut control.rng, &fit)];
    control.terms += 1;
    let driver = Driver::new(control.terms, node, &sim.meta, control.now());
    control.drivers.push(driver);
}

/// Runs the controllers, and sends their calls. Returns whether they made any.
fn drive(sim: &mut Sim) -> bool {
    let now = sim.control.now();
    let mut calls = Vec::new();
    for driver in &mut sim.control.drivers {
        if driver.leads() {
            driver.follow(&sim.meta);
        }
        if sim.nodes[&driver.node].is_at_work() {
            calls.extend(driver.run(sim.now, now, &sim.control.zones));
        }
    }
    let has_called = !calls.is_empty();
    for (ticket, call) in calls {
        let due = if sim.control.chance(sim.climate.control_late) {
            sim.control.lose(ticket);
            sim.control.within(LATEST)
        } else {
            arrival(sim)
        };
        sim.control.calls.push(Sent { due, ticket, call });
    }
    has_called
}

/// Performs the calls that arrive now, and sends the answers that are ready.
fn deliver(sim: &mut Sim) {
    let time = sim.now;
    let due: Vec<Sent> = sim.control.calls.extract_if(.., |sent| sent.due <= time).collect();
    for Sent { ticket, call, .. } in due {
        let node = addressee(sim, ticket.caller, &call).filter(|id| sim.nodes[id].is_at_work());
        let Some(node) = node.filter(|node| gets_through(sim, ticket.caller, *node)) else {
            sim.control.lose(ticket);
            continue;
        };
        let tells_meta = matches!(*call, Call::TellMeta(_) | Call::Enroll(_));
        let replies = Arc::clone(&sim.control.replies);
        port::perform(sim, node, *call, move |result| replies.lock().push((ticket, node, result)));
        // The answer to a change of meta comes after the state that shows it.
        if tells_meta && let Some(driver) = sim.control.driver(ticket) {
            driver.follow(&sim.meta);
        }
    }
    let replies = mem::take(&mut *sim.control.replies.lock());
    for (ticket, node, result) in replies {
        let due = arrival(sim);
        if !gets_through(sim, node, ticket.caller) {
            sim.control.lose(ticket);
        } else if let Some(driver) = sim.control.driver(ticket) {
            driver.end(ticket.id, due, Some(result));
        }
    }
}

/// The node that a call is for. A call for a group without a leader is lost, where a real node would
/// search for a while first.
fn addressee(sim: &mut Sim, caller: NodeId, call: &Call) -> Option<NodeId> {
    match call {
        Call::TellMeta(_) | Call::Note(_) | Call::Enroll(_) | Call::DeletePlugin { .. } => {
            sim.control.leader()
        }
        Call::Order { node, .. } => Some(*node),
        Call::OrderLeader { group, .. }
        | Call::Look { group, .. }
        | Call::Change { group, .. }
        | Call::MoveTimeOn(group) => any_leader(sim, *group),
        Call::Failpoint(_) => Some(caller),
    }
}

/// A node that believes it leads the group. It may have been deposed.
fn any_leader(sim: &mut Sim, group: GroupId) -> Option<NodeId> {
    let leads =
        |node: &&SimNode| node.status(group).is_some_and(|(status, _)| status.role == Role::Leader);
    let leaders: Vec<NodeId> = sim.nodes.values().filter(leads).map(|node| node.id).collect();
    (!leaders.is_empty()).then(|| *pick(&mut sim.control.rng, &leaders))
}

/// Whether a call or an answer arrives. A connection repeats lost packets: it breaks less often than a
/// Raft message is dropped.
fn gets_through(sim: &mut Sim, from: NodeId, to: NodeId) -> bool {
    let network = sim.network.lock().unwrap();
    from == to || !(network.is_cut(from, to) || sim.control.chance(network.loss / 4.0))
}

/// The true time at which a call or an answer arrives that is sent now.
fn arrival(sim: &mut Sim) -> Duration {
    let most_delay = sim.network.lock().unwrap().most_delay;
    if sim.control.chance(INSTANT_SHARE) { sim.now } else { sim.control.within(most_delay) }
}
