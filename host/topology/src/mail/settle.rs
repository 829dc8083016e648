//! The end of a letter at its source: callbacks, dead letters, and an operator's decisions.

use bytes::Bytes;
use prost::Message;
use raft_lite::planted;

use super::{
    DeadLetter, Failure, Hold, Host, Letter, MAX_DESTINATIONS, Mend, MendAction, Outcome,
    OutcomeKind, Receipt, Run, Scope, Settle, Settlement, dead_key, letter_key,
    origin::origin_of_dropped,
    origin_of_callback,
    outbox::{change_head, remove},
    send,
};

const GONE: &str = "it has ended meanwhile";

impl Settle {
    /// The order for the first of a channel's letters, which have these outcomes. None without any.
    pub fn of(letters: &[Letter], outcomes: Vec<Outcome>) -> Option<Self> {
        let first = letters.first().filter(|_| !outcomes.is_empty())?;
        let settlement =
            |(letter, outcome): (&Letter, _)| Settlement { number: letter.number, outcome };
        Some(Settle {
            stream: first.stream.clone(),
            channel: first.channel().into(),
            settlements: letters.iter().zip(outcomes).map(settlement).collect(),
            ..Settle::default()
        })
    }

    pub(super) fn apply<H: Host>(&self, host: &mut H) -> Result<Receipt, H::Error> {
        let mut receipt = Receipt::default();
        for Settlement { number, outcome } in &self.settlements {
            if !host.has_room() || !(self.module.is_empty() || self.module == host.module()) {
                break;
            }
            if let Some(letter) = waiting(host, &self.stream, &self.channel, *number)? {
                let failure = call_back(host, &letter, outcome)?;
                let hold = |failure| Hold::of(host, *number, failure, self.finality.as_ref());
                if let Some(hold) = failure.as_ref().and_then(hold) {
                    receipt.hold = Some(hold);
                    if planted("callback overtakes a held one") {
                        continue;
                    }
                    break;
                }
                end(host, letter, outcome, failure)?;
            }
            receipt.passed += u32::from(receipt.hold.is_none());
        }
        Ok(receipt)
    }
}

impl Mend {
    pub(super) fn apply<H: Host>(&self, host: &mut H) -> Result<Receipt, H::Error> {
        let refusal = match self.action() {
            MendAction::DropWaiting => self.drop_waiting(host)?,
            _ => self.mend_dead(host)?,
        };
        Ok(Receipt { passed: refusal.is_none().into(), refusal, ..Receipt::default() })
    }

    fn drop_waiting<H: Host>(&self, host: &mut H) -> Result<Option<String>, H::Error> {
        let Some(letter) = waiting(host, &self.stream, &self.channel, self.number)? else {
            return Ok(Some(GONE.to_owned()));
        };
        let outcome = Outcome::unknown("an operator dropped it while it may have been under way");
        let failure = call_back(host, &letter, &outcome)?;
        end(host, letter, &outcome, failure).map(|()| None)
    }

    fn mend_dead<H: Host>(&self, host: &mut H) -> Result<Option<String>, H::Error> {
        let (key, action) = (dead_key(self.number), self.action());
        let dead = host.read::<DeadLetter>(&key)?.filter(|it| it.letter.stream == self.stream);
        let Some(mut dead) = dead else { return Ok(Some(GONE.to_owned())) };
        match action {
            MendAction::DropDead => tell_dropped(host, dead.letter)?,
            _ if dead.callback_error.is_some() => {
                if let Some(failure) = call_back(host, &dead.letter, &dead.outcome)? {
                    let refusal = format!("its callback failed again: {}", failure.message);
                    dead.callback_error = Some(failure.message);
                    host.set(&key, Some(&dead.encode_to_vec()));
                    return Ok(Some(refusal));
                }
            }
            MendAction::Retry
                if dead.outcome.kind() == OutcomeKind::Unknown
                    && !planted("unknown letter is retried") =>
            {
                let refusal = "it may have taken effect: to risk that twice, retry it by its id with force (--force)";
                return Ok(Some(refusal.to_owned()));
            }
            _ => {
                let sender = host.sender();
                if send(host, dead.letter, sender, (u64::MAX, u64::MAX))?.is_err() {
                    return Ok(Some(format!(
                        "its slot has messages waiting for {MAX_DESTINATIONS} other destinations"
                    )));
                }
            }
        }
        host.set(&key, None);
        change_head(host, |head| head.dead = head.dead.saturating_sub(1)).map(|()| None)
    }
}

/// After a loss of writes, a letter of another stream may have the number.
pub(super) fn waiting<H: Host>(
    host: &mut H,
    stream: &[u8],
    channel: &[u8],
    number: u64,
) -> Result<Option<Letter>, H::Error> {
    Ok(host.read::<Letter>(&letter_key(channel, number))?.filter(|it| it.stream == stream))
}

/// Runs the letter's callback, if it has one, and gives its failure.
fn call_back<H: Host>(
    host: &mut H,
    letter: &Letter,
    outcome: &Outcome,
) -> Result<Option<Failure>, H::Error> {
    let is_turn = letter.to.scope() == Scope::Runner;
    let is_idle = is_turn && outcome.kind() == OutcomeKind::AnswerNotKept;
    if letter.token.is_empty() || is_idle {
        return Ok(None);
    }
    let origin = origin_of_callback(&letter.token, outcome);
    let mut run = |payload| match host.takes_origin() {
        true => Ok(host.run(callback_of(letter, b'c', origin.clone(), payload))?.err()),
        false => Ok(Some(Failure::fault("this version of the plugin takes no callbacks"))),
    };
    if let Some(tried) = outcome.tried().filter(|_| letter.is_step) {
        run(tried)?;
    }
    let failure = run(Bytes::new())?;
    match failure {
        Some(failure) if letter.is_step => {
            // A run asks again for a turn that was lost.
            Ok((run(failure.aside())?.is_some() && !is_turn).then_some(failure))
        }
        other => Ok(other),
    }
}

fn callback_of(letter: &Letter, role: u8, origin: Bytes, payload: Bytes) -> Run {
    // A run has a bound of its own, and the runner shares the cores.
    let hops = if letter.to.scope() == Scope::Runner { 1 } else { letter.hops.saturating_add(1) };
    Run {
        key: letter.from.clone(),
        payload,
        origin,
        hops,
        cause: letter.cause(role, &letter.stream),
        token: Bytes::new(),
        trace: letter.trace.clone(),
        reports: letter.is_step,
    }
}

/// Lets the plugin forget a callback that will never run. Its failure changes nothing.
fn tell_dropped<H: Host>(host: &mut H, letter: Letter) -> Result<(), H::Error> {
    if letter.token.is_empty() || !host.takes_origin() {
        return Ok(());
    }
    host.run(callback_of(&letter, b'd', origin_of_dropped(&letter.token), Bytes::new())).map(drop)
}

fn end<H: Host>(
    host: &mut H,
    letter: Letter,
    outcome: &Outcome,
    of_callback: Option<Failure>,
) -> Result<(), H::Error> {
    remove(host, &letter)?;
    if of_callback.is_some() || (letter.token.is_empty() && !outcome.is_done()) {
        let (key, callback_error) = (dead_key(letter.number), of_callback.map(|it| it.message));
        let dead = DeadLetter { letter, outcome: outcome.clone(), callback_error };
        host.set(&key, Some(&dead.encode_to_vec()));
        change_head(host, |head| head.dead += 1)?;
    }
    Ok(())
}
