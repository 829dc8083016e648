//! The functions for workflows: `Runs` in `../src/workflows/natives.ts`. The SDK keeps the journal.

use std::mem::take;

use raft_kv_sdk::mail::{Destination, Outcome};
use raft_kv_sdk::object::__private as sdk;
use raft_kv_sdk::object::__private::workflow::{self, End, Listener, Shield};
use raft_kv_sdk::{Failure, codes};
use rquickjs::{Ctx, Function, IntoJs, Object, Result, Value, convert::List};
use serde::Serialize;

use crate::mail::{self, Data, NotSent, Pair};
use crate::{jobs, program, script};

/// Runs a workflow of the running call's type as far as its journal goes.
pub fn replay(name: &str, arguments: &str) -> std::result::Result<Option<End>, Failure> {
    let of = program::running();
    let Some(place) = of.workflows.iter().position(|known| known == name) else {
        return Err(workflow::mismatch(format!("its workflow {name} no longer exists")));
    };
    let (mut start, mut unhandled) = (Some((of.place, place, arguments.to_owned())), Vec::new());
    workflow::resumable(move || {
        // A suspended run may still await them, and no other code must fail of them.
        jobs::UNHANDLED.set(take(&mut unhandled));
        let parts = match start.take() {
            Some(start) => script::hook("replay", start),
            None => script::hook("resume", ()),
        };
        unhandled = jobs::UNHANDLED.take();
        end(parts)
    })
}

fn end(parts: Vec<String>) -> std::result::Result<Option<End>, Failure> {
    let mut parts = parts.into_iter();
    let Some((kind, text)) = parts.next().zip(parts.next()) else { return Ok(None) };
    Ok(Some(match &*kind {
        "done" => End::Done(text),
        "restart" => End::Restart(text),
        "failed" => End::Failed { name: text, message: parts.next().unwrap_or_default() },
        "bug" => return Err(workflow::bug(text)),
        _ => return Err(workflow::mismatch(text)),
    }))
}

/// A method may catch a refusal, but not a row that cannot be read.
fn answered(result: std::result::Result<impl Serialize, Failure>) -> List<(String, NotSent)> {
    List(match result {
        Ok(value) => (serde_json::to_string(&value).expect("it is JSON"), None),
        Err(failure) => {
            if failure.code == codes::UNREADABLE {
                sdk::fail(failure.clone());
            }
            (String::new(), Some(mail::not_sent(failure)))
        }
    })
}

fn next(ctx: Ctx<'_>) -> Result<Option<List<(usize, Value<'_>)>>> {
    let Some(settled) = workflow::next() else { return Ok(None) };
    let text = match &settled.outcome {
        Some(Outcome::Done(Some(data))) if !settled.is_http => str::from_utf8(data).ok(),
        _ => None,
    };
    let settlement = match (text.into_js(&ctx)?, settled.outcome) {
        (text, Some(outcome)) if !text.is_string() => {
            let last_response = || workflow::last_response(settled.step);
            mail::raw_outcome(ctx, outcome, settled.is_http, last_response)?.into_value()
        }
        (text, _) => text,
    };
    Ok(Some(List((settled.step, settlement))))
}

/// A step's number for the library.
fn number(step: usize) -> i32 {
    if step == workflow::NEVER { -1 } else { step as i32 }
}

pub fn functions(ctx: Ctx<'_>) -> Result<Object<'_>> {
    let runs = Object::new(ctx.clone())?;
    macro_rules! add {
        ($($name:literal => $function:expr,)*) => {
            $(runs.set($name, Function::new(ctx.clone(), $function)?)?;)*
        };
    }
    add! {
        "start" => |name: String, of: String, json: String| answered(workflow::start(&name, &of, &json)),
        "signal" => |name: String, signal: String, json: String| {
            answered(workflow::signal(&name, &signal, &json))
        },
        "ask" => |name: String, signal: String, json: String| {
            answered(workflow::ask(&name, &signal, &json))
        },
        "cancel" => |name: String| answered(workflow::cancel(&name)),
        "forget" => |name: String| answered(workflow::forget(&name)),
        "state" => |name: String| answered(workflow::state(&name)),
        "call" => |keyspace: Option<String>, key: Data, payload: Data| {
            let to = keyspace.as_deref().map_or(Destination::Own, Destination::Keyspace);
            number(workflow::call(to, &key.0, &payload.0))
        },
        "request" => |endpoint: String, line: Pair, headers: Vec<Pair>, body: Data| {
            number(workflow::http(&endpoint, &mail::http_request(line, headers, body)))
        },
        "child" => |key: String, name: String, start: Data| number(workflow::child(&key, &name, &start.0)),
        "sleep" => |due_ms: f64| number(workflow::sleep(due_ms as u64)),
        "wait" => |signal: String, due_ms: Option<f64>| {
            number(workflow::wait(&signal, due_ms.map(|due_ms| due_ms as u64)))
        },
        "until" => |due_ms: Option<f64>| number(workflow::until(due_ms.map(|due_ms| due_ms as u64))),
        "isAsked" => |step: i32| workflow::is_asked(step as usize),
        "answer" => |step: i32, parts: Vec<String>| match end(parts) {
            Ok(end) => end.into_iter().for_each(|end| workflow::answer(step as usize, end)),
            Err(failure) => workflow::fault(failure),
        },
        "release" => |step: i32| workflow::release(step as usize),
        "listen" => |step: i32, who: usize| {
            workflow::listen(step as usize, [Listener::Absent, Listener::Awaiting, Listener::Handler][who]);
        },
        "shield" => |step: i32, shield: usize| {
            workflow::shield(step as usize, [Shield::None, Shield::Noted, Shield::All][shield]);
        },
        "shieldWait" => |step: i32| workflow::shield_wait(step as usize),
        "cancelStep" => |step: i32| workflow::cancel_step(step as usize),
        "lingers" => workflow::lingers,
        "restart" => workflow::restart,
        "letsBugsPass" => workflow::lets_bugs_pass,
        "hold" => |cause: String| workflow::fault(workflow::bug(cause)),
        "blame" => |place: String| workflow::blame(&place),
        "unhandled" => jobs::unhandled,
        "patched" => |name: String| workflow::patched(&name),
        "ignoreCancel" => workflow::ignore_cancel,
        "name" => workflow::name,
        "next" => next,
        "drain" => jobs::drain,
    }
    Ok(runs)
}
