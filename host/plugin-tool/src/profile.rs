//! Shows where a plugin's calls use their fuel.
//!
//! The fuel of each method is exact. That of functions is estimated from samples: a sample is the stack of a call
//! that is run again, and stopped after a chosen amount of fuel. Calls are deterministic, so the module needs no
//! special build, and its fuel is the same as on a node.

mod flame_graph;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use std::{fmt, mem};

use raft_kv_sandbox::{
    Backtrace, Call, Executor, HostError, Limits, MemoryStorage, PluginEngine, PluginModule, Trace,
    Tracer,
};
use serde::Serialize;

use crate::commands::Command;
use crate::start::Start;

/// The most commands that are run, and the most queries.
const MAX_CALLS: usize = 1_000;
/// Each round runs all calls again, and takes this many samples of them.
const SAMPLES_PER_ROUND: u64 = 200;
const MAX_ROUNDS: u64 = 10;
/// Functions that the text lists.
const SHOWN_FUNCTIONS: usize = 20;
/// Stands for the function of a sample that has no frame of the author's.
const OUTSIDE: &str = "(SDK and runtime)";
/// 2⁶⁴ divided by the golden ratio. Its multiples spread evenly, and never fall in step with calls that repeat.
const GOLDEN_STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// The workload of a profile.
pub struct Plan<'a> {
    /// The plugin.
    pub module: &'a PluginModule,
    /// Its commands, each run once, in order.
    pub commands: &'a [Command],
    /// Queries of the state that they leave.
    pub queries: &'a [Command],
    /// The state before the first command.
    pub start: &'a Start,
    /// No further round of samples begins after this time.
    pub time: Duration,
}

/// The calls of one method, or of an export if the plugin has no objects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct MethodFuel {
    pub method: String,
    pub calls: u64,
    /// Of all its calls.
    pub fuel: u64,
}

/// The samples in which one function was running.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct FunctionSamples {
    pub function: String,
    /// It was the innermost of the author's functions. So this includes its use of the SDK and the standard library.
    pub own: u64,
    /// It was anywhere on the stack.
    pub total: u64,
}

/// The fuel of a workload. Its text has a table of methods and a table of functions.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Profile {
    /// The fuel of all calls.
    pub fuel: u64,
    /// By falling fuel.
    pub methods: Vec<MethodFuel>,
    /// Each sample stands for an equal share of the fuel.
    pub samples: u64,
    /// By falling own samples.
    pub functions: Vec<FunctionSamples>,
    /// Calls at the end of the workload that were left out.
    pub skipped_calls: usize,
    /// How to get the names of functions, if the module lacks them.
    pub advice: Option<&'static str>,
    /// The samples of each stack: its method, and then its functions from the outermost on.
    #[serde(skip)]
    stacks: BTreeMap<Vec<String>, u64>,
}

/// Profiles a plugin. Timers and the handlers of messages are not run.
///
/// # Errors
/// If this machine cannot run it. A call that fails counts like any other.
pub fn run(engine: &PluginEngine, plan: &Plan<'_>) -> Result<Profile, HostError> {
    let until = Instant::now() + plan.time;
    let commands = plan.commands.iter().take(MAX_CALLS).map(|command| (command, false));
    let queries = plan.queries.iter().take(MAX_CALLS).map(|query| (query, true));
    let calls = commands.chain(queries).zip(1..);
    let calls = Vec::from_iter(
        calls.map(|((line, is_query), number)| (plan.start.call(line, number), is_query)),
    );
    let tracer = Tracer::new(engine)?;
    let (limits, storage) = (plan.start.limits, plan.start.storage.clone());
    let mut runner = Runner { tracer, module: plan.module, limits, storage };
    let weighed = calls.iter().map(|call| runner.run(call, None).map(|it| (it.method, it.fuel)));
    let weighed = weighed.collect::<Result<Vec<_>, _>>()?;
    let mut profile = Profile::of_calls(&weighed);
    profile.skipped_calls = plan.commands.len() + plan.queries.len() - calls.len();
    let mut functions = BTreeMap::new();
    for round in (0..MAX_ROUNDS).take_while(|round| *round == 0 || Instant::now() < until) {
        runner.storage.clone_from(&plan.start.storage);
        let (points, mut start) = (points(round, profile.fuel), 0_u64);
        for (call, (method, fuel)) in calls.iter().zip(&weighed) {
            let within = points.iter().filter(|point| (start..start + fuel).contains(*point));
            for backtrace in runner.sample(call, within.map(|point| point - start))? {
                profile.add(method, &backtrace, &mut functions);
            }
            start += fuel;
        }
    }
    profile.functions = functions.into_values().collect();
    profile.functions.sort_by_key(|function| Reverse((function.own, function.total)));
    Ok(profile)
}

