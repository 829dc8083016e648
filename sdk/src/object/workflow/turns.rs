//! Gives a run its turns: on the leader's *runner*, which a letter asks, or within the command of its start or of an
//! early step's answer.
//!
//! The runner calls the query `$turn` until it has a decision, and the letter's callback stores that.
//! `docs/plugin-abi.md` has the bytes.

use std::any::TypeId;
use std::cell::RefCell;

use super::commit::commit;
use super::decision::Decision;
use super::journal::Journal;
use super::replay::Replay;
use super::runs::{Code, TURN, code_of};
use super::store::{RunId, summary_key};
use crate::mail::{Destination, Message, flags};
use crate::object::call::Running;
use crate::object::machine::key_text;
use crate::object::rows::Address;
use crate::object::{Methods, added, json};
use crate::storage::Key;
use crate::timers::Scope;
use crate::{Context, Failure, QueryContext, Response};

/// The first byte of a request that goes on with a turn, and of one that only replays.
pub(crate) const GO_ON: u8 = b'm';
pub(crate) const CHECK: u8 = b'c';
/// A response begins with this, and one of the next five.
pub(crate) const MARK: &[u8] = b"$turn ";
const STALE: u8 = b's';
pub(crate) const MORE: u8 = b'm';
const NOTHING: u8 = b'n';
pub(crate) const FAULT: u8 = b'f';
pub(crate) const DECIDED: u8 = b'd';
/// The bits of the byte before a decision: its instance is worth keeping; it stops requests; it ends the function.
const KEEP: u8 = 1;
const RECALLS: u8 = 2;
pub(crate) const ENDS: u8 = 4;
/// A run with up to this many steps is cheaper to replay for each answer than to keep on the runner.
const FEW_STEPS: usize = 8;
/// An instance serves one run. Natively, a test's runs share the thread.
const MOST_PARKED: usize = if cfg!(target_arch = "wasm32") { 1 } else { 64 };

/// A suspended function, after the nonce of its last turn and its plugin, which a test can switch.
type Parked = ((u64, TypeId), Box<Replay>);

thread_local! {
    /// `None` while the instance is clean.
    static PARKED: RefCell<Option<Vec<Parked>>> = const { RefCell::new(None) };
}

/// Takes the first turn of a run whose method has just ended, and has stored only its journal.
pub(super) fn take_first<O: Methods>(
    context: &Context<'_>,
    (scope, name): (&'static Scope, &str),
) -> Result<(), Failure> {
    let key = context.key();
    let run = RunId { object: Address { scope, key: key_text(&key)? }, name };
    let journal = run.require(context)?;
    let workflow = journal.summary.workflow.clone();
    Running::new::<O>((context, Some(context)), run.object, &workflow).run(|| {
        let mut journal = take_at_once(context, code_of::<O>(scope), run, journal)?;
        run.save(context, &mut journal, None, false)
    })
}

/// Has a short run take its turn within a callback, which saves the runner's commit.
///
/// The decision is one that the runner could have made. After a fault nothing is stored: the runner meets the same
/// fault and reports it. After a trap or a failure the node leaves the turn to the runner: it calls a step's callback
/// again with `$aside`, and runs a start again. No other command has that second chance, so no other takes a turn.
pub(super) fn take_at_once(
    context: &Context<'_>,
    code: Code,
    run: RunId<'_>,
    mut journal: Journal,
) -> Result<Journal, Failure> {
    let is_short = journal.step_count() <= FEW_STEPS && !journal.is_long();
    if is_short && !journal.turns.is_aside && !journal.needs_turn() {
        let nonce = journal.turns.fresh_nonce();
        let mut replay = Replay::new(run.name);
        replay.begin_turn(journal, nonce, false);
        let (mut replay, decided) = replay.run(code, usize::MAX);
        journal = replay.end_turn();
        if let Ok(Some(decision)) = decided
            && !decision.recalls()
            && !commit(context, run, &mut journal, decision)?
        {
            return Ok(journal);
        }
    }
    ask(context, run, &mut journal, false).map(|()| journal)
}

/// Sends the letter for a turn, unless the run has one. Only new work can find the runner's queue full.
pub(super) fn ask(
    context: &Context<'_>,
    run: RunId<'_>,
    journal: &mut Journal,
    is_new_work: bool,
) -> Result<(), Failure> {
    if journal.turns.is_asked {
        return Ok(());
    }
    if journal.summary.held.is_none() {
        journal.turns.since_ms = context.time_ms();
    }
    (journal.turns.is_asked, journal.turns.asked_ms) = (true, context.time_ms());
    let workflow = json::qualified(run.object.scope.name, &journal.summary.workflow);
    let (payload, token) = (summary_key(run.object, run.name), run.token(journal.id, TURN));
    let message = Message::new(Destination::Own, workflow.as_bytes(), &payload);
    let flags = flags::TURN | flags::STEP | if is_new_work { 0 } else { flags::ALWAYS };
    context.send_flagged(
        &[],
        flags,
        message.with_sender(run.object.key.as_bytes()).with_token(&token),
    )
}

fn respond(kind: u8, text: &str) -> Response {
    [MARK, &[kind], text.as_bytes()].concat().into()
}

fn unpark<O: 'static>(nonce: u64) -> Option<Box<Replay>> {
    PARKED.with_borrow_mut(|parked| {
        let parked = parked.as_mut()?;
        Some(
            parked
                .remove(parked.iter().rposition(|(own, _)| *own == (nonce, TypeId::of::<O>()))?)
                .1,
        )
    })
}

