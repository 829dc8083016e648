//! The imports that send a message, and that tell a message or a callback from a client's command.

use bytes::Bytes;
use sha2::{Digest, Sha256};
use wasmtime::Linker;

use super::{Guest, deliver, parts, window};
use crate::engine::SlotRule;
use crate::error::Stop;
use crate::state::{Entry, GuestState};
use crate::{Outgoing, abi, fuel};

/// The longest message: its key, payload, sending key and token together.
const MAX_LETTER_BYTES: usize = 256 << 10;
/// The longest key and sending key, as for a client.
const MAX_ROUTING_KEY_BYTES: usize = 65_536;
const MAX_NAME_BYTES: usize = 64;
/// What a message's row holds besides those.
const ROW_BYTES: usize = 128;
/// The fuel for reading and writing the outbox's head, and writing the row.
const SEND: u64 = fuel::READ + 2 * fuel::WRITE;

const TOO_LARGE: u32 = 2;
const INVALID_NAME: u32 = 3;

pub(super) fn link(linker: &mut Linker<GuestState>, slots: SlotRule) -> wasmtime::Result<()> {
    let send = move |guest: Guest<'_>,
                     kind: u32,
                     to: u32,
                     to_len: u32,
                     key: u32,
                     key_len: u32,
                     payload: u32,
                     payload_len: u32,
                     from: u32,
                     from_len: u32,
                     token: u32,
                     token_len: u32| {
        let buffers = [
            ("a message's destination", to, to_len),
            ("a message's key", key, key_len),
            ("a message's payload", payload, payload_len),
            ("a message's sending key", from, from_len),
            ("a message's token", token, token_len),
        ];
        send(guest, &slots, kind, buffers)
    };
    linker.func_wrap(abi::IMPORT_MODULE, abi::SEND, send)?;
    linker.func_wrap(abi::IMPORT_MODULE, abi::ORIGIN, origin).map(drop)
}

fn send(
    mut guest: Guest<'_>,
    slots: &SlotRule,
    kind: u32,
    buffers: [(&str, u32, u32); 5],
) -> wasmtime::Result<u32> {
    guest.data().writing(abi::SEND)?;
    fuel::charge(&mut guest, fuel::CALL)?;
    let fuel = guest.get_fuel()?;
    let (memory, state) = parts(&mut guest)?;
    let memory = &*memory;
    let [to, key, payload, from, token] =
        buffers.map(|(what, ptr, len)| window(memory, what, ptr, len).map(|range| &memory[range]));
    let (to, key, payload, from, token) = (to?, key?, payload?, from?, token?);
    if kind > 2 {
        return Err(Stop::bad_call(format!("`send`: unknown kind of destination {kind}")));
    }
    let bytes = key.len() + payload.len() + from.len() + token.len();
    if bytes > MAX_LETTER_BYTES || key.len().max(from.len()) > MAX_ROUTING_KEY_BYTES {
        return Ok(TOO_LARGE);
    }
    let Some(to) = name_of(kind, to).filter(|_| !key.is_empty()) else { return Ok(INVALID_NAME) };
    let left = fuel::pay(fuel, SEND + fuel::moved(bytes), state)?;
    state.write(ROW_BYTES + 2 * to.len() + bytes)?;
    let Some(call) = state.call().filter(|_| state.job.entry == Entry::Apply) else {
        return Err(Stop::bad_call("`send` was called outside `apply`".to_owned()));
    };
    let own = call.relative_slot();
    let slot_of = |key: &[u8]| slots.get().map_or(own, |rule| rule(key, call.environment.slots));
    if slot_of(from) != own {
        return Err(Stop::bad_call("`send`: the sending key lies in another slot".to_owned()));
    }
    let entropy = Sha256::new_with_prefix(abi::SEND).chain_update(call.seed.bytes());
    let outgoing = Outgoing {
        kind,
        to: to.to_owned(),
        key: Bytes::copy_from_slice(key),
        payload: Bytes::copy_from_slice(payload),
        from: Bytes::copy_from_slice(from),
        token: Bytes::copy_from_slice(token),
        slot: call.slot,
        target_slot: slot_of(key),
        hops: state.job.origin.as_ref().map_or(0, |(_, hops)| *hops),
        generation: call.generation,
        time_ms: call.time_ms,
        entropy: entropy.chain_update(state.sends.to_le_bytes()).finalize().into(),
    };
    state.sends += 1;
    let result = state.job.storage.send(outgoing).map_err(Stop::storage)?;
    guest.set_fuel(left).map(|()| result)
}

fn name_of(kind: u32, name: &[u8]) -> Option<&str> {
    let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b"_-.".contains(byte);
    let fits = name.is_empty() == (kind == 0) && name.len() <= MAX_NAME_BYTES;
    (fits && name.iter().all(is_allowed)).then(|| str::from_utf8(name).ok())?
}

fn origin(mut guest: Guest<'_>, buf: u32, cap: u32) -> wasmtime::Result<i64> {
    let (memory, state) = parts(&mut guest)?;
    state.running(abi::ORIGIN)?;
    let buffer = window(memory, abi::ORIGIN, buf, cap)?;
    let origin = state.job.origin.as_ref();
    let size = origin.map_or(abi::NONE, |(origin, _)| deliver(&mut memory[buffer], origin));
    fuel::charge(&mut guest, fuel::CALL + fuel::moved(size.max(0) as usize))?;
    Ok(size)
}