/// A round's places within all the fuel, in order.
fn points(round: u64, fuel: u64) -> Vec<u64> {
    let place =
        |number: u64| (u128::from(number.wrapping_mul(GOLDEN_STEP)) * u128::from(fuel)) >> 64;
    let numbers = round * SAMPLES_PER_ROUND..(round + 1) * SAMPLES_PER_ROUND;
    let mut points = Vec::from_iter(numbers.map(|number| place(number) as u64));
    points.sort_unstable();
    points
}

/// Runs calls, each with whether it is a query, on one state.
struct Runner<'a> {
    tracer: Tracer,
    module: &'a PluginModule,
    limits: Limits,
    storage: MemoryStorage,
}

impl Runner<'_> {
    /// The outcome says whether the call has changed the state.
    fn run(
        &mut self,
        (call, is_query): &(Call, bool),
        stop_at: Option<u64>,
    ) -> Result<Trace<bool>, HostError> {
        let Runner { tracer, module, limits, storage } = self;
        tracer.trace(module, stop_at, |executor: &mut Executor, module: &PluginModule| {
            let (calls, lent) = (vec![call.clone()], Box::new(mem::take(storage)));
            let (back, has_written) = if *is_query {
                (executor.query(module, limits, None, calls, lent)?.storage, false)
            } else {
                let outcome = executor.apply(module, limits, calls, lent)?;
                (outcome.storage, outcome.results.iter().all(Result::is_ok))
            };
            *storage =
                MemoryStorage::back(back).expect("the executor gives back what it was given");
            Ok(has_written)
        })
    }

    /// The call's stack after each of these rising amounts of fuel. The call then takes effect, once.
    fn sample(
        &mut self,
        call: &(Call, bool),
        amounts: impl Iterator<Item = u64>,
    ) -> Result<Vec<Backtrace>, HostError> {
        let (mut stacks, mut has_written) = (Vec::new(), false);
        for amount in amounts {
            // Fuel is checked at calls and loops, so a call can reach its end with too little.
            if has_written {
                stacks.push(Backtrace::default());
                continue;
            }
            let trace = self.run(call, Some(amount))?;
            has_written = trace.outcome;
            stacks.push(trace.backtrace);
        }
        if !has_written {
            self.run(call, None)?;
        }
        Ok(stacks)
    }
}

impl Profile {
    /// A profile without samples, from each call's method and fuel.
    fn of_calls(calls: &[(String, u64)]) -> Profile {
        let mut methods: BTreeMap<&str, MethodFuel> = BTreeMap::new();
        for (method, fuel) in calls {
            let new = || MethodFuel { method: method.clone(), ..MethodFuel::default() };
            let sum = methods.entry(method).or_insert_with(new);
            sum.calls += 1;
            sum.fuel += fuel;
        }
        let mut methods = Vec::from_iter(methods.into_values());
        methods.sort_by_key(|method| Reverse(method.fuel));
        Profile {
            fuel: methods.iter().map(|method| method.fuel).sum(),
            methods,
            ..Profile::default()
        }
    }

    fn add(
        &mut self,
        method: &str,
        backtrace: &Backtrace,
        functions: &mut BTreeMap<String, FunctionSamples>,
    ) {
        self.samples += 1;
        self.advice = self.advice.or(backtrace.advice());
        let mut names =
            Vec::from_iter(backtrace.frames().iter().rev().map(|frame| &*frame.function));
        if names.is_empty() {
            names.push(OUTSIDE);
        }
        for name in BTreeSet::from_iter(names.iter().copied()) {
            let new =
                || FunctionSamples { function: name.to_owned(), ..FunctionSamples::default() };
            let samples = functions.entry(name.to_owned()).or_insert_with(new);
            samples.total += 1;
            samples.own += u64::from(names.last() == Some(&name));
        }
        // A recursion goes back to its first frame.
        let mut folded: Vec<&str> = Vec::new();
        for name in names {
            folded.truncate(folded.iter().position(|outer| *outer == name).unwrap_or(folded.len()));
            folded.push(name);
        }
        let stack = [method].into_iter().chain(folded).map(str::to_owned).collect();
        *self.stacks.entry(stack).or_default() += 1;
    }

    /// A flame graph as an SVG file: a bar for each function above its caller, as wide as its share of the fuel.
    pub fn flame_graph(&self) -> String {
        flame_graph::draw(&self.stacks)
    }
}