fn park<O: 'static>(nonce: u64, replay: Box<Replay>) {
    PARKED.with_borrow_mut(|parked| {
        let parked = parked.get_or_insert_default();
        parked.drain(..(parked.len() + 1).saturating_sub(MOST_PARKED));
        parked.push(((nonce, TypeId::of::<O>()), replay));
    });
}

/// The query `$turn`. Its request is a byte for its mode, a nonce, and the key of the run's summary.
pub(crate) fn take_turn<O: Methods>(
    context: &QueryContext<'_>,
    request: &[u8],
) -> Result<Response, Failure> {
    added::enter::<O>();
    let mut rest = request;
    let (mode, nonce, (_, of, key, name)) =
        <(u8, u64, (u8, String, String, String))>::decode_key(&mut rest)
            .ok_or_else(|| json::invalid("this is no request for a turn".to_owned()))?;
    let visited = added::scope::<O>(of.as_bytes()).and_then(|scope| {
        let run = RunId { object: Address { scope, key: &key }, name: &name };
        let mut suspended = unpark::<O>(nonce).filter(|_| mode == GO_ON);
        let mut journal = match &suspended {
            Some(_) => None,
            None => match run.load(context)?.filter(Journal::is_running) {
                None => return Ok(respond(NOTHING, "")),
                journal => journal,
            },
        };
        if let Some(journal) = &mut journal {
            // A version that lacks them would drop them too.
            if mode == CHECK {
                journal.drop_trapped_steps(run.reader(context))?;
            }
            let parked = (mode != CHECK).then(|| unpark::<O>(journal.turns.nonce)).flatten();
            suspended = parked.filter(|replay| replay.suits(journal));
            let is_used = PARKED.with_borrow_mut(|parked| {
                let is_used = parked.is_some();
                parked.get_or_insert_default();
                is_used
            });
            if suspended.is_none() && is_used && cfg!(target_arch = "wasm32") {
                return Ok(respond(STALE, ""));
            }
        }
        let of_suspended = || suspended.as_ref().map(|replay| &replay.turn().journal);
        let workflow = journal.as_ref().or_else(of_suspended).map(|it| it.summary.workflow.clone());
        // The inner failure does not get the object's key, so the host can count equal ones.
        Running::new::<O>((context, None), run.object, &workflow.unwrap_or_default()).run(|| {
            // A call has the fuel for the function's beginning, or for one outcome.
            let outcomes = usize::from(suspended.is_some());
            let mut replay = suspended.unwrap_or_else(|| Replay::new(&name));
            journal.into_iter().for_each(|it| replay.begin_turn(it, nonce, mode == CHECK));
            let (replay, decided) = replay.run(code_of::<O>(scope), outcomes);
            Ok(decided.and_then(|decided| answer::<O>(nonce, replay, decided)))
        })?
    });
    Ok(visited.unwrap_or_else(|fault| respond(FAULT, &fault.message)))
}

fn answer<O: 'static>(
    nonce: u64,
    mut replay: Box<Replay>,
    decided: Option<Decision>,
) -> Result<Response, Failure> {
    let Some(decision) = decided else {
        park::<O>(nonce, replay);
        return Ok(respond(MORE, ""));
    };
    if replay.turn().is_check {
        return Ok(respond(NOTHING, &replay.edited.unwrap_or_default()));
    }
    let journal = replay.end_turn();
    let gets_answers = decision.is_calling && (journal.turns.is_aside || journal.is_long());
    let is_busy = gets_answers || decision.has_more || replay.begun > FEW_STEPS;
    let bits = match decision.end {
        Some(_) => ENDS,
        None if is_busy => KEEP,
        None => 0,
    };
    let recalls = if decision.recalls() { RECALLS } else { 0 };
    let mut bytes = [MARK, &[DECIDED, bits | recalls]].concat();
    decision.encode(&mut bytes)?;
    if bits == KEEP {
        park::<O>(nonce, replay);
    }
    Ok(bytes.into())
}
