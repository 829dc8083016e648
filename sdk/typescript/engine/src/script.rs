//! QuickJS: compiles and loads the program, and calls the library's hooks.

use std::cell::{Cell, OnceCell};
use std::{hint, mem};

use raft_kv_sdk::{Context, Failure, QueryContext, Response, StateMachine};
use rquickjs::context::intrinsic::{
    Date, Json, MapSet, Promise, Proxy, RegExp, RegExpCompiler, TypedArrays, WeakRef,
};
use rquickjs::function::IntoArgs;
use rquickjs::{
    CaughtError, Ctx, FromJs, Function, Module, Object, Runtime, Value, WriteOptions, qjs,
};

use crate::globals::zones;
use crate::host::{self, Phase};
use crate::{codec, jobs, js, program};

/// The stack in linear memory, as `build.rs` sets it.
const STACK_BYTES: usize = 160 << 10;
/// QuickJS throws a `RangeError`, which names its line, when only this much of it is left. That is before the
/// host's limit on recursion.
const STACK_RESERVE_BYTES: usize = 16 << 10;
/// Free heap in the image. A call that grows the memory costs the next one a new instance.
const FREE_HEAP_BYTES: usize = 1 << 20;
/// A call allocates this much before cycles are collected, which walks the whole heap.
const GARBAGE_BYTES: usize = 4 << 20;
/// The bundle's name in stack traces.
const BUNDLE: &str = "plugin.js";
/// The global under which the library finds the engine's functions, and adds its hooks.
const HOST: &str = "__raftkv";

/// Without `eval`: a library that compiles code on first use would do so in every call.
type Language = (Date, RegExpCompiler, RegExp, Json, Proxy, MapSet, TypedArrays, Promise, WeakRef);

thread_local! {
    static SHARED: OnceCell<Object<'static>> = const { OnceCell::new() };
    /// The exception that ends the call.
    static THROWN: Cell<Option<Value<'static>>> = const { Cell::new(None) };
}

/// Calls a hook of the library. An exception ends the call as a panic does.
pub fn hook<R: FromJs<'static>>(name: &str, arguments: impl IntoArgs<'static>) -> R {
    let shared = shared();
    let result = shared.get::<_, Function<'_>>(name).and_then(|hook| hook.call(arguments));
    result.unwrap_or_else(|error| crate::abort(&explain(&shared, error)))
}

/// Ends the call as a panic does.
pub fn abort(_: js::Thrown) -> ! {
    crate::abort(&explain(&shared(), rquickjs::Error::Exception))
}

/// The author's frames at the exception that has ended the call, or else at its trap. The host asks for them
/// after a rerun. The interpreter's frames are still in memory then, since a trap unwinds nothing.
pub fn frames() -> String {
    // SAFETY: the context and its runtime are never freed.
    unsafe {
        let runtime = qjs::JS_GetRuntime(js::ctx().as_raw().as_ptr());
        // The trap may have come at the stack's limit, or within a collection of cycles.
        qjs::JS_SetMaxStackSize(runtime, 0);
        qjs::JS_SetGCThreshold(runtime, !0);
    }
    hook("frames", (THROWN.take(),))
}

fn shared() -> Object<'static> {
    SHARED.with(|shared| shared.get().cloned()).expect("a program is loaded")
}

/// An exception with its place in the author's files.
fn explain(shared: &Object<'static>, error: rquickjs::Error) -> String {
    let caught = CaughtError::from_error(shared.ctx(), error);
    let thrown = match &caught {
        CaughtError::Exception(exception) => exception.clone().into_value(),
        CaughtError::Value(value) => value.clone(),
        CaughtError::Error(error) => return error.to_string(),
    };
    THROWN.set(Some(thrown.clone()));
    let explained = shared.get::<_, Function<'_>>("explain").and_then(|hook| hook.call((thrown,)));
    explained.unwrap_or_else(|_| caught.to_string())
}

/// The machine of a module that has no program yet.
pub struct Builder;

impl StateMachine for Builder {
    /// Loads time zones and bytecode. The response is the interface, and then the lines that were logged.
    fn apply(_: &Context<'_>, mut payload: &[u8]) -> Result<Response, Failure> {
        zones::load(&mut payload).ok_or_else(|| failure("the time zones are malformed"))?;
        let (runtime, shared) = host::during(Phase::Setup, start).map_err(failure)?;
        SHARED.with(|cell| _ = cell.set(shared.clone()));
        let loaded = host::during(Phase::Load, || {
            // SAFETY: the plugin tool passes on what `query` answered.
            let module = unsafe { Module::load(shared.ctx().clone(), payload) }?;
            module.eval()?.1.finish::<()>()?;
            jobs::run(shared.ctx().clone())
        });
        loaded.map_err(|error| failure(explain(&shared, error)))?;
        host::forget_generator();
        runtime.run_gc();
        runtime.set_gc_threshold(runtime.memory_usage().malloc_size as usize + GARBAGE_BYTES);
        mem::forget(runtime);
        drop(hint::black_box(Vec::<u8>::with_capacity(FREE_HEAP_BYTES)));
        let lines = host::LOADING_LOG.take().join("\n");
        Ok(format!("{}\n{lines}", program::get().interface).into())
    }

    /// Compiles JavaScript. Bytecode leaves neither the source nor the parser's garbage in the image.
    fn query(_: &QueryContext<'_>, source: &[u8]) -> Result<Response, Failure> {
        let context =
            host::during(Phase::Setup, || rquickjs::Context::custom::<Compiler>(&runtime()?));
        context.map_err(failure)?.with(|ctx| {
            let options = WriteOptions { strip_source: true, ..WriteOptions::default() };
            let module = Module::declare(ctx.clone(), BUNDLE, source);
            let bytecode = module.and_then(|module| module.write(options));
            bytecode
                .map(Response::from)
                .map_err(|error| failure(CaughtError::from_error(&ctx, error)))
        })
    }
}

type Compiler = (rquickjs::context::intrinsic::Eval, RegExpCompiler, Promise);

fn failure(problem: impl ToString) -> Failure {
    Failure::new(1, problem.to_string())
}

fn runtime() -> rquickjs::Result<Runtime> {
    let runtime = Runtime::new()?;
    runtime.set_max_stack_size(STACK_BYTES - STACK_RESERVE_BYTES);
    Ok(runtime)
}

fn start() -> rquickjs::Result<(Runtime, Object<'static>)> {
    let runtime = runtime()?;
    runtime.set_host_promise_rejection_tracker(Some(Box::new(jobs::track)));
    let context = rquickjs::Context::custom::<Language>(&runtime)?;
    // SAFETY: the context is never dropped, and a module has one thread. Its lock is not taken, since a
    // gradual step enters it again from within a method.
    let ctx: Ctx<'static> = unsafe {
        qjs::JS_AddIntrinsicAToB(context.as_raw().as_ptr());
        Ctx::from_raw(context.as_raw())
    };
    mem::forget(context);
    js::start(&ctx);
    codec::start();
    let shared = host::functions(&ctx)?;
    shared.set("natives", crate::globals::natives(&ctx)?)?;
    shared.set("runJobs", Function::new(ctx.clone(), jobs::run)?)?;
    ctx.globals().set(HOST, shared.clone())?;
    Ok((runtime, shared))
}