fn percent(part: u64, whole: u64) -> f64 {
    100.0 * part as f64 / whole.max(1) as f64
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:>7} {:>8} {:>14} {:>12}  METHOD", "SHARE", "CALLS", "FUEL", "PER CALL")?;
        for MethodFuel { method, calls, fuel } in &self.methods {
            let (share, each) = (percent(*fuel, self.fuel), fuel / calls);
            writeln!(f, "{share:>5.1} % {calls:>8} {fuel:>14} {each:>12}  {method}")?;
        }
        if self.skipped_calls > 0 {
            let skipped = self.skipped_calls;
            writeln!(
                f,
                "{skipped} calls were left out: a profile runs {MAX_CALLS} commands and as many queries"
            )?;
        }
        if let Some(advice) = self.advice {
            return write!(f, "\n{advice}");
        }
        writeln!(f, "\n{:>7} {:>8}  FUNCTION", "SELF", "TOTAL")?;
        for FunctionSamples { function, own, total } in self.functions.iter().take(SHOWN_FUNCTIONS)
        {
            let [own, total] = [own, total].map(|part| percent(*part, self.samples));
            writeln!(f, "{own:>5.1} % {total:>6.1} %  {function}")?;
        }
        write!(
            f,
            "estimated from {} samples; SELF includes the SDK and the standard library",
            self.samples
        )
    }
}

#[cfg(test)]
mod tests {
    use quick_xml::{Reader, events::Event};

    use super::*;
    use crate::testing::engine;

    /// The first command on a state spins once in `light`. Later ones also spin three times in a function whose
    /// name needs escapes. It ends by returning, so that late samples let it succeed.
    const MODULE: &str = r#"(module (@custom "raftkv" "name=test\nversion=0.1.0\nabi=1\n")
        (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
        (import "raftkv_v1" "get" (func $get (param i32 i32 i32 i32) (result i64)))
        (import "raftkv_v1" "put" (func $put (param i32 i32 i32 i32)))
        (memory (export "memory") 1)
        (func $spin (local $i i32)
          (loop $again (br_if $again
            (i32.ne (local.tee $i (i32.add (local.get $i) (i32.const 1))) (i32.const 5000)))))
        (func $light (call $spin))
        (func $heavy (@name "<a::Sum<[u8; 32]> as &B>::of") (call $spin) (call $spin) (call $spin))
        (func $run
          (if (i64.lt_s (call $next (i32.const 4096) (i32.const 4096)) (i64.const 0)) (then return))
          (call $light)
          (if (i64.ge_s (call $get (i32.const 0) (i32.const 1) (i32.const 0) (i32.const 0)) (i64.const 0))
            (then (call $heavy)))
          (call $put (i32.const 0) (i32.const 1) (i32.const 0) (i32.const 1)))
        (export "apply" (func $run))
        (export "query" (func $run)))"#;
    const HEAVY: &str = "<a::Sum<[u8; 32]> as &B>::of";

    #[test]
    fn fuel_is_exact_by_method_and_close_by_function() {
        let module = PluginModule::compile(engine(), &wat::parse_str(MODULE).unwrap()).unwrap();
        let (commands, start) = (vec![Command::new("a".into()); 3], Start::default());
        let time = Duration::from_secs(600);
        let plan = Plan { module: &module, commands: &commands, queries: &[], start: &start, time };
        let profile = run(engine(), &plan).unwrap();

        let calls = commands.iter().zip(1..).map(|(command, index)| command.call(index)).collect();
        let mut executor = Executor::new(engine(), raft_kv_sandbox::Reuse::Keep).unwrap();
        let fuel = executor
            .apply(&module, &start.limits, calls, Box::new(start.storage.clone()))
            .unwrap()
            .fuel;
        assert_eq!(profile.methods, [MethodFuel { method: "apply".to_owned(), calls: 3, fuel }]);

        assert_eq!(profile.samples, MAX_ROUNDS * SAMPLES_PER_ROUND);
        assert_eq!(profile.functions.iter().map(|it| it.own).sum::<u64>(), profile.samples);
        assert_eq!(profile.functions[0].function, "spin");
        for (name, expected) in [("light", 100.0 / 3.0), (HEAVY, 200.0 / 3.0)] {
            let found = profile.functions.iter().find(|it| it.function == name).unwrap();
            assert!((percent(found.total, profile.samples) - expected).abs() < 2.0, "{profile}");
        }

        let svg = profile.flame_graph();
        let mut reader = Reader::from_str(&svg);
        while !matches!(reader.read_event().unwrap(), Event::Eof) {}
        assert_eq!(svg.matches("<title>&lt;a::Sum&lt;[u8; 32]&gt; as &amp;B&gt;::of:").count(), 1);
    }
}
