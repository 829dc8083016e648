//! Executes the requests. Every command and wake runs in one [`Store`], which is saved at its end.
//!
//! Only the query for a lease reads the time: any other would cost an idle shard a log entry.

mod checks;
mod config;
mod history;
mod leases;
mod reads;
mod rows;
mod store;
mod txn;

use prost::Message;
use raft_kv_sdk::{Context, Failure, QueryContext, Response, StateMachine, Wake};

use crate::protocol::{Alarm, Operation, Refusal, Reply, Request};
use config::Config;
use rows::State;
use store::Store;

const MAX_ALARMS: usize = 64;

/// The state machine.
pub struct Etcd;

impl StateMachine for Etcd {
    fn apply(context: &Context<'_>, command: &[u8]) -> Result<Response, Failure> {
        let request = Request::from_bytes(command)?;
        let mut store = Store::open(context)?;
        let mut reply = Reply::default();
        if !store.state.alarms.is_empty() && adds_data(&request) {
            return Err(Refusal::NoSpace.into());
        }
        match request {
            Request::Alarm(alarm) => reply.alarms.extend(set_alarm(&mut store.state, alarm)?),
            Request::Txn(request) => reply = txn::apply(&mut store, &request)?,
            Request::Compact(revision) => history::compact(&mut store, revision)?,
            Request::Grant(asked) => reply.leases.push(leases::grant(&store, &asked)?),
            Request::Revoke(id) => leases::revoke(&mut store, id)?,
            Request::Renew(asked) => {
                reply.leases = asked.ids.iter().map(|id| leases::renew(context, *id)).collect();
            }
            _ => return Err(Refusal::Malformed.into()),
        }
        history::compact_if_due(&mut store);
        Ok(respond(reply, &store.save()))
    }

    fn query(context: &QueryContext<'_>, request: &[u8]) -> Result<Response, Failure> {
        let saved = State::load(context);
        let generation = saved.as_ref().map(|state| state.generation);
        let state = saved
            .unwrap_or_else(|| State::new(&Config::parse(&context.config()).unwrap_or_default()));
        let mut reply = Reply::default();
        match Request::from_bytes(request)? {
            Request::Txn(request) if !request.may_write() => {
                reply = txn::query(context, &state, &request)?;
            }
            Request::Read(read) => reply.page = Some(reads::further_page(context, &state, &read)?),
            Request::Changes(from) => reply = history::changes(context, &state, from),
            Request::Status(()) => {
                (reply.bytes, reply.alarms) = (state.bytes, state.alarms.clone());
                reply.generation = generation;
                let error = Config::parse(&context.config()).err();
                reply.config_error = error.map(|error| error.message).unwrap_or_default();
            }
            Request::Lease(asked) => reply.leases.extend(leases::show(context, &state, asked)),
            Request::Leases(()) => reply.leases = leases::list(context),
            _ => return Err(Refusal::Malformed.into()),
        }
        Ok(respond(reply, &state))
    }
}

impl Wake for Etcd {
    fn wake(context: &Context<'_>) -> Result<(), Failure> {
        let mut store = Store::open(context)?;
        store.configure();
        history::compact_if_due(&mut store);
        // The last lease can take three quarters of the fuel beyond this.
        let mut fuel = context.fuel_limit() / 8;
        leases::expire(&mut store, &mut fuel)?;
        history::sweep(&mut store, fuel);
        store.save();
        Ok(())
    }

    /// A lease can be too large to delete if the fuel was lowered. It must not hold up the others.
    fn wake_after_failure(context: &Context<'_>) -> Result<(), Failure> {
        context.wake_at(context.time_ms());
        if !leases::postpone_if_too_large(context)? {
            let mut store = Store::open(context)?;
            leases::expire(&mut store, &mut 1)?;
            store.save();
        }
        Ok(())
    }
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
