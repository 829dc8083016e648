//! Gives each [`Call`] to its handler.

use prost::Message;
use raft_kv_sdk::{Failure, QueryContext, Response};

use super::{
    auth, changes, export, history, import, jobs, leases, reads, rows::State, store::Store, txn,
};
use crate::protocol::{Answered, Call, Envelope, Refusal};

type Handled = Option<Result<Response, Failure>>;

pub(super) fn apply(store: &mut Store<'_, '_>, asked: &Envelope) -> Result<Response, Failure> {
    command(store, asked, jobs::go_on)
        .or_else(|| command(store, asked, history::hold))
        .or_else(|| command(store, asked, history::compact_full))
        .or_else(|| command(store, asked, auth::change))
        .or_else(|| command(store, asked, import::begin))
        .or_else(|| command(store, asked, import::append))
        .or_else(|| command(store, asked, import::finish))
        .or_else(|| command(store, asked, import::abort))
        .unwrap_or_else(|| Err(Refusal::Malformed.into()))
}

pub(super) fn query(
    context: &QueryContext<'_>,
    state: &State,
    asked: &Envelope,
) -> Result<Response, Failure> {
    read(context, state, asked, leases::keys)
        .or_else(|| read(context, state, asked, leases::page))
        .or_else(|| read(context, state, asked, txn::query_step))
        .or_else(|| read(context, state, asked, reads::survey))
        .or_else(|| read(context, state, asked, reads::fetch))
        .or_else(|| read(context, state, asked, changes::locate))
        .or_else(|| read(context, state, asked, changes::select))
        .or_else(|| read(context, state, asked, auth::load))
        .or_else(|| read(context, state, asked, export::history))
        .or_else(|| read(context, state, asked, export::grants))
        .unwrap_or_else(|| Err(Refusal::Malformed.into()))
}

fn command<C: Call>(
    store: &mut Store<'_, '_>,
    asked: &Envelope,
    handler: fn(&mut Store<'_, '_>, C) -> Result<C::Answer, Failure>,
) -> Handled {
    let answer = decode(asked)?.and_then(|call| handler(store, call));
    Some(answer.map(|answer| respond(answer, &store.state)))
}

fn read<C: Call>(
    context: &QueryContext<'_>,
    state: &State,
    asked: &Envelope,
    handler: fn(&QueryContext<'_>, &State, C) -> Result<C::Answer, Failure>,
) -> Handled {
    let answer = decode(asked)?.and_then(|call| handler(context, state, call));
    Some(answer.map(|answer| respond(answer, state)))
}

/// None if it is another call.
fn decode<C: Call>(asked: &Envelope) -> Option<Result<C, Failure>> {
    let decode = || C::decode(asked.call.clone()).map_err(|_| Refusal::Malformed.into());
    (asked.number == C::NUMBER).then(decode)
}

fn respond(answer: impl Message + Default, state: &State) -> Response {
    Answered { revision: state.revision, compacted: state.compacted, answer }.encode_to_vec().into()
}
