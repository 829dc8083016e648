//! Confirms a leader's reads by a quorum, without a clock and without a turn of any group.
//!
//! A node asks a peer, in one *question* for all the groups that are read, whether the peer's replicas
//! are still in the terms that this node leads. The thread that receives the question answers it from the
//! replicas' published terms, so no worker wakes and a quiesced group stays quiesced.
//!
//! A read is linearizable if, at moments after it began,
//! - the leader had applied an entry of its term. It then held everything that any replica can have
//!   served in this term or an earlier one, since it advertises only commits that it has applied
//!   (`group/lease.rs`); and
//! - each voter of a quorum had sent no message of a later term. No later leader was elected before the
//!   read began, because it needs the vote of one of them (Raft dissertation, section 6.4). That holds for
//!   the target of a leader transfer too. The quorum is one that the leader could commit with.
//!
//! Invariants:
//! - a replica publishes its term before it sends a message (`group/sending.rs`);
//! - an answer counts only for the reads that were accepted before its question was numbered, and a run
//!   of a node uses no number twice;
//! - a read that a voter refuses, or that waits for half an election timeout, goes to its group's worker
//!   (`group/reads.rs`). So does any read that cannot be checked here.
//!
//! A peer has one question to answer at a time, so reads gather under load. A read asks only as many
//! voters as a quorum needs. The first read after each tick is a *race*: it asks all voters, and those that
//! confirm it are asked from then on. A tick also makes a race of each read that still waits, so a lost
//! message or a stalled peer delays a read until the next tick.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use rand::{RngExt, SeedableRng, rngs::SmallRng};

use crate::{
    config::Config,
    membership::Membership,
    message::{RaftMessage, ReplicaTerm, TermCheck},
    planted::planted,
    proposal::PendingRead,
    registry::Registry,
    shared::GroupShared,
    transport::Transport,
    types::{GroupId, NodeId, ReplicaId, Term},
};

/// Reads that may wait here. Further ones go to their workers. It also bounds the size of a question.
const MOST_WAITING: usize = 4096;

/// Gives a read to its group's worker, or refuses it. It does not block.
pub(crate) type ToWorker = Box<dyn Fn(GroupId, PendingRead) + Send + Sync>;

/// A node's questions and answers. Any thread may call it; no lock is held while it sends or replies.
pub(crate) struct TermChecks {
    registry: Arc<Registry>,
    /// Weak, because a transport holds the runtime that it delivers to.
    transport: Weak<dyn Transport>,
    to_worker: ToWorker,
    /// With leases, the worker's confirmation is the better one: it also renews the lease.
    is_used: bool,
    patience_ticks: usize,
    state: Mutex<State>,
}

struct State {
    /// The number of the last question. The first is random, so that answers from before a restart are not
    /// mistaken for current ones.
    asked: u64,
    /// The live nodes that answer questions.
    peers: BTreeMap<NodeId, Peer>,
    waiting: Vec<Waiting>,
    is_race_due: bool,
}

#[derive(Default)]
struct Peer {
    /// The content of its next question.
    unasked: BTreeSet<ReplicaTerm>,
    /// The question that it has yet to answer.
    open: Option<u64>,
    /// The last question with which it helped to confirm a race.
    last_won: u64,
}

/// A read, and the leadership under which it was accepted.
struct Waiting {
    read: PendingRead,
    shared: Arc<GroupShared>,
    term: Term,
    membership: Arc<Membership>,
    /// Answers to later questions count.
    after: u64,
    /// The other voters that are known to have been in the term.
    agreed: Vec<ReplicaId>,
    is_race: bool,
    ticks: usize,
}

impl TermChecks {
    pub(crate) fn new(
        config: &Config,
        registry: Arc<Registry>,
        transport: &Arc<dyn Transport>,
        to_worker: ToWorker,
    ) -> Self {
        let state = State {
            asked: SmallRng::seed_from_u64(config.seed).random_range(1..u64::MAX / 2),
            peers: BTreeMap::new(),
            waiting: Vec::new(),
            is_race_due: true,
        };
        TermChecks {
            registry,
            transport: Arc::downgrade(transport),
            to_worker,
            is_used: !config.lease_reads,
            patience_ticks: config.election_ticks / 2,
            state: Mutex::new(state),
        }
    }

    /// Lets a read wait for the next questions, or gives it back.
    pub(crate) fn enqueue(&self, group: GroupId, read: PendingRead) -> Result<(), PendingRead> {
        let Some(shared) = self.registry.get(group).filter(|_| self.is_used) else {
            return Err(read);
        };
        let Some(term) = shared.settled_term() else { return Err(read) };
        let membership = shared.membership();
        let state = &mut *self.state.lock();
        let (after, is_race, agreed) = (state.asked, state.is_race_due, Vec::new());
        let waiting = Waiting { read, shared, term, membership, after, agreed, is_race, ticks: 0 };
        if state.waiting.len() >= MOST_WAITING || !waiting.choose_voters(&mut state.peers) {
            return Err(waiting.read);
        }
        state.is_race_due = false;
        state.waiting.push(waiting);
        Ok(())
    }

