//! The imports that send a message, and that tell a message or a callback from a client's command.

use bytes::Bytes;
use sha2::{Digest, Sha256};
use wasmtime::Linker;

use super::{Guest, deliver, parts, window};
use crate::engine::SlotRule;
use crate::error::Stop;
use crate::executor::FirstTurn;
use crate::state::{Entry, GuestState};
use crate::{Outgoing, abi, fuel};

/// The longest message: its key, payload, sending key and token together.
const MAX_LETTER_BYTES: usize = 256 << 10;
/// The longest key and sending key, as for a client, and the longest cause.
const MAX_ROUTING_KEY_BYTES: usize = 65_536;
const MAX_NAME_BYTES: usize = 64;
/// What a message's row holds besides those.
const ROW_BYTES: usize = 128;
/// The fuel for reading and writing the outbox's head, and writing the row.
const SEND: u64 = fuel::READ + 2 * fuel::WRITE;
const HASHED_BYTE: u64 = 2;

/// The kind of a destination in another keyspace.
const FOREIGN: u32 = 1;

/// The flags that `send_for` takes beside the kind: a workflow's step, one that passes a full outbox, and a turn.
const STEP: u32 = 0x100;
const ALWAYS: u32 = 0x200;
const TURN: u32 = 0x400;

const TOO_LARGE: u32 = 2;
const INVALID_NAME: u32 = 3;
/// The result for a turn's letter without a key, if the command is to take that turn. Otherwise it is invalid.
const TURN_FOLLOWS: u32 = 6;

/// The buffers of a message, as pointers and lengths: its destination, key, payload, sending key and token.
type Buffers = [(u32, u32); 5];
const BUFFER_NAMES: [&str; 5] = [
    "a message's destination",
    "a message's key",
    "a message's payload",
    "a message's sending key",
    "a message's token",
];

pub(super) fn link(linker: &mut Linker<GuestState>, slots: SlotRule) -> wasmtime::Result<()> {
    let rule = slots.clone();
    let plain = move |guest: Guest<'_>, kind, a, a_len, b, b_len, c, c_len, d, d_len, e, e_len| {
        send(guest, &rule, None, kind, [(a, a_len), (b, b_len), (c, c_len), (d, d_len), (e, e_len)])
    };
    let caused = move |guest: Guest<'_>,
                       cause,
                       len,
                       kind,
                       a,
                       a_len,
                       b,
                       b_len,
                       c,
                       c_len,
                       d,
                       d_len,
                       e,
                       e_len| {
        let buffers = [(a, a_len), (b, b_len), (c, c_len), (d, d_len), (e, e_len)];
        send(guest, &slots, Some((cause, len)), kind, buffers)
    };
    linker.func_wrap(abi::IMPORT_MODULE, abi::SEND, plain)?;
    linker.func_wrap(abi::IMPORT_MODULE, abi::SEND_FOR, caused)?;
    linker.func_wrap(abi::IMPORT_MODULE, abi::ORIGIN, origin).map(drop)
}

fn send(
    mut guest: Guest<'_>,
    slots: &SlotRule,
    cause: Option<(u32, u32)>,
    kind: u32,
    buffers: Buffers,
) -> wasmtime::Result<u32> {
    guest.data().writing(abi::SEND)?;
    fuel::charge(&mut guest, fuel::CALL)?;
    let fuel = guest.get_fuel()?;
    let (memory, state) = parts(&mut guest)?;
    let memory = &*memory;
    let read = |what, (ptr, len)| window(memory, what, ptr, len).map(|range| &memory[range]);
    let [to, key, payload, from, token] =
        std::array::from_fn(|place| read(BUFFER_NAMES[place], buffers[place]));
    let own_cause = cause.map(|cause| read("a message's cause", cause)).transpose()?;
    let (to, key, payload, from, token) = (to?, key?, payload?, from?, token?);
    let flags = cause.map_or(0, |_| kind & (STEP | ALWAYS | TURN));
    let kind = kind & !flags;
    if kind > 2 || (flags & TURN != 0 && kind != 0) {
        return Err(Stop::bad_call(format!("`send`: unknown kind of destination {kind}")));
    }
    let bytes = key.len() + payload.len() + from.len() + token.len();
    let cause_bytes = own_cause.map_or(0, <[u8]>::len);
    if bytes > MAX_LETTER_BYTES
        || key.len().max(from.len()).max(cause_bytes) > MAX_ROUTING_KEY_BYTES
    {
        return Ok(TOO_LARGE);
    }
    if flags & TURN != 0 && key.is_empty() && matches!(state.job.first_turn, FirstTurn::Offered) {
        state.job.first_turn = FirstTurn::Asked(Bytes::copy_from_slice(token));
        return Ok(TURN_FOLLOWS);
    }
    let Some(to) = name_of(kind, to).filter(|_| !key.is_empty()) else { return Ok(INVALID_NAME) };
    let cause = match own_cause {
        // Another keyspace does not answer a repeat, so a plugin has to ask for that.
        Some([]) if kind != FOREIGN => &state.job.cause[..],
        other => other.unwrap_or_default(),
    };
    // A request's body may have the time in it, and is still the same request.
    let parts =
        [cause, &[kind as u8], to.as_bytes(), key, if kind == FOREIGN { payload } else { &[] }];
    let subject = (!cause.is_empty()).then(|| hash_of(&parts));
    let hashed = subject.map_or(0, |_| parts.iter().map(|part| part.len()).sum());
    let left = fuel::pay(fuel, SEND + fuel::moved(bytes) + HASHED_BYTE * hashed as u64, state)?;
    let identity = subject.map(|subject| {
        let repeats = state.repeats.entry(subject).and_modify(|count| *count += 1).or_default();
        *hash_of(&[&subject, &repeats.to_le_bytes()]).first_chunk().expect("a hash is longer")
    });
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
        hops: state.job.origin.as_ref().map_or((flags & ALWAYS != 0).into(), |(_, hops)| *hops),
        generation: call.generation,
        time_ms: call.time_ms,
        entropy: entropy.chain_update(state.sends.to_le_bytes()).finalize().into(),
        takes_response: own_cause.is_some(),
        is_step: flags & (STEP | TURN) != 0 && !token.is_empty(),
        is_turn: flags & TURN != 0,
        trace: state.job.trace(),
        identity,
    };
    state.sends += 1;
    let result = state.job.storage.send(outgoing).map_err(Stop::storage)?;
    guest.set_fuel(left).map(|()| result)
}

fn hash_of(parts: &[&[u8]]) -> [u8; 32] {
    let add = |hash: Sha256, part: &&[u8]| {
        hash.chain_update((part.len() as u32).to_le_bytes()).chain_update(part)
    };
    parts.iter().fold(Sha256::new_with_prefix(abi::SEND_FOR), add).finalize().into()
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
