//! Gives each effect a *cause*, from which the node derives a request's idempotency key.
//!
//! A client's command draws the causes of its timers, delays, callbacks and runs. Code that runs for a cause derives
//! the next ones from it, from the [gist](super::gist) of each effect, and from the number of earlier effects with
//! that gist. So after a restore the same effect has the same cause, and another effect has another.
//!
//! | code | keeps its cause in |
//! |---|---|
//! | a timer | a row of its own |
//! | a delayed message | the end of its timer's name |
//! | a callback | its id |
//! | a handler | its message's [stamp] |
//! | a run | the first half of its seed |
//!
//! A module of an older SDK accepts each of these. What it has stored there lacks the [`MARK`], and its requests keep
//! that SDK's keys, which follow from their order alone.

use std::cell::RefCell;
use std::collections::BTreeMap;

use super::gist::{self, Drawn};
use super::rows::Address;
use crate::mail::{Destination, MAX_MESSAGE_LEN, Message, Origin, Sender};
use crate::{Buffer, Context, QueryContext, entropy};

/// The end of each cause.
const MARK: [u8; 4] = *b"gist";
/// The digits of a stamp.
const BLANKS: [u8; 4] = *b" \t\n\r";

thread_local! {
    static ACTING: RefCell<Option<Actor>> = const { RefCell::new(None) };
}

#[derive(Clone, Copy)]
pub(super) struct Cause(pub(super) [u8; 16]);

impl Cause {
    pub(super) fn marked(mut bytes: [u8; 16]) -> Self {
        bytes[12..].copy_from_slice(&MARK);
        Self(bytes)
    }

    /// Readers can see it, so it must not reveal the command's seed.
    pub(super) fn draw(context: &QueryContext<'_>) -> Self {
        let mut bytes = [0; 16];
        entropy::fill(context.seed(), context.next_generator().into(), &mut bytes);
        Self::marked(bytes)
    }

    pub(super) fn read(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().filter(|_| bytes.ends_with(&MARK)).map(Self)
    }

    /// The cause at the end of a text.
    pub(super) fn from_hex(text: &str) -> Option<Self> {
        let digits = text.get(text.len().checked_sub(32)?..)?;
        Self::read(&u128::from_str_radix(digits, 16).ok()?.to_be_bytes())
    }

    pub(super) fn hex(self) -> String {
        uuid::Uuid::from_bytes(self.0).simple().to_string()
    }

    pub(super) fn derive(self, gist: u64, earlier: u64) -> Self {
        Self::marked(scramble(self.0, gist, earlier))
    }
}

/// Bytes that follow from the arguments, and reveal none of them.
pub(super) fn scramble(bytes: [u8; 16], one: u64, other: u64) -> [u8; 16] {
    let (mut key, mut scrambled) = ([0; 32], [0; 16]);
    key[..16].copy_from_slice(&bytes);
    key[16..24].copy_from_slice(&one.to_le_bytes());
    entropy::fill(key, other, &mut scrambled);
    scrambled
}

/// The effects that one piece of code has had.
#[derive(Default)]
pub(super) struct Tally {
    counts: BTreeMap<u64, u64>,
    pub(super) drawn: Drawn,
}

impl Tally {
    /// Counts an effect, and gives the number of earlier ones with its gist.
    pub(super) fn count(&mut self, gist: u64) -> u64 {
        *self.counts.entry(gist).and_modify(|count| *count += 1).or_default()
    }
}

struct Actor {
    cause: Option<Cause>,
    /// The bytes that a timer or a delay has stored, by whichever SDK.
    stored: Vec<u8>,
    tally: Tally,
}

/// Code runs for a cause until this is dropped.
pub(super) struct Acting(Option<Actor>);

impl Drop for Acting {
    fn drop(&mut self) {
        ACTING.set(self.0.take());
    }
}

pub(super) fn act(cause: Option<Cause>, stored: &[u8]) -> Acting {
    Acting(ACTING.replace(Some(Actor { cause, stored: stored.to_vec(), tally: Tally::default() })))
}

