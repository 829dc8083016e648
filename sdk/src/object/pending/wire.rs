//! A message to the plugin's own objects has the oldest layout that holds its arguments exactly, and its receiver
//! converts it up. So it is right on every shard during a canary, after a rollback, and as a dead letter; and a
//! workflow's step has the same bytes under each version.
//!
//! If a step down would lose something, the arguments name that step's layout. Older versions refuse that member
//! as an unknown argument, which holds the message while an activation lasts. A child's result travels in the same way.

use std::borrow::Cow;
use std::cell::Cell;

use serde_json::Value;

use super::{Conversion, Declare, Part, Pass, Pending};
use crate::mail::{Destination, Origin, Sender};
use crate::object::json::{self, Members, Writer};
use crate::object::machine::split;
use crate::object::{Error, ErrorKind};
use crate::{Context, Failure, codes};

pub(in crate::object) const LAYOUT: &str = "$layout";

thread_local! {
    /// The conversions of the running plugin.
    pub(in crate::object) static DECLARED: Cell<Option<Declare>> = const { Cell::new(None) };
}

/// The conversions of a message's arguments, if it has any.
fn conversions(message: &[u8]) -> Option<Vec<Conversion>> {
    let mut all = Pending::of(DECLARED.get()?).all;
    let method = str::from_utf8(split(message).0).ok()?;
    let (of, name) = method.split_once('.').unwrap_or(("", method));
    all.retain(|one| (one.part, one.of, one.name) == (Part::Argument, of, name));
    Some(all).filter(|all| !all.is_empty())
}

fn by_layout(all: &[Conversion]) -> impl DoubleEndedIterator<Item = &[Conversion]> {
    all.chunk_by(|one, next| one.layout == next.layout)
}

fn cross(conversions: &[Conversion], is_up: bool, arguments: &[u8]) -> Result<Vec<u8>, String> {
    Pass { conversions, of: conversions[0].of, is_up }.arguments(conversions[0].name, arguments)
}

/// The order of members does not count. Parsed values alone would not tell long integers apart.
fn is_same(one: &[u8], other: &[u8]) -> bool {
    let parsed = |json| serde_json::from_slice::<Value>(json).ok();
    one == other || (json::is_reordered(one, other) && parsed(one) == parsed(other))
}

/// The form in which a message is sent.
pub(in crate::object) fn outgoing<'m>(to: Destination<'_>, message: &'m [u8]) -> Cow<'m, [u8]> {
    let Some(all) = (to == Destination::Own).then(|| conversions(message)).flatten() else {
        return message.into();
    };
    let (method, arguments) = split(message);
    let mut arguments = arguments.trim_ascii().to_vec();
    for step in by_layout(&all).rev() {
        let is_exact = |older: &Vec<u8>| {
            cross(step, true, older).is_ok_and(|again| is_same(&again, &arguments))
        };
        let Some(older) = cross(step, false, &arguments).ok().filter(is_exact) else {
            arguments.pop();
            arguments.extend(format!(",\"{LAYOUT}\":{}}}", step[0].layout).bytes());
            break;
        };
        arguments = older;
    }
    [method, b" ", &arguments].concat().into()
}

fn result_conversions(workflow: &str) -> Vec<Conversion> {
    let mut all = DECLARED.get().map(|declare| Pending::of(declare).all).unwrap_or_default();
    all.retain(|one| one.has_result_of(workflow));
    all
}

fn cross_result(
    step: &[Conversion],
    is_up: bool,
    workflow: &str,
    json: &str,
) -> Result<String, String> {
    Pass { conversions: step, of: "", is_up }.child_result(workflow, json)
}

/// The form in which a child sends its result, and the layout of the step that would lose something of it, if any.
pub(in crate::object) fn outgoing_result(workflow: &str, result: &str) -> (String, Option<u32>) {
    let mut result = result.to_owned();
    for step in by_layout(&result_conversions(workflow)).rev() {
        let is_exact = |older: &String| {
            let again = cross_result(step, true, workflow, older);
            again.is_ok_and(|again| is_same(again.as_bytes(), result.as_bytes()))
        };
        match cross_result(step, false, workflow, &result).ok().filter(is_exact) {
            Some(older) => result = older,
            None => return (result, Some(step[0].layout)),
        }
    }
    (result, None)
}

/// Whether this version has the step that [`outgoing_result`] has named.
pub(in crate::object) fn reads_results_of(layout: u32) -> bool {
    let all = DECLARED.get().map(|declare| Pending::of(declare).all).unwrap_or_default();
    all.iter().any(|one| (one.layout, one.part) == (layout, Part::Result))
}

/// A child's result of an older layout in this version's.
pub(in crate::object) fn incoming_result(
    workflow: &str,
    result: &[u8],
    written_for: u32,
) -> Result<Vec<u8>, Failure> {
    let result = String::from_utf8_lossy(result).into_owned();
    by_layout(&result_conversions(workflow))
        .filter(|step| step[0].layout > written_for)
        .try_fold(result, |result, step| cross_result(step, true, workflow, &result))
        .map(String::into_bytes)
        .map_err(|problem| Failure::new(codes::UNREADABLE, problem))
}

/// Refuses a call of a named keyspace that [`incoming`] would convert. A plugin does not know its keyspace's
/// name, so it cannot tell whether to convert the call down.
pub(in crate::object) fn check_named(keyspace: &str, call: &[u8]) -> Result<(), Failure> {
    let (Some(all), (method, arguments)) = (conversions(call), split(call)) else { return Ok(()) };
    let Ok(mut members) = Members::parse(arguments) else { return Ok(()) };
    let Some(one) = all.iter().find(|one| members.take(one.argument).is_some()) else {
        return Ok(());
    };
    let problem = format!(
        "`pending` of step {} converts the argument {} of {}, but not in a call of the keyspace {:?}: \
         use `to` if that is this plugin's keyspace, or else `send` in place of `call`",
        one.layout,
        one.argument,
        String::from_utf8_lossy(method),
        json::shown(keyspace),
    );
    Err(Error::named(ErrorKind::Invalid, "invalid_destination", problem).into())
}

/// A command in this version's layout.
pub(in crate::object) fn incoming<'m>(
    context: &Context<'_>,
    command: &'m [u8],
) -> Result<Cow<'m, [u8]>, Failure> {
    let is_own =
        |_: &_| matches!(context.origin(), Some(Origin::Message(Sender { keyspace: None, .. })));
    let Some(all) = conversions(command).filter(is_own) else { return Ok(command.into()) };
    let (method, arguments) = split(command);
    let mut members =
        Members::parse(arguments).map_err(|error| json::invalid(error.to_string()))?;
    let written_for = match members.take(LAYOUT) {
        Some(named) => {
            let is_known = |layout: &u32| all.iter().any(|one| one.layout == *layout);
            named.get().parse().ok().filter(is_known).ok_or_else(|| unknown_layout(named.get()))?
        }
        None => 0,
    };
    let mut rest = Writer::new("");
    members.write_to(&mut rest)?;
    let arguments = by_layout(&all)
        .filter(|step| step[0].layout > written_for)
        .try_fold(rest.finish(), |arguments, step| cross(step, true, &arguments))
        .map_err(|problem| Failure::new(codes::UNREADABLE, problem))?;
    Ok([method, b" ", &arguments].concat().into())
}

pub(in crate::object) fn unknown_layout(layout: &str) -> Failure {
    json::invalid(format!(
        "the message has values that only layout {} can hold: it needs a version with that step",
        json::shown(layout)
    ))
}
