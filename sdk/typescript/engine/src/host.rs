//! The functions that the library calls: `Host` in `../src/host.ts`. The library checks beforehand that
//! the running call may use them.

use std::cell::{Cell, RefCell};

use chacha20::ChaCha20Rng;
use chacha20::rand_core::{Rng, SeedableRng};
use raft_kv_sdk::Level;
use raft_kv_sdk::object::__private::{self as sdk, CX, workflow};
use raft_kv_sdk::prelude::{DateTime, Utc, Uuid};
use rquickjs::{Ctx, Function, Object, Result};

use crate::js::{Js, iterator};
use crate::object::{Json, table};
use crate::{class, codec, draws, program, tables};

const LEVELS: [Level; 4] = [Level::Error, Level::Warn, Level::Info, Level::Debug];

/// The phase in which the program is running.
#[derive(Clone, Copy)]
pub enum Phase {
    /// QuickJS is being set up.
    Setup,
    /// The top level of its modules, in the plugin tool.
    Load,
    Call,
    Step,
}

thread_local! {
    static PHASE: Cell<Phase> = const { Cell::new(Phase::Call) };
    /// The lines that were logged while loading, for the plugin tool.
    pub static LOADING_LOG: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
    /// The image has none, so each call seeds its own.
    static GENERATOR: RefCell<Option<ChaCha20Rng>> = const { RefCell::new(None) };
}

pub fn during<R>(phase: Phase, work: impl FnOnce() -> R) -> R {
    let before = PHASE.replace(phase);
    let result = work();
    PHASE.set(before);
    result
}

/// Whether the log's time and entropy are available. `what` names the caller in messages.
fn is_in_call(what: &str) -> bool {
    match PHASE.get() {
        Phase::Call => return true,
        Phase::Setup => {}
        Phase::Load => {
            log(1, format!("{what} is used while the plugin loads, where it is constant"))
        }
        Phase::Step => {
            crate::abort(&format!("a step depends on its row alone: it cannot use {what}"))
        }
    }
    false
}

pub fn now_ms() -> f64 {
    draws::note(draws::TIME);
    if is_in_call("the time") {
        CX.now().timestamp_millis() as f64 + draws::SHIFT_MS.get()
    } else {
        0.0
    }
}

/// A random number for `crypto`.
pub fn random() -> f64 {
    draw(draws::SECRET)
}

/// 53 random bits, as a number from 0 to below 1.
fn draw(source: u8) -> f64 {
    draws::note(source);
    let (has_entropy, mut bytes) = (is_in_call("Math.random()"), [0; 8]);
    let bits = match workflow::fill_random(&mut bytes) {
        true => u64::from_le_bytes(bytes),
        false => generate(has_entropy),
    };
    (bits >> 11) as f64 / (1_u64 << 53) as f64
}

fn generate(has_entropy: bool) -> u64 {
    GENERATOR.with_borrow_mut(|generator| {
        let generator = generator.get_or_insert_with(|| {
            let mut seed = [0; 32];
            if has_entropy {
                sdk::with_fixed_entropy(|| getrandom::fill(&mut seed))
                    .expect("the SDK gives the log's entropy");
            }
            ChaCha20Rng::from_seed(seed)
        });
        generator.next_u64()
    })
}

/// Discards the constant-seeded generator that was used during loading.
pub fn forget_generator() {
    GENERATOR.take();
    draws::take();
}

fn log(level: usize, line: String) {
    match PHASE.get() {
        Phase::Load => LOADING_LOG.with_borrow_mut(|lines| {
            if !lines.contains(&line) {
                lines.push(line);
            }
        }),
        _ if workflow::is_replaying() => {}
        _ => crate::log(LEVELS[level], &line),
    }
}

/// The first parser is the faster one, and the second accepts more.
pub fn parse_time(text: &str) -> Option<f64> {
    let time = DateTime::parse_from_rfc3339(text).or_else(|_| text.parse());
    Some(time.ok()?.timestamp_millis() as f64)
}

fn set_timer(name: String, time_ms: f64, method: usize, values: Vec<Option<String>>) {
    let method = &program::running().methods[method];
    let time = DateTime::from_timestamp_millis(time_ms as i64).unwrap_or(DateTime::<Utc>::MAX_UTC);
    CX.timer(name).at(time).__call(method.name, |writer| {
        let arguments = method.arguments.iter().zip(values);
        let mut given = arguments.filter_map(|(name, value)| Some((name, value?)));
        given.try_for_each(|(name, value)| writer.stored(name, &Json::new(value)))
    });
}

pub fn functions<'js>(ctx: &Ctx<'js>) -> Result<Object<'js>> {
    let host = Object::new(ctx.clone())?;
    macro_rules! add {
        ($($name:literal => $function:expr,)*) => {
            $(host.set($name, Function::new(ctx.clone(), $function)?)?;)*
        };
    }
    add! {
        "declare" => |json: String| program::declare(&json),
        "log" => log,
        "warn" => |problem: String| sdk::warn(&problem),
        "isOwnWork" => sdk::is_own_work,
        "exists" => sdk::exists,
        "takeDraws" => draws::take,
        "shiftTime" => |ms: f64| draws::SHIFT_MS.set(ms),
        "random" => || draw(draws::RANDOM),
        "uuid" => || {
            draws::note(draws::SECRET);
            CX.uuid().to_string()
        },
        "parseUuid" => |text: String| Uuid::try_parse(&text).ok().map(|uuid| uuid.to_string()),
        "parseTime" => |text: String| parse_time(&text),
        "key" => || CX.key(),
        "caller" => || CX.caller(),
        "config" => || String::from_utf8_lossy(&CX.config()).into_owned(),
        "emit" => |json: String| CX.emit(Json::new(json)),
        "deleteObject" => || CX.delete(),
        "setTimer" => set_timer,
        "cancelTimer" => |name: String| CX.timer(name).cancel(),
        "due" => |name: String| CX.due(&name).map(|time| time.timestamp_millis() as f64),
        "isEmpty" => |place: usize| table(place).is_empty(),
        "mail" => crate::mail::functions,
        "visitors" => crate::visitors::functions,
        "workflows" => crate::workflows::functions,
    }
    for (name, function) in [
        ("serve", Js::function(class::serve)),
        ("define", Js::function(codec::define)),
        ("plan", Js::function(codec::register)),
        ("parse", Js::function(codec::parse)),
        ("read", Js::function(codec::read)),
        ("write", Js::function(codec::write)),
        ("addTable", Js::function(tables::add)),
        ("get", Js::function(tables::get)),
        ("has", Js::function(tables::has)),
        ("set", Js::function(tables::set)),
        ("delete", Js::function(tables::delete)),
        ("clear", Js::function(tables::clear)),
        ("count", Js::function(tables::count)),
        ("declareIterators", Js::function(iterator::declare)),
        ("endIterator", Js::function(iterator::end)),
        ("rows", Js::function(tables::rows)),
        ("storeEdits", Js::function(tables::store_edits)),
        ("index", Js::function(crate::indexes::read)),
    ] {
        host.set(name, function.into_value(ctx))?;
    }
    Ok(host)
}
