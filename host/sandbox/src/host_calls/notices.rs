//! The imports for timers and events: a command notifies its own slot later, or watchers now.

use std::ops::Range;

use super::{Guest, parts, window};
use crate::abi;
use crate::error::Stop;
use crate::fuel::{self, charge};

pub(super) fn wake_at(mut guest: Guest<'_>, time_ms: u64) -> wasmtime::Result<()> {
    guest.data().writing(abi::WAKE_AT)?;
    charge(&mut guest, fuel::CALL)?;
    guest.data_mut().wake_at(time_ms);
    Ok(())
}

pub(super) fn is_wake(mut guest: Guest<'_>) -> wasmtime::Result<u32> {
    guest.data().running(abi::IS_WAKE)?;
    charge(&mut guest, fuel::CALL)?;
    Ok(guest.data().call().is_some_and(|call| call.is_wake).into())
}

pub(super) fn emit(
    mut guest: Guest<'_>,
    topic: u32,
    topic_len: u32,
    data: u32,
    data_len: u32,
) -> wasmtime::Result<()> {
    let fuel = guest.get_fuel()?;
    let (memory, state) = parts(&mut guest)?;
    state.writing(abi::EMIT)?;
    let topic =
        bounded_window(memory, "an event's topic", (topic, topic_len), abi::MAX_TOPIC_BYTES)?;
    let data =
        bounded_window(memory, "an event's data", (data, data_len), abi::MAX_EVENT_DATA_BYTES)?;
    let left = fuel::pay(fuel, fuel::CALL + fuel::moved(topic.len() + data.len()), state)?;
    state.emit(&memory[topic], &memory[data])?;
    guest.set_fuel(left)
}

#[inline]
fn bounded_window(
    memory: &[u8],
    what: &str,
    (ptr, len): (u32, u32),
    limit: usize,
) -> wasmtime::Result<Range<usize>> {
    if len as usize > limit {
        return Err(Stop::bad_call(format!("{what} has {len} bytes, the limit is {limit}")));
    }
    window(memory, what, ptr, len)
}
