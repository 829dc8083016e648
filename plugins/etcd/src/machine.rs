//! Executes the requests. Every command and wake runs in one [`Store`], which is saved at its end.
//!
//! Only the queries for leases read the time: any other would cost an idle shard a log entry.

mod auth;
mod calls;
mod changes;
mod checks;
mod config;
mod export;
mod history;
mod import;
mod jobs;
mod leases;
mod reads;
mod rollback;
mod rows;
mod store;
mod txn;

use prost::Message;
use raft_kv_sdk::{Context, Failure, QueryContext, Response, StateMachine, Wake};

use crate::protocol::{
    Alarm, Answered, Call, Envelope, Operation, Refusal, Reply, Request,
    jobs::{Continue, TOO_LONG},
};
use config::Config;
use rows::State;
use store::Store;

const MAX_ALARMS: usize = 64;
/// gRPC's status code.
const UNAVAILABLE: u32 = 14;
const IMPORT_CALLS: std::ops::Range<u32> = 40..50;

/// The state machine.
pub struct Etcd;

impl StateMachine for Etcd {
    fn apply(context: &Context<'_>, command: &[u8]) -> Result<Response, Failure> {
        let asked = Envelope::open(command)?;
        let mut store = Store::open(context)?;
        admit(context, &store.state, &asked)?;
        // The skip to a new generation waits for a job, and everything else for the skip.
        if store.state.job != 0
            && store.state.generation != context.generation()
            && asked.number != Continue::NUMBER
        {
            jobs::check_idle(&store.state)?;
        }
        let Some(request) = asked.request else {
            let response = calls::apply(&mut store, &asked)?;
            store.save();
            return Ok(response);
        };
        if !asked.follows_jobs {
            store.fuel = u64::MAX;
        }
        let reply = execute(&mut store, request)?;
        history::compact_if_due(&mut store);
        let state = store.save();
        Ok(match reply {
            Some(reply) => respond(reply, &state),
            None => Answered { answer: Continue { job: state.job }, ..Answered::default() }
                .encode_to_vec()
                .into(),
        })
    }

    fn query(context: &QueryContext<'_>, request: &[u8]) -> Result<Response, Failure> {
        let saved = State::load(context);
        let generation = saved.as_ref().map(|state| state.generation);
        let state = saved
            .unwrap_or_else(|| State::new(&Config::parse(&context.config()).unwrap_or_default()));
        let (asked, mut reply) = (Envelope::open(request)?, Reply::default());
        admit(context, &state, &asked)?;
        let Some(request) = asked.request else { return calls::query(context, &state, &asked) };
        match request {
            Request::Txn(request) if !request.may_write() => {
                let fuel = if asked.follows_jobs { store::step_fuel(context) } else { u64::MAX };
                reply = txn::query(context, &state, &request, &mut txn::Progress::default(), fuel)?
                    .ok_or_else(|| unavailable(TOO_LONG))?;
            }
            Request::Read(read) => reply.page = Some(reads::further_page(context, &state, &read)?),
            Request::Changes(from) => reply = changes::changes(context, &state, from),
            Request::Status(()) => {
                (reply.bytes, reply.alarms) = (state.bytes, state.alarms.clone());
                reply.generation = generation;
                let error = Config::parse(&context.config()).err();
                reply.config_error = error.map(|error| error.message).unwrap_or_default();
            }
            Request::Lease(asked) => reply.leases.extend(leases::show(context, &state, asked)?),
            Request::Leases(()) => reply.leases = leases::list(context),
            _ => return Err(Refusal::Malformed.into()),
        }
        Ok(respond(reply, &state))
    }
}

impl Wake for Etcd {
    fn wake(context: &Context<'_>) -> Result<(), Failure> {
        catch_up(context, store::step_fuel(context) / 2)
    }

    fn wake_after_failure(context: &Context<'_>) -> Result<(), Failure> {
        catch_up(context, 1)
    }
}

/// Does the work that is due, for about this much fuel and one lease's keys.
fn catch_up(context: &Context<'_>, fuel: u64) -> Result<(), Failure> {
    let mut store = Store::open(context)?;
    if store.state.is_importing {
        return Ok(());
    }
    store.fuel = fuel;
    if store.state.job == 0 {
        store.configure();
        history::compact_if_due(&mut store);
    }
    let had_job = store.state.job != 0;
    leases::expire(&mut store)?;
    if had_job {
        jobs::step(&mut store)?;
    } else if store.state.job == 0 {
        history::sweep(&mut store);
    }
    store.save();
    jobs::forget_outcomes(context)
}

fn admit(context: &QueryContext<'_>, state: &State, asked: &Envelope) -> Result<(), Failure> {
    if state.is_importing && !IMPORT_CALLS.contains(&asked.number) {
        return Err(unavailable(
            "an import into this keyspace has not finished: wait for it, or run it again",
        ));
    }
    auth::admit(context, state, asked.access, asked.number)
}

/// Runs a command. Without a reply, it has become a job.
fn execute(store: &mut Store<'_, '_>, request: Request) -> Result<Option<Reply>, Failure> {
    if !store.state.alarms.is_empty() && adds_data(&request) {
        return Err(Refusal::NoSpace.into());
    }
    if matches!(request, Request::Txn(_) | Request::Revoke(_) | Request::Compact(_)) {
        jobs::check_idle(&store.state)?;
    }
    let mut reply = Reply::default();
    match request {
        Request::Txn(request) => return jobs::txn(store, &request),
        Request::Revoke(id) => return jobs::revoke(store, id),
        Request::Alarm(alarm) => reply.alarms.extend(set_alarm(&mut store.state, alarm)?),
        Request::Compact(revision) => history::compact(store, revision)?,
        Request::Grant(asked) => reply.leases.push(leases::grant(store, &asked)?),
        Request::Renew(asked) => {
            reply.leases = asked.ids.iter().map(|id| leases::renew(store, *id)).collect();
        }
        _ => return Err(Refusal::Malformed.into()),
    }
    Ok(Some(reply))
}

fn unavailable(message: &str) -> Failure {
    Failure::new(UNAVAILABLE, message)
}

fn adds_data(request: &Request) -> bool {
    match request {
        Request::Txn(txn) => txn.any(&mut |operation| matches!(operation, Operation::Put(_))),
        other => matches!(other, Request::Grant(_)),
    }
}

/// Gives the alarm's member, unless there was none to clear.
fn set_alarm(state: &mut State, alarm: Alarm) -> Result<Option<u64>, Refusal> {
    let was_raised = state.alarms.contains(&alarm.member);
    state.alarms.retain(|member| *member != alarm.member);
    state.alarms.extend(alarm.is_raised.then_some(alarm.member));
    if state.alarms.len() > MAX_ALARMS {
        return Err(Refusal::TooManyAlarms);
    }
    Ok((alarm.is_raised || was_raised).then_some(alarm.member))
}

fn respond(reply: Reply, state: &State) -> Response {
    Reply { revision: state.revision, compacted: state.compacted, ..reply }.encode_to_vec().into()
}
