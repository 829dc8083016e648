//! A counter for each routing key: the smallest plugin worth having.
//!
//! A command is a number in digits, the step to add; no digits at all are a step of 1. The response,
//! and the answer to any query, is the total in digits. The total is stored under the routing key, as a
//! little-endian `u64`.

use raft_kv_sdk::{Context, Failure, QueryContext, Response, StateMachine, codes};

/// The failure code for a command that is not a number.
pub const NO_NUMBER: u32 = 1;

/// The state machine.
pub struct Counter;

impl StateMachine for Counter {
    fn apply(context: &Context<'_>, command: &[u8]) -> Result<Response, Failure> {
        let key = context.key();
        let total = step(command)?
            .checked_add(total(context, &key)?)
            .ok_or_else(|| Failure::new(codes::OVERFLOW, "the total would leave its range"))?;
        context.put(&key, &total.to_le_bytes());
        Ok(total.to_string().into())
    }

    fn query(context: &QueryContext<'_>, _request: &[u8]) -> Result<Response, Failure> {
        Ok(total(context, &context.key())?.to_string().into())
    }
}

fn total(context: &QueryContext<'_>, key: &[u8]) -> Result<u64, Failure> {
    let Some(stored) = context.get(key) else { return Ok(0) };
    let total = stored.as_slice().try_into().map(u64::from_le_bytes);
    total.map_err(|_| Failure::new(codes::UNREADABLE, "the stored total is not 8 bytes long"))
}

fn step(command: &[u8]) -> Result<u64, Failure> {
    if command.is_empty() {
        return Ok(1);
    }
    let number = std::str::from_utf8(command).ok().and_then(|digits| digits.parse().ok());
    number.ok_or_else(|| Failure::new(NO_NUMBER, "a command is a number from 0 to 2^64 - 1"))
}

raft_kv_sdk::plugin!(Counter, name: "counter");
