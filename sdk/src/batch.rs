//! The module's entry points: loops that fetch a command, execute it and respond.

use std::sync::Once;

use crate::imports::{self, Backend};
use crate::timers::{Scopes, failing};
use crate::wake::AFTER_FAILURE;
use crate::{
    Buffer, Context, Failure, Layout, Migrate, Migration, Response, StateMachine, Wake, codes, heap,
};

/// The macro's options, as constants, so that a module has no code for those that it does not use.
pub trait Options {
    /// The option `layout`.
    const LAYOUT: Option<Layout>;
    /// None unless the machine implements `Timers`.
    const TIMERS: Option<Scopes> = None;
    /// Whether the clean image gets free heap. A reused instance keeps the memory that it has grown.
    const RESERVES_HEAP: bool = false;

    /// The layout that gets the wakes. An interpreter knows it only at run time.
    #[inline(always)]
    fn layout() -> Option<Layout> {
        Self::LAYOUT
    }
}

/// The body of the export `apply`.
pub fn apply<M: StateMachine, O: Options>() {
    reserve_heap::<O>();
    run_batch(imports::exchange_placed, |command, place| {
        let mut context = Context::new(Backend::new(), Some(place));
        prepare::<O>(&mut context)?;
        M::apply(&context, command)
    });
}

/// The same with the option `wake`.
pub fn apply_or_wake<M: StateMachine + Wake, O: Options>() {
    reserve_heap::<O>();
    run_batch(imports::exchange_placed, |command, place| {
        let mut context = Context::new(Backend::new(), Some(place));
        // Checking the length first saves nearly all commands a host call.
        if command.len() <= AFTER_FAILURE.len() && imports::is_wake() {
            return match O::layout() {
                Some(layout) => layout.wake::<M>(&mut context, command),
                None => M::__dispatch(&context, command),
            };
        }
        prepare::<O>(&mut context)?;
        M::apply(&context, command)
    });
}

/// Only `apply` and `query` run on the image, and each must find the same heap on a new instance.
#[inline(always)]
fn reserve_heap<O: Options>() {
    if O::RESERVES_HEAP {
        heap::reserve_once();
    }
}

#[inline(always)]
fn prepare<O: Options>(context: &mut Context<'_>) -> Result<(), Failure> {
    O::LAYOUT.map_or(Ok(()), |layout| layout.prepare(context))
}

/// The body of the export `query`. A query's `Place` is fetched lazily, because fetching it makes
/// the host treat the answer as time-dependent.
pub fn query<M: StateMachine, O: Options>() {
    reserve_heap::<O>();
    let next =
        |answer: &[u8], request: &mut Vec<u8>| imports::exchange(answer, request).then_some(());
    run_batch(next, |request, ()| {
        let mut context = Context::new(Backend::new(), None);
        prepare::<O>(&mut context)?;
        let timers = O::TIMERS.and_then(|scopes| failing::list(scopes, &context, request));
        timers.unwrap_or_else(|| M::query(&context, request))
    });
}

/// The body of the export `migrate`.
pub fn migrate<M: Migrate>() {
    run_batch(imports::exchange_placed, |command, place| match Migration::parse(command) {
        Some(migration) => {
            M::migrate(&Context::new(Backend::new(), Some(place)), &migration)?;
            Ok(Response::empty())
        }
        None => Err(Failure::new(codes::MALFORMED, "the host's request to migrate is unknown")),
    });
}

/// The same for a plugin with a numbered layout.
pub fn migrate_layout(layout: &Layout) {
    run_batch(imports::exchange_placed, |request, place| {
        layout.migrate(&Context::new(Backend::new(), Some(place)), request)?;
        Ok(Response::empty())
    });
}

/// The body of the export `raftkv_validate_config`.
pub fn validate_config(problem_of: fn(&[u8]) -> Option<String>) {
    run_batch(imports::exchange_placed, |config, _| match problem_of(config) {
        Some(problem) => Err(Failure::new(codes::MALFORMED, problem)),
        None => Ok(Response::empty()),
    });
}

/// Runs the work of one [`init!`](crate::init!).
pub fn initialise(work: fn()) {
    send_panics_to_the_host();
    work();
    heap::reserve(usize::MAX);
}

/// Pulls commands with `next`, which is given the response to the one before.
fn run_batch<P>(
    next: impl Fn(&[u8], &mut Vec<u8>) -> Option<P>,
    run: impl Fn(&[u8], P) -> Result<Response, Failure>,
) {
    send_panics_to_the_host();
    let mut command = Buffer::new();
    let mut response = Response::empty();
    while let Some(place) = next(response.as_bytes(), &mut command) {
        response = run(&command, place).unwrap_or_else(|failure| {
            imports::fail(&failure);
            Response::empty()
        });
    }
}

/// A panic in WebAssembly is a mere trap; this way its text reaches the caller and the log.
fn send_panics_to_the_host() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        std::panic::set_hook(Box::new(|panic| {
            let message = panic.payload_as_str().unwrap_or("a panic without a text");
            // The standard library's own text and place would not tell the author what to change.
            let has_no_clock = message.starts_with("time not implemented");
            #[cfg(feature = "objects")]
            if let Some(call) = crate::object::describe_call() {
                // The message comes last, because a long one is cut.
                imports::abort(&match panic.location().filter(|_| !has_no_clock) {
                    Some(place) => format!("{call}, at {place}: {message}"),
                    None => format!("{call}: a plugin has no clock: use cx.now()"),
                });
            }
            if has_no_clock {
                imports::abort("a plugin has no clock: use context.time_ms() instead of now()");
            }
            match panic.location() {
                Some(place) => imports::abort(&format!("{message} ({place})")),
                None => imports::abort(message),
            }
        }));
    });
}
