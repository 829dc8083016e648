//! Reads and writes JSON by its type, in one pass.
//!
//! The checks in `../src/checks.ts` define the result. A plan either gives the same or gives up, as it does for every
//! wrong value, and then they decide. So all messages are theirs.

mod marks;
mod number;
mod parse;
mod plan;
mod read;
mod text;
mod time;
mod write;

pub use self::marks::Marks;
pub use self::parse::parse;
pub use self::plan::{Plan, define, register};
pub use self::read::Loss;
pub use self::text::{append, plain_len};
pub use self::time::TIMES_MS;
use crate::js::{Js, Result};

pub const MAX_SAFE_INTEGER: f64 = 9_007_199_254_740_991.0;
/// A plan gives up below this depth, to stay within the stack's reserve.
const MAX_DEPTH: usize = 40;

/// `Codec` in `../src/checks.ts`: a plan, and the library's functions for when it gives up.
pub struct Codec {
    pub plan: &'static Plan,
    pub read: Js,
    pub write: Js,
}

impl Codec {
    pub fn new(codec: Js) -> Result<Self> {
        let plan = Plan::at(&codec.member("plan")?);
        Ok(Self { plan, read: codec.member("read")?, write: codec.member("write")? })
    }

    pub fn decode(&self, json: &[u8], loss: Loss) -> Result {
        self.plan.read(json, loss, None).map_or_else(|| self.read.call(&[Js::string(json)]), Ok)
    }

    pub fn encode(&self, value: &Js) -> Result<String> {
        self.plan.write(value, None).map_or_else(|| self.encode_slowly(value), Ok)
    }

    pub fn encode_slowly(&self, value: &Js) -> Result<String> {
        Ok(self.write.call(std::slice::from_ref(value))?.text())
    }
}

pub fn read([plan, json]: &[Js; 2]) -> Result {
    Ok(json
        .with_bytes(|json| Plan::at(plan).read(json, Loss::Allowed, None))
        .unwrap_or(Js::UNDEFINED))
}

pub fn write([plan, value]: &[Js; 2]) -> Result {
    Ok(Plan::at(plan).write(value, None).map_or(Js::UNDEFINED, Js::string))
}

/// The language's own objects, from before the author's code could replace them.
struct Builtins {
    object: Js,
    array: Js,
    /// It also keeps the shape of dates alive.
    date: Js,
    get_time: Js,
    /// The function `BigInt`.
    bigint: Js,
}

thread_local! {
    static BUILTINS: std::cell::Cell<Option<&'static Builtins>> = const { std::cell::Cell::new(None) };
}

pub fn start() {
    let date = Js::date(0.0);
    let Ok(get_time) = date.member("getTime") else { unreachable!("the context has dates") };
    let Ok(bigint) = Js::bigint(0).member("constructor") else { unreachable!("it has BigInt") };
    let builtins = Builtins { object: Js::object(), array: Js::array(&[]), date, get_time, bigint };
    BUILTINS.set(Some(Box::leak(Box::new(builtins))));
}

#[inline(always)]
fn builtins() -> &'static Builtins {
    BUILTINS.get().expect("a program is loaded")
}

#[inline(always)]
fn time_of(date: &Js) -> Option<f64> {
    builtins().get_time.call_on(date, &[]).ok()?.as_number()
}
