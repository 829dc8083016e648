//! Checks the clients' answers against the final accounts. It knows nothing of orders, locks or shards.
//!
//! Each account lists its writes, which orders all calls on it. A history is strictly serializable if these orders
//! and real time together have no cycle.

use std::collections::BTreeSet;

use raft_kv_topology::transaction::Abort;

use super::{
    SLOTS,
    bank::{Account, Action, FIRST_BALANCE, View},
};

/// Zero for a request that is sent only once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Session {
    pub id: u64,
    pub not_after_ms: u64,
}

/// Any answer but "unknown".
#[derive(Debug)]
pub enum Answer {
    Done(Vec<View>),
    /// Committed, without the results.
    NotKept,
    Aborted(Abort),
    /// This request had no effect, though another of its session may have.
    Refused,
}

/// A request. Each retry by the client is another one.
#[derive(Debug)]
struct Operation {
    actions: Vec<Action>,
    session: Session,
    /// The number of answers before it began.
    began: usize,
}

/// What is known of an operation's effect.
#[derive(Clone, Debug, Default)]
struct Effect {
    /// Those of its writes, and once it is answered those of all its calls. Empty if it had no effect.
    views: Vec<View>,
    /// The place of the first answer that reports it.
    answered: Option<usize>,
}

#[derive(Default)]
pub struct History {
    operations: Vec<Operation>,
    /// In the order of real time, with their operations.
    answers: Vec<(usize, Answer)>,
}

impl History {
    /// Numbers an operation and its actions.
    pub fn begin(&mut self, actions: &mut [Action], session: Session) -> usize {
        let (operation, began) = (self.operations.len(), self.answers.len());
        for (place, action) in (0..).zip(&mut *actions) {
            (action.operation, action.place) = (operation as u32, place);
        }
        self.operations.push(Operation { actions: actions.to_vec(), session, began });
        operation
    }

    pub fn answer(&mut self, operation: usize, answer: Answer) {
        self.answers.push((operation, answer));
    }

    pub fn check(&self, accounts: &[&Account; SLOTS]) {
        let mut effects = vec![Effect::default(); self.operations.len()];
        for write in accounts.iter().flat_map(|account| &account.writes) {
            effects[write.action.operation as usize].views.push(*write);
        }
        self.check_whole_and_once(&mut effects);
        self.check_answers(&mut effects);
        effects.iter().for_each(|effect| check_views(&effect.views, accounts));
        self.check_serial_order(&effects);
    }

    fn check_whole_and_once(&self, effects: &mut [Effect]) {
        let mut sessions = BTreeSet::new();
        for (operation, Effect { views, .. }) in self.operations.iter().zip(effects) {
            if !views.is_empty() {
                views.sort_by_key(|view| view.action.place);
                let writes = operation.actions.iter().filter(|action| action.sum.is_some());
                let is_whole = writes.eq(views.iter().map(|view| &view.action));
                assert!(is_whole, "writes are torn or doubled: {operation:?}, {views:?}");
                let is_first = operation.session.id == 0 || sessions.insert(operation.session);
                assert!(is_first, "a retry took effect again: {operation:?}");
            }
        }
    }

    /// An operation, and the others of its session.
    fn requests_of(&self, id: usize) -> Vec<usize> {
        match self.operations[id].session.id {
            0 => vec![id],
            session => {
                let all = 0..self.operations.len();
                all.filter(|other| self.operations[*other].session.id == session).collect()
            }
        }
    }

    fn check_answers(&self, effects: &mut [Effect]) {
        for (place, (id, answer)) in self.answers.iter().enumerate() {
            let (operation, requests) = (&self.operations[*id], self.requests_of(*id));
            let took_effect = requests.iter().any(|id| !effects[*id].views.is_empty());
            let is_true = match answer {
                Answer::Done(views) => {
                    let first = views[0].action.operation as usize;
                    let effect = &mut effects[first];
                    let is_stored =
                        |view: &View| view.action.sum.is_none() || effect.views.contains(view);
                    let is_true = requests.contains(&first)
                        && views
                            .iter()
                            .map(|view| &view.action)
                            .eq(&self.operations[first].actions)
                        && views.iter().all(is_stored)
                        && effect.views.iter().all(|view| views.contains(view));
                    *effect =
                        Effect { views: views.clone(), answered: effect.answered.or(Some(place)) };
                    is_true
                }
                Answer::NotKept => took_effect,
                Answer::Aborted(abort) => {
                    // A request with a later deadline is a new one, once the first deadline is over.
                    let is_renewed =
                        requests.iter().any(|id| self.operations[*id].session != operation.session);
                    operation.actions[abort.place as usize].sum() < 0
                        && (!took_effect || is_renewed)
                }
                Answer::Refused => effects[*id].views.is_empty(),
            };
            assert!(is_true, "an answer is false: {answer:?} to {operation:?}");
        }
    }

    /// Takes away operations that need follow no other, until none is left.
    fn check_serial_order(&self, effects: &[Effect]) {
        let mut left =
            Vec::from_iter((0..effects.len()).filter(|id| !effects[*id].views.is_empty()));
        let precedes = |one: usize, other: usize| {
            let is_earlier = |view| effects[other].views.iter().any(|later| is_before(view, later));
            effects[one].answered.is_some_and(|place| place < self.operations[other].began)
                || one != other && effects[one].views.iter().any(is_earlier)
        };
        while let Some(next) =
            left.iter().position(|id| !left.iter().any(|other| precedes(*other, *id)))
        {
            left.remove(next);
        }
        let oldest = Vec::from_iter(
            left.iter().take(8).map(|id| (self.operations[*id].began, &effects[*id])),
        );
        assert!(left.is_empty(), "no serial order fits real time, from these on: {oldest:?}");
    }
}

/// Each version of an account is read, perhaps expires and is read again, and is then overwritten.
fn is_before(one: &View, other: &View) -> bool {
    let rank = |view: &View| (view.version, view.action.sum.is_some(), view.is_expired);
    one.action.slot == other.action.slot && rank(one) < rank(other)
}

/// Checks that the calls of one operation saw committed states, and each other.
fn check_views(views: &[View], accounts: &[&Account; SLOTS]) {
    if views.iter().filter(|view| view.action.sum.is_none()).count() == SLOTS {
        let sum: i64 = views.iter().map(|view| view.balance).sum();
        assert_eq!(
            sum,
            FIRST_BALANCE * SLOTS as i64,
            "a consistent read has another sum: {views:?}"
        );
    }
    for (place, view) in views.iter().enumerate() {
        let account = accounts[view.action.slot as usize];
        let next = account.writes.get(view.version as usize);
        assert_eq!(account.balance_at(view.version), Some(view.balance), "a dirty read: {view:?}");
        assert!(
            view.action.sum.is_none() || next == Some(view),
            "a write missed another: {view:?}"
        );
        let is_renewed = next.is_some_and(|write| !write.is_expired);
        assert!(
            !(view.is_expired && is_renewed),
            "a lease expired, and was renewed in time: {view:?}"
        );
        let is_overtaken = views[place..].iter().any(|later| is_before(later, view));
        assert!(!is_overtaken, "the calls of a slot ran out of order: {views:?}");
    }
}
