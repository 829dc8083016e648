//! Executes the commands and queries of [`protocol`](crate::protocol).
//!
//! The heap orders all messages by the time they become visible. So its first entry is the next
//! message to deliver or redeliver.
//!
//! While all of a queue's messages are hidden, it has a timer for the first. The timer's removal is the
//! write that wakes waiting queries.

use raft_kv_sdk::storage::{Counter, Map};
use raft_kv_sdk::{Context, Failure, Json, QueryContext, Timers, TypedMachine};
use serde::{Deserialize, Serialize};

use crate::heap;
use crate::protocol::{
    Change, Command, MAX_BODY_LEN, MAX_RECEIVED, MAX_VISIBILITY_MS, Message, Query, Reply, Status,
    failure,
};

/// A message as it is stored.
#[derive(Deserialize, Serialize)]
struct Stored {
    /// How often it was delivered.
    deliveries: u32,
    body: String,
}

/// The messages by their ids.
const MESSAGES: Map<u64, Json<Stored>> = Map::per_key("messages");
/// The id of the message sent last.
const LAST_ID: Counter = Counter::per_key("last-id");

/// The name of the timer; a longer one would not fit beside the longest routing key.
const TIMER: &str = "due";

/// The state machine.
pub struct Messages;

impl TypedMachine for Messages {
    type Format = Json;
    type Command = Command;
    type Reply = Reply;
    type Query = Query;
    type Answer = Status;

    fn apply(context: &Context<'_>, command: Command) -> Result<Reply, Failure> {
        let timer_ms = Self::timer(context, TIMER)?;
        let was_ready =
            timer_ms.is_none() && next_ms(context)?.is_some_and(|ms| ms <= context.time_ms());
        let reply = match command {
            Command::Send { body, delay_ms } => send(context, body, delay_ms),
            Command::Receive { visibility_ms, max } => receive(context, visibility_ms, max),
            Command::Ack { id, delivery } => ack(context, id, delivery),
            Command::Extend { id, delivery, visibility_ms } => {
                extend(context, id, delivery, visibility_ms)
            }
        }?;
        announce(context, timer_ms, was_ready)?;
        Ok(reply)
    }

    fn query(context: &QueryContext<'_>, query: Query) -> Result<Status, Failure> {
        match query {
            Query::Status => status(context),
        }
    }
}

impl Timers for Messages {
    // The handler keeps nothing in memory.
    const TIMERS_PER_WAKE: u8 = 32;

    fn on_timer(context: &Context<'_>, _: &str) -> Result<(), Failure> {
        announce(context, None, false)
    }
}

/// Brings the timer up to date, and emits if the queue has become ready. It writes nothing if the timer
/// is right, so that an empty `receive` wakes no other receiver.
fn announce(context: &Context<'_>, timer_ms: Option<u64>, was_ready: bool) -> Result<(), Failure> {
    let next_ms = next_ms(context)?;
    let hidden_until_ms = next_ms.filter(|ms| *ms > context.time_ms());
    if next_ms.is_some() && hidden_until_ms.is_none() && !was_ready {
        context.emit_event(context.key(), &Change::Ready)?;
    }
    match hidden_until_ms {
        unchanged if unchanged == timer_ms => Ok(()),
        Some(time_ms) => Messages::set_timer(context, TIMER, time_ms),
        None => Messages::cancel_timer(context, TIMER).map(drop),
    }
}

/// When the first message is or becomes visible.
fn next_ms(context: &QueryContext<'_>) -> Result<Option<u64>, Failure> {
    Ok(heap::first(context)?.map(|(visible_ms, _)| visible_ms))
}

fn send(context: &Context<'_>, body: String, delay_ms: u64) -> Result<Reply, Failure> {
    check("the length of a body", body.len() as u64, MAX_BODY_LEN as u64)?;
    let visible_ms = deadline(context, delay_ms)?;
    let id = LAST_ID.next_id(context)?;
    MESSAGES.put(context, &id, &Json(Stored { deliveries: 0, body }))?;
    heap::set(context, (visible_ms, id))?;
    Ok(Reply::Done { id })
}

fn receive(context: &Context<'_>, visibility_ms: u64, max: usize) -> Result<Reply, Failure> {
    check("`max`", max as u64, MAX_RECEIVED as u64)?;
    if visibility_ms == 0 {
        let message = "`visibility_ms` is 0: the message would not be hidden at all";
        return Err(Failure::new(failure::OUT_OF_RANGE, message));
    }
    let deadline_ms = deadline(context, visibility_ms)?;
    let mut messages = Vec::new();
    while messages.len() < max {
        let due = heap::first(context)?.filter(|(visible_ms, _)| *visible_ms <= context.time_ms());
        let Some((_, id)) = due else { break };
        let Stored { deliveries, body } = load(context, id)?;
        let delivery = deliveries.saturating_add(1);
        messages.push(Message { id, delivery, deadline_ms, body: body.clone() });
        MESSAGES.put(context, &id, &Json(Stored { deliveries: delivery, body }))?;
        heap::set(context, (deadline_ms, id))?;
    }
    Ok(Reply::Received { messages })
}

fn ack(context: &Context<'_>, id: u64, delivery: u32) -> Result<Reply, Failure> {
    check_delivery(context, id, delivery)?;
    MESSAGES.remove(context, &id)?;
    heap::remove(context, id)?;
    Ok(Reply::Done { id })
}

fn extend(
    context: &Context<'_>,
    id: u64,
    delivery: u32,
    visibility_ms: u64,
) -> Result<Reply, Failure> {
    let deadline_ms = deadline(context, visibility_ms)?;
    check_delivery(context, id, delivery)?;
    heap::set(context, (deadline_ms, id))?;
    Ok(Reply::Extended { deadline_ms })
}

fn status(context: &QueryContext<'_>) -> Result<Status, Failure> {
    Ok(Status {
        messages: heap::len(context)?,
        next_ms: next_ms(context)?,
        now_ms: context.time_ms(),
    })
}

fn load(context: &Context<'_>, id: u64) -> Result<Stored, Failure> {
    let Some(Json(message)) = MESSAGES.get(context, &id)? else {
        return Err(Failure::new(failure::NO_MESSAGE, format!("there is no message {id}")));
    };
    Ok(message)
}

/// Checks that `delivery` is the message's latest. A delivery stays valid past its deadline, until
/// the message is redelivered.
fn check_delivery(context: &Context<'_>, id: u64, delivery: u32) -> Result<(), Failure> {
    let message = load(context, id)?;
    if message.deliveries == delivery && delivery > 0 {
        return Ok(());
    }
    let text = format!("message {id} was delivered {} times, not {delivery}", message.deliveries);
    Err(Failure::new(failure::OTHER_DELIVERY, text))
}

fn deadline(context: &Context<'_>, after_ms: u64) -> Result<u64, Failure> {
    check("a time", after_ms, MAX_VISIBILITY_MS)?;
    Ok(context.time_ms().saturating_add(after_ms))
}

fn check(what: &str, found: u64, max: u64) -> Result<(), Failure> {
    if found <= max {
        return Ok(());
    }
    Err(Failure::new(failure::OUT_OF_RANGE, format!("{what} is {found}, may be {max} at most")))
}