/// The cause of an effect of the running code, if that has one. The texts say what the effect is.
pub(super) fn derive(context: &QueryContext<'_>, texts: &[&[u8]]) -> Option<Cause> {
    ACTING.with_borrow_mut(|actor| {
        let Actor { cause, tally, .. } = actor.as_mut()?;
        let (cause, gist) = ((*cause)?, gist::of(texts, context.time_ms(), &tally.drawn));
        Some(cause.derive(gist, tally.count(gist)))
    })
}

pub(super) fn derive_or_draw(context: &QueryContext<'_>, texts: &[&[u8]]) -> Cause {
    derive(context, texts).unwrap_or_else(|| Cause::draw(context))
}

/// The stored bytes of the timer or delay that is firing.
pub(super) fn stored() -> Vec<u8> {
    ACTING.with_borrow(|actor| actor.as_ref().map(|it| it.stored.clone()).unwrap_or_default())
}

/// Notes random bytes that the running code has got, if they can be a UUID.
pub fn note_drawn(bytes: &[u8]) {
    let Ok(bytes) = bytes.try_into() else { return };
    if !super::workflow::note_drawn(bytes) {
        ACTING.with_borrow_mut(|actor| actor.iter_mut().for_each(|it| it.tally.drawn.note(bytes)));
    }
}

/// The parts of a message that say what it does.
pub(super) fn texts<'m>(to: Destination<'m>, key: &'m [u8], payload: &'m [u8]) -> [&'m [u8]; 3] {
    match to {
        Destination::Own => [b"", key, payload],
        Destination::Keyspace(name) => [name.as_bytes(), key, payload],
        Destination::Endpoint(name) => [name.as_bytes(), key, gist::body(payload)],
    }
}

/// The payload of a message to the own keyspace, with a *stamp* unless it has no room for one. A stamp is white
/// space after the JSON, four blanks for each byte: the only addition that a module of every SDK accepts.
pub(super) fn stamp(message: Message<'_>, bytes: &[u8]) -> Vec<u8> {
    let Message { key, payload, from, token, .. } = message;
    let len = key.len() + payload.len() + from.len() + token.len() + 4 * bytes.len();
    let bytes = if len <= MAX_MESSAGE_LEN { bytes } else { &[] };
    let blanks = |byte: &u8| [0, 2, 4, 6].map(|shift| BLANKS[usize::from((byte >> shift) & 3)]);
    payload.iter().copied().chain(bytes.iter().flat_map(blanks)).collect()
}

pub(super) fn read_stamp<const LEN: usize>(payload: &[u8]) -> Option<[u8; LEN]> {
    let mut bytes = [0; LEN];
    for (place, blank) in payload[payload.len().checked_sub(4 * LEN)?..].iter().enumerate() {
        bytes[place / 4] |= (BLANKS.iter().position(|it| it == blank)? as u8) << (place % 4 * 2);
    }
    Some(bytes)
}

/// Runs a handler for its message's cause. A client or another keyspace cannot choose one.
pub(super) fn handle(context: &Context<'_>, command: &[u8]) -> Option<Acting> {
    let cause = Cause::read(&read_stamp::<16>(command)?)?;
    let is_own = matches!(context.origin(), Some(Origin::Message(Sender { keyspace: None, .. })));
    is_own.then(|| act(Some(cause), &[]))
}

fn row(object: Address<'_>, timer: &str) -> Buffer {
    object.scope.cause_row(object.key, timer)
}

/// Call it after the timer was set, which has checked the lengths.
pub(super) fn keep(context: &Context<'_>, object: Address<'_>, timer: &str) {
    context.put(&row(object, timer), &derive_or_draw(context, &[b"timer", timer.as_bytes()]).0);
}

pub(super) fn forget(context: &Context<'_>, object: Address<'_>, timer: &str) {
    context.delete(&row(object, timer));
}

pub(super) fn fire(context: &Context<'_>, object: Address<'_>, timer: &str) -> Acting {
    let row = row(object, timer);
    let stored = context.get(&row).inspect(|_| context.delete(&row));
    let stored = stored.as_deref().map_or(&[][..], Vec::as_slice);
    act(Cause::read(stored), stored)
}
