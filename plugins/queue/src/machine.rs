//! Executes the commands and queries of [`protocol`](crate::protocol).
//!
//! The heap orders all messages by the time they become visible. So its first entry is the next
//! message to deliver or redeliver.
//!
//! While all of a queue's messages are hidden, it has a timer for the first. The timer's removal is the
//! write that wakes waiting queries.

use raft_kv_sdk::storage::Counter;
use raft_kv_sdk::{
    Buffer, Context, Decode, Failure, Json, QueryContext, Response, StateMachine, Timers, codes,
};
use serde::{Serialize, de::DeserializeOwned};

use crate::protocol::{
    Change, Command, MAX_BODY_LEN, MAX_RECEIVED, MAX_REMOVED, MAX_VISIBILITY_MS, Name, Query,
    Reply, Status, failure,
};
use crate::rows::{Row, Rows};
use crate::stored::{Header, Stored, write_json};
use crate::{browse, dead, heap};

/// A [`Message`](crate::protocol::Message) without its body.
#[derive(Serialize)]
struct Delivery {
    id: u64,
    delivery: u32,
    deadline_ms: u64,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    last: bool,
}

/// The id of the message sent last.
const LAST_ID: Counter = Counter::per_key("last-id");

/// The name of the timer; a longer one would not fit beside the longest routing key.
const TIMER: &str = "due";

/// The state machine.
#[non_exhaustive]
pub struct Queues;

impl StateMachine for Queues {
    fn apply(context: &Context<'_>, command: &[u8]) -> Result<Response, Failure> {
        let command = parse(command)?;
        let mut queue = Queue::open(context)?;
        let timer_ms = Self::timer(context, TIMER)?;
        queue.is_announced = timer_ms.is_none() && queue.first_visible()?.is_some();
        let response = queue.execute(command)?;
        queue.announce(timer_ms)?;
        Ok(response)
    }

    fn query(context: &QueryContext<'_>, request: &[u8]) -> Result<Response, Failure> {
        let rows = &Rows::open(context)?;
        match parse(request)? {
            Query::Status => Ok(respond(&status(context, rows)?)),
            Query::Queues { prefix, after } => {
                let prefix = prefix.as_ref().map(Name::as_bytes).unwrap_or_default();
                Ok(respond(&browse::queues(context, prefix, after)?))
            }
            Query::Dead { max: 0, .. } | Query::Peek { max: 0 } => {
                Err(Failure::new(failure::OUT_OF_RANGE, "`max` is 0, must be at least 1"))
            }
            Query::Peek { max } => {
                check("`max`", max as u64, MAX_RECEIVED as u64)?;
                browse::peek(rows, max)
            }
            Query::Dead { after, max } => {
                check("`max`", max as u64, MAX_RECEIVED as u64)?;
                dead::list(rows, after.unwrap_or(0), max)
            }
        }
    }
}

impl Timers for Queues {
    // The handler keeps nothing in memory.
    const TIMERS_PER_WAKE: u8 = 32;

    fn on_timer(context: &Context<'_>, _: &str) -> Result<(), Failure> {
        Queue::open(context)?.announce(None)
    }
}

/// The queue of a command or timer.
struct Queue<'c, 'h> {
    context: &'c Context<'h>,
    rows: Rows<'c, 'h>,
    /// Whether watchers know that a message is visible.
    is_announced: bool,
}

impl<'c, 'h> Queue<'c, 'h> {
    fn open(context: &'c Context<'h>) -> Result<Self, Failure> {
        Ok(Self { context, rows: Rows::open(context)?, is_announced: false })
    }

    fn execute(&mut self, command: Command) -> Result<Response, Failure> {
        let (context, rows) = (self.context, &self.rows);
        let reply = match command {
            Command::Send { body, delay_ms } => {
                check("the length of a body", body.len() as u64, MAX_BODY_LEN as u64)?;
                Reply::Done { id: self.send(Stored::new(&body), delay_ms)? }
            }
            Command::Receive { visibility_ms, max } => return self.receive(visibility_ms, max),
            Command::Ack { id, delivery } => {
                self.check_delivery(id, delivery)?;
                self.remove(id)?;
                Reply::Done { id }
            }
            Command::Extend { id, delivery, visibility_ms } => {
                let deadline_ms = deadline(context, visibility_ms)?;
                self.check_delivery(id, delivery)?;
                heap::set(context, rows, (deadline_ms, id))?;
                Reply::Extended { deadline_ms }
            }
            Command::Configure { max_deliveries } => {
                match max_deliveries {
                    0 => rows.delete(context, Row::Limit),
                    limit => rows.put(context, Row::Limit, &limit),
                }
                Reply::Configured { max_deliveries }
            }
            Command::Purge {} => self.purge()?,
            Command::Redrive { id } => {
                let redriven = dead::take(context, rows, id, |one| self.send(one, 0).map(drop))?;
                Reply::Redriven { redriven, remaining: dead::len(rows)? }
            }
            Command::DropDead { id } => {
                let removed = dead::take(context, rows, id, |_| Ok(()))?;
                Reply::Removed { removed, remaining: dead::len(rows)? }
            }
        };
        Ok(respond(&reply))
    }

