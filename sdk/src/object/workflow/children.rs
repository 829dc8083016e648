//! Runs that a workflow starts and awaits. Four messages of the SDK do that: the parent's `$start`, `$again` and
//! `$stop`, and the child's `$ended`. Each is its name, a line of JSON, and the rest.

use serde::{Deserialize, Serialize};

use super::earlier;
use super::entry::{Data, Ending};
use super::journal::{Journal, Problem, Status};
use super::runs::{self, Token, on_event};
use super::store::{RunId, parse};
use super::{holds, names, resume};
use crate::mail::{Destination, MAX_MESSAGE_LEN, Message, Origin, Sender, flags};
use crate::object::call::Running;
use crate::object::machine::{key_text, split};
use crate::object::pending::wire;
use crate::object::rows::Address;
use crate::object::{ErrorKind, Methods, added, json};
use crate::{Context, Failure, Response, codes};

pub(super) const START: &str = "$start ";
pub(super) const STOP: &str = "$stop ";
pub(super) const AGAIN: &str = "$again ";
pub(super) const ENDED: &str = "$ended ";

/// The step that awaits a run.
#[derive(Deserialize, PartialEq, Serialize)]
pub(super) struct Parent {
    pub(super) key: String,
    pub(super) token: String,
}

/// A child's type and name, and the token of its parent's step.
#[derive(Deserialize, Serialize)]
pub(super) struct Child(String, String, String);

/// The token of the parent's step, and how the child has ended. It has no status if it was deleted.
/// Its result follows, unless that is too long.
#[derive(Deserialize, Serialize)]
struct Ended(String, Option<Status>, Option<Problem>);

pub(super) fn message(name: &str, head: &impl Serialize) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::from(name);
    json::write(&mut bytes, "a child's message", head)?;
    bytes.push(b'\n');
    Ok(bytes)
}

impl Child {
    pub(super) fn new(of: &str, name: &str, parent: String) -> Self {
        Self(of.to_owned(), name.to_owned(), parent)
    }

    pub(super) fn message(&self, name: &str) -> Result<Vec<u8>, Failure> {
        message(name, self)
    }
}

/// Tells the parent, if there is one, that a run has ended. One that is still running is being deleted.
pub(super) fn tell_parent(
    context: &Context<'_>,
    run: RunId<'_>,
    journal: &mut Journal,
) -> Result<(), Failure> {
    let Some(Parent { key, token }) = journal.parent.take() else { return Ok(()) };
    journal.former_parent = Some(Parent { key: key.clone(), token: token.clone() });
    let status = (!journal.is_running()).then_some(journal.summary.status);
    let mut payload = message(ENDED, &Ended(token, status, journal.summary.error.clone()))?;
    let result = super::convert::result_for_parent(run, journal, &mut payload);
    let room = MAX_MESSAGE_LEN.saturating_sub(payload.len() + key.len() + run.object.key.len());
    payload.extend(if result.len() <= room { &result } else { "" }.bytes());
    let message = Message::new(Destination::Own, key.as_bytes(), &payload);
    context.send_flagged(&[], flags::ALWAYS, message.with_sender(run.object.key.as_bytes()))
}

/// Handles a command if it is one of the four.
pub(crate) fn on_message<O: Methods>(
    context: &Context<'_>,
    command: &[u8],
) -> Option<Result<Response, Failure>> {
    let (written_for, command) = super::convert::opened(command)?;
    let name = [START, AGAIN, STOP, ENDED]
        .into_iter()
        .find(|name| command.starts_with(name.as_bytes()))?;
    let Some(Origin::Message(Sender { keyspace: None, key })) = context.origin() else {
        return None;
    };
    let mut parts = command[name.len()..].splitn(2, |byte| *byte == b'\n');
    let (head, rest) = (parts.next()?, parts.next()?);
    let done = match name {
        ENDED => parse(head).and_then(|ended| on_ended::<O>(context, ended, (rest, written_for))),
        _ => parse(head).and_then(|Child(of, run, token)| {
            let (scope, key) = (added::scope::<O>(of.as_bytes())?, key_text(&key)?.to_owned());
            let parent = Parent { key, token };
            if name != STOP {
                let own_key = context.key();
                let run = RunId { object: Address { scope, key: key_text(&own_key)? }, name: &run };
                return match name {
                    START => on_start::<O>(context, run, parent, rest),
                    _ => resume::for_parent::<O>(context, run, parent),
                };
            }
            // Another run may have had the name.
            on_event::<O>(context, (scope, &run), |_, journal| {
                let is_meant = journal.is_running() && journal.parent == Some(parent);
                if is_meant {
                    journal.cancel();
                }
                Ok(is_meant.then_some(runs::Next::Turn))
            })
            .map(drop)
        }),
    };
    Some(done.map(|()| Response::empty()))
}

fn on_start<O: Methods>(
    context: &Context<'_>,
    run: RunId<'_>,
    parent: Parent,
    stamped: &[u8],
) -> Result<(), Failure> {
    let start = wire::incoming(context, stamped)?;
    let (workflow, arguments) = split(&start);
    let workflow = key_text(workflow)?.rsplit('.').next().unwrap_or_default();
    Running::new::<O>((context, Some(context)), run.object, workflow).run(|| {
        names::free_for_child(context, run, &parent)?;
        let mut journal = runs::new_journal(context, run, workflow, key_text(arguments)?.trim())?;
        journal.parent = Some(parent);
        journal.inherit(stamped);
        super::turns::ask(context, run, &mut journal, false)?;
        run.save(context, &mut journal, None, false)
    })
}

fn on_ended<O: Methods>(
    context: &Context<'_>,
    Ended(token, status, error): Ended,
    (result, written_for): (&[u8], u32),
) -> Result<(), Failure> {
    let token = Token::decode(token.as_bytes())
        .ok_or_else(|| Failure::new(codes::MALFORMED, "a child's message has no token"))?;
    if status == Some(Status::Running) {
        return holds::on_notice::<O>(context, &token, result);
    }
    let refused = |name: &str, message: &str| {
        let code = codes::OBJECT + ErrorKind::Precondition as u32;
        Ending::Refused(code, Data(format!("{name}: {message}").into()))
    };
    let parent = (added::scope::<O>(token.of.as_bytes())?, token.name);
    earlier::forget(context, parent, &token.encode(), false)?;
    on_event::<O>(context, parent, |run, journal| {
        let ending = match (status, error) {
            (Some(Status::Done), _) if result.is_empty() => Ending::Done(None),
            (Some(Status::Done), _)
                if journal.id != token.id || token.step >= journal.step_count() =>
            {
                return Ok(None);
            }
            (Some(Status::Done), _) => {
                let entry = journal.entry(run.reader(context), token.step)?;
                Ending::done(wire::incoming_result(&entry.method, result, written_for)?)
            }
            (Some(Status::Cancelled), _) if journal.summary.cancelling => Ending::Cancelled,
            (Some(Status::Cancelled), _) => refused("child_cancelled", "the child was cancelled"),
            (_, Some(error)) if error.name == "outcome_unknown" => Ending::Unknown(error.message),
            (_, Some(error)) => refused(&error.name, &error.message),
            (_, None) => Ending::Unknown("the child was deleted with its object".to_owned()),
        };
        let is_awaited = journal.id == token.id
            && journal.answer(run.writer(context), token.step, ending, None)?;
        // A failure of this command would be a dead letter of which the parent knows nothing.
        if is_awaited && journal.is_running() {
            super::turns::ask(context, run, journal, false)?;
        }
        Ok(is_awaited.then_some(runs::Next::Turn))
    })
    .map(drop)
}
