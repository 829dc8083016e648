//! WASI without an operating system: the log's time and entropy, and standard output as log lines.
//!
//! Outside a command, as in an initialiser, time and entropy are constants, since a language's runtime asks
//! for both when it starts.

use sha2::{Digest, Sha256};
use wasmtime::{FuncType, Linker, Val, ValType};

use super::{Guest, parts, window};
use crate::error::{FailureKind, Stop};
use crate::fuel::{self, charge};
use crate::state::{Call, GuestState, Phase};
use crate::wasi;

const SUCCESS: u32 = 0;
const BAD_DESCRIPTOR: u32 = 8;
const NOT_SUPPORTED: u32 = 52;
const STDOUT: u32 = 1;
const STDERR: u32 = 2;
const NANOS_PER_MS: u64 = 1_000_000;
/// The time outside a command. Go's runtime refuses 0.
const TIME_OF_START_MS: u64 = 1;
/// An `fdstat`: a character device that may be written.
const TERMINAL: [u8; 24] = *b"\x02\0\0\0\0\0\0\0\x40\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0";

pub(super) fn link(linker: &mut Linker<GuestState>) -> wasmtime::Result<()> {
    for (name, params) in wasi::FUNCTIONS {
        let params =
            params.chars().map(|kind| if kind == 'l' { ValType::I64 } else { ValType::I32 });
        let ty = FuncType::new(linker.engine(), params, [ValType::I32]);
        let code = match name {
            "args_get" | "environ_get" | "sched_yield" => SUCCESS,
            // It ends the search for opened folders.
            "fd_prestat_get" => BAD_DESCRIPTOR,
            _ => NOT_SUPPORTED,
        };
        linker.func_new(wasi::MODULE, name, ty, move |mut guest, _, results| {
            results[0] = Val::I32(code.cast_signed());
            charge(&mut guest, fuel::CALL)
        })?;
    }
    linker
        .allow_shadowing(true)
        .func_wrap(wasi::MODULE, "args_sizes_get", no_strings)?
        .func_wrap(wasi::MODULE, "environ_sizes_get", no_strings)?
        .func_wrap(wasi::MODULE, "clock_res_get", clock_res_get)?
        .func_wrap(wasi::MODULE, "clock_time_get", clock_time_get)?
        .func_wrap(wasi::MODULE, "random_get", random_get)?
        .func_wrap(wasi::MODULE, "fd_fdstat_get", fd_fdstat_get)?
        .func_wrap(wasi::MODULE, "fd_write", fd_write)?
        .func_wrap(wasi::MODULE, "poll_oneoff", poll_oneoff)?
        .func_wrap(wasi::MODULE, "proc_exit", proc_exit)?
        .allow_shadowing(false);
    Ok(())
}

fn store(guest: &mut Guest<'_>, place: u32, bytes: &[u8]) -> wasmtime::Result<u32> {
    let (memory, _) = parts(guest)?;
    let target = window(memory, "the result of a WASI function", place, bytes.len() as u32)?;
    memory[target].copy_from_slice(bytes);
    Ok(SUCCESS)
}

/// The running call, whose result now depends on its context.
fn context(state: &mut GuestState) -> Option<&Call> {
    let is_running = state.phase == Phase::Running;
    state.job.asked_context |= is_running;
    state.call().filter(|_| is_running)
}

fn no_strings(mut guest: Guest<'_>, count: u32, size: u32) -> wasmtime::Result<u32> {
    charge(&mut guest, fuel::CALL)?;
    store(&mut guest, count, &[0; 4])?;
    store(&mut guest, size, &[0; 4])
}

fn clock_res_get(mut guest: Guest<'_>, _clock: u32, place: u32) -> wasmtime::Result<u32> {
    charge(&mut guest, fuel::CALL)?;
    store(&mut guest, place, &NANOS_PER_MS.to_le_bytes())
}

fn clock_time_get(mut guest: Guest<'_>, _: u32, _: u64, place: u32) -> wasmtime::Result<u32> {
    charge(&mut guest, fuel::CALL)?;
    let time_ms = context(guest.data_mut()).map_or(TIME_OF_START_MS, |call| call.time_ms);
    store(&mut guest, place, &time_ms.saturating_mul(NANOS_PER_MS).to_le_bytes())
}

fn random_get(mut guest: Guest<'_>, buf: u32, len: u32) -> wasmtime::Result<u32> {
    let buffer = window(parts(&mut guest)?.0, "random_get", buf, len)?;
    charge(&mut guest, fuel::CALL + fuel::RANDOM_BLOCK * u64::from(len.div_ceil(32)))?;
    let (memory, state) = parts(&mut guest)?;
    let seed = context(state).map_or([0; 32], |call| call.seed.bytes());
    for chunk in memory[buffer].chunks_mut(32) {
        let block = Sha256::new_with_prefix(seed).chain_update(state.random_blocks.to_le_bytes());
        chunk.copy_from_slice(&block.finalize()[..chunk.len()]);
        state.random_blocks += 1;
    }
    Ok(SUCCESS)
}

fn fd_fdstat_get(mut guest: Guest<'_>, descriptor: u32, place: u32) -> wasmtime::Result<u32> {
    charge(&mut guest, fuel::CALL)?;
    if descriptor > STDERR { Ok(BAD_DESCRIPTOR) } else { store(&mut guest, place, &TERMINAL) }
}

fn fd_write(
    mut guest: Guest<'_>,
    descriptor: u32,
    list: u32,
    count: u32,
    place: u32,
) -> wasmtime::Result<u32> {
    charge(&mut guest, fuel::CALL)?;
    let level = match descriptor {
        STDOUT => 2,
        STDERR => 1,
        _ => return Ok(BAD_DESCRIPTOR),
    };
    let list = window(parts(&mut guest)?.0, "fd_write", list, count.saturating_mul(8))?;
    let mut written = 0_u32;
    for at in list.step_by(8) {
        let (memory, _) = parts(&mut guest)?;
        let number = |at: usize| u32::from_le_bytes(std::array::from_fn(|byte| memory[at + byte]));
        let (start, len) = (number(at), number(at + 4));
        let text = window(memory, "fd_write", start, len)?;
        charge(&mut guest, fuel::CALL + u64::from(len))?;
        let lines =
            parts(&mut guest)?.0[text.clone()].iter().filter(|byte| **byte == b'\n').count();
        charge(&mut guest, fuel::CALL * lines as u64)?;
        let (memory, state) = parts(&mut guest)?;
        state.print(level, &memory[text]);
        written = written.saturating_add(len);
    }
    store(&mut guest, place, &written.to_le_bytes())
}

fn poll_oneoff(_: u32, _: u32, _: u32, _: u32) -> wasmtime::Result<u32> {
    Err(Stop::bad_call(
        "a plugin cannot sleep or wait, since time stands still in a call: use `wake_at`",
    ))
}

fn proc_exit(code: u32) -> wasmtime::Result<()> {
    Err(Stop::plugin(
        FailureKind::Panic,
        format!("it exited with code {code}; its log may say why"),
    ))
}
