//! Atomic commands. The host provides the atomicity: it discards the writes of a failed command.

use raft_kv_sdk::{Buffer, Context, Failure, Response};

use super::Expiry;
use crate::protocol::{
    Atomic, AtomicOperation, AtomicOutcome, Compare, Condition, failure, version,
};

/// The maximum size of a response, slightly below the host's limit.
const MAX_RESPONSE_LEN: usize = 16 << 20;

/// Executes all operations if all conditions hold.
#[inline(never)]
pub(super) fn run(
    context: &Context<'_>,
    expiry: &mut Expiry,
    atomic: &Atomic<'_>,
) -> Result<Response, Failure> {
    for (place, compare) in (0..).zip(atomic.compares()) {
        expiry.operations += 1;
        let Compare { key, condition } = compare;
        super::check_key(key)?;
        let found = super::found_version(context, key)?;
        let holds = match condition {
            Condition::Exists => found != version::NONE,
            Condition::Version(expected) => found == expected,
        };
        if !holds {
            return Ok(AtomicOutcome::failed(place, found).into());
        }
    }
    let mut response = Buffer::new();
    response.push(AtomicOutcome::HELD);
    for (place, operation) in atomic.operations().enumerate() {
        expiry.operations += 1;
        let answer = match operation {
            AtomicOperation::Write(command) => super::write(context, expiry, &command),
            AtomicOperation::Get { key } => super::get(context, key),
        };
        let answer = answer.map_err(|Failure { code, message }| {
            Failure::new(code, format!("operation {place}: {message}"))
        })?;
        let answer = answer.as_bytes();
        if response.len() + 4 + answer.len() > MAX_RESPONSE_LEN {
            let message = format!("operation {place}: what is read is too much for one response");
            return Err(Failure::new(failure::RESPONSE_TOO_LARGE, message));
        }
        response.extend_from_slice(&(answer.len() as u32).to_le_bytes());
        response.extend_from_slice(answer);
    }
    Ok(response.into())
}