    /// Sends its next question to each peer that has answered the last one.
    pub(crate) fn ask(&self) {
        let mut questions = Vec::new();
        {
            let State { asked, peers, .. } = &mut *self.state.lock();
            for (node, peer) in peers {
                if peer.open.is_none() && !peer.unasked.is_empty() {
                    *asked += 1;
                    peer.open = Some(*asked);
                    let terms = mem::take(&mut peer.unasked).into_iter().collect();
                    questions.push((*node, TermCheck::question(*asked, terms)));
                }
            }
        }
        questions.into_iter().for_each(|(node, question)| self.send(node, question));
    }

    fn send(&self, to: NodeId, check: TermCheck) {
        if let Some(transport) = self.transport.upgrade() {
            transport.send(to, vec![RaftMessage::of_term_check(check)]);
        }
    }

    /// Takes a message in if it is a question or an answer, and says whether it was.
    pub(crate) fn take(&self, from: NodeId, message: &RaftMessage) -> bool {
        match message.term_check() {
            Some(answer) if answer.is_answer => self.hear(from, answer),
            Some(question) => self.answer(from, question),
            None => return false,
        }
        true
    }

    fn answer(&self, from: NodeId, question: &TermCheck) {
        let holds = |asked: &ReplicaTerm| {
            let is_in_term = |shared: &GroupShared| {
                shared.replica == ReplicaId(asked.replica)
                    && (shared.is_in_term(Term(asked.term)) || planted("term check ignores term"))
            };
            self.registry.with(GroupId(asked.group), is_in_term).unwrap_or(false)
        };
        let (terms, refused) = question.terms.iter().copied().partition(holds);
        self.send(from, TermCheck { number: question.number, is_answer: true, terms, refused });
    }

    fn hear(&self, from: NodeId, answer: &TermCheck) {
        let mut state = self.state.lock();
        let State { asked, peers, waiting, .. } = &mut *state;
        let Some(peer) = peers.get_mut(&from).filter(|_| answer.number <= *asked) else { return };
        peer.open.take_if(|open| *open <= answer.number);
        let is_decided = |read: &mut Waiting| {
            let is_later = answer.number > read.after || planted("earlier term check counts");
            let Some(voter) = read.membership.replica_on(from).filter(|_| is_later) else {
                return false;
            };
            let asked = read.term_of(voter);
            if answer.terms.binary_search(&asked).is_err() {
                return answer.refused.binary_search(&asked).is_ok();
            }
            if !read.agreed.contains(&voter) {
                read.agreed.push(voter);
            }
            if read.is_race {
                peer.last_won = answer.number;
            }
            read.is_quorum(&read.agreed)
        };
        let decided: Vec<Waiting> = waiting.extract_if(.., is_decided).collect();
        drop(state);
        self.ask();
        decided.into_iter().for_each(|read| self.finish(read));
    }

    /// Answers a read that a quorum has confirmed, and gives any other to its worker.
    fn finish(&self, waiting: Waiting) {
        match waiting.is_quorum(&waiting.agreed) {
            true => waiting.read.send(waiting.shared.read_result()),
            false => (self.to_worker)(waiting.shared.group, waiting.read),
        }
    }

    /// A tick passes. `able` are the live nodes that answer questions.
    pub(crate) fn tick(&self, able: impl Iterator<Item = NodeId>) {
        let mut state = self.state.lock();
        let State { peers, waiting, is_race_due, .. } = &mut *state;
        let afresh = |node| {
            let last_won = peers.get(&node).map_or(0, |peer| peer.last_won);
            (node, Peer { last_won, ..Peer::default() })
        };
        (*peers, *is_race_due) = (able.map(afresh).collect(), true);
        let is_given_up = |read: &mut Waiting| {
            (read.ticks, read.is_race) = (read.ticks + 1, true);
            read.ticks > self.patience_ticks || !read.choose_voters(peers)
        };
        let given_up: Vec<Waiting> = waiting.extract_if(.., is_given_up).collect();
        drop(state);
        self.ask();
        given_up.into_iter().for_each(|read| self.finish(read));
    }

    /// Gives the waiting reads, and all later ones, to their workers. No tick may follow.
    pub(crate) fn stop(&self) {
        self.tick(std::iter::empty());
    }
}

impl Waiting {
    fn term_of(&self, voter: ReplicaId) -> ReplicaTerm {
        ReplicaTerm { group: self.shared.group.0, replica: voter.0, term: self.term.0 }
    }

    /// Whether these voters and the leader are a quorum.
    fn is_quorum(&self, others: &[ReplicaId]) -> bool {
        self.membership.is_quorum(|voter| voter == self.shared.replica || others.contains(&voter))
    }

    /// Adds the read to the next questions of enough voters. Returns false if there are none or too few.
    fn choose_voters(&self, peers: &mut BTreeMap<NodeId, Peer>) -> bool {
        let ranked = |(voter, node): (&ReplicaId, &NodeId)| {
            Some((Reverse(peers.get(node)?.last_won), *voter, *node))
        };
        let mut able: Vec<_> = self.membership.halves().flatten().filter_map(ranked).collect();
        able.sort_unstable();
        let voters: Vec<ReplicaId> = able.iter().map(|(_, voter, _)| *voter).collect();
        let Some(needed) = (1..=voters.len()).find(|count| self.is_quorum(&voters[..*count]))
        else {
            return false;
        };
        able.truncate(if self.is_race { voters.len() } else { needed });
        for (_, voter, node) in able {
            peers.entry(node).or_default().unasked.insert(self.term_of(voter));
        }
        true
    }
}