    /// Brings the timer up to date, and emits if the queue has become ready. It writes nothing if the timer
    /// is right, so that an empty `receive` wakes no other receiver.
    fn announce(&self, timer_ms: Option<u64>) -> Result<(), Failure> {
        let (context, next_ms) = (self.context, next_ms(&self.rows)?);
        let hidden_until_ms = next_ms.filter(|ms| *ms > context.time_ms());
        if next_ms.is_some() && hidden_until_ms.is_none() && !self.is_announced {
            context.emit_event(context.key(), &Change::Ready)?;
        }
        match hidden_until_ms {
            unchanged if unchanged == timer_ms => Ok(()),
            Some(time_ms) => Queues::set_timer(context, TIMER, time_ms),
            None => Queues::cancel_timer(context, TIMER).map(drop),
        }
    }

    fn first_visible(&self) -> Result<Option<u64>, Failure> {
        let first = heap::first(&self.rows)?;
        Ok(first.filter(|(visible_ms, _)| *visible_ms <= self.context.time_ms()).map(|(_, id)| id))
    }

    /// A dead letter gets a new id too, so that no ack of its earlier deliveries can match.
    fn send(&self, mut message: Stored, delay_ms: u64) -> Result<u64, Failure> {
        let visible_ms = deadline(self.context, delay_ms)?;
        let id = LAST_ID.next_id(self.context)?;
        message.header = Header::NEW;
        message.save(self.context, &self.rows, Row::Message(id));
        heap::set(self.context, &self.rows, (visible_ms, id))?;
        Ok(id)
    }

    fn receive(&mut self, visibility_ms: u64, max: usize) -> Result<Response, Failure> {
        check("`max`", max as u64, MAX_RECEIVED as u64)?;
        if visibility_ms == 0 {
            let message = "`visibility_ms` is 0: the message would not be hidden at all";
            return Err(Failure::new(failure::OUT_OF_RANGE, message));
        }
        let (context, rows) = (self.context, &self.rows);
        let (deadline_ms, limit) =
            (deadline(context, visibility_ms)?, rows.get::<u32>(Row::Limit)?);
        let (mut received, mut died, mut reply) = (0, 0, Buffer::new());
        reply.extend_from_slice(br#"{"messages":["#);
        while received < max && rows.has_budget(received + died) {
            let Some(id) = self.first_visible()? else { break };
            let mut message = Stored::message(rows, id)?;
            let Header { deliveries, last: was_last } = message.header;
            // The count alone is no proof: it may come from batches before the limit was set.
            if was_last == Some(true) && limit.is_some_and(|limit| deliveries >= limit) {
                self.remove(id)?;
                dead::add(context, rows, id, &message)?;
                died += 1;
                continue;
            }
            let delivery = deliveries.saturating_add(1);
            let last = limit.is_some_and(|limit| delivery >= limit);
            // A message that failed may only have shared a batch with a bad one.
            let is_alone = last || (limit.is_some() && delivery > 1);
            if is_alone && received > 0 {
                break;
            }
            message.header =
                Header { deliveries: delivery, last: (last || was_last.is_some()).then_some(last) };
            message.save(context, rows, Row::Message(id));
            heap::set(context, rows, (deadline_ms, id))?;
            message.write_with(&Delivery { id, delivery, deadline_ms, last }, &mut reply);
            received += 1;
            if is_alone {
                break;
            }
        }
        // A watcher stops at an empty answer, so it needs another event if more is visible.
        self.is_announced &= received > 0 || died == 0;
        reply.extend_from_slice(b"]}");
        Ok(reply.into())
    }

    fn purge(&self) -> Result<Reply, Failure> {
        let mut removed = 0;
        while removed < MAX_REMOVED && self.rows.has_budget(removed) {
            let Some((_, id)) = heap::last(&self.rows)? else { break };
            self.remove(id)?;
            removed += 1;
        }
        Ok(Reply::Removed { removed, remaining: heap::len(&self.rows)? })
    }

    fn remove(&self, id: u64) -> Result<(), Failure> {
        self.rows.delete(self.context, Row::Message(id));
        heap::remove(self.context, &self.rows, id)
    }

    /// Checks that `delivery` is the message's latest. A delivery stays valid past its deadline, until
    /// the message is redelivered or becomes a dead letter.
    fn check_delivery(&self, id: u64, delivery: u32) -> Result<(), Failure> {
        let deliveries = Stored::message(&self.rows, id)?.header.deliveries;
        if deliveries == delivery && delivery > 0 {
            return Ok(());
        }
        let text = format!("message {id} was delivered {deliveries} times, not {delivery}");
        Err(Failure::new(failure::OTHER_DELIVERY, text))
    }
}

pub(crate) fn status(context: &QueryContext<'_>, rows: &Rows<'_, '_>) -> Result<Status, Failure> {
    Ok(Status {
        messages: heap::len(rows)?,
        next_ms: next_ms(rows)?,
        now_ms: context.time_ms(),
        dead: dead::len(rows)?,
        max_deliveries: rows.get(Row::Limit)?.unwrap_or(0),
    })
}

/// When the first message is or becomes visible.
fn next_ms(rows: &Rows<'_, '_>) -> Result<Option<u64>, Failure> {
    Ok(heap::first(rows)?.map(|(visible_ms, _)| visible_ms))
}

fn parse<T: DeserializeOwned>(request: &[u8]) -> Result<T, Failure> {
    <Json>::decode(request).map_err(|problem| {
        Failure::new(codes::MALFORMED, format!("a request is JSON with an `op`: {problem}"))
    })
}

fn respond(reply: &impl Serialize) -> Response {
    let mut text = Buffer::new();
    write_json(reply, &mut text);
    text.into()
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
