//! Runs many seeds in parallel.
//!
//! A failing seed is printed and ends the run with exit code 101. Reproduce it with `--seeds 1
//! --from SEED`.

use std::{
    num::ParseIntError,
    process::ExitCode,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use clap::Parser;

use crate::{Options, Summary, bugs};

/// A run of this many seeds must cover every kind of event.
const SEEDS_FOR_ALL: u64 = 2000;

/// Runs simulated clusters under faults, one for each seed, and checks their invariants.
#[derive(Parser)]
#[command(args_override_self = true)]
struct Arguments {
    #[command(flatten)]
    options: Options,
    /// Number of seeds [default: 100, or no limit with --seconds].
    #[arg(long)]
    seeds: Option<u64>,
    /// Begin no seed after this many seconds.
    #[arg(long = "seconds", value_name = "SECONDS", value_parser = seconds_from_now)]
    until: Option<Instant>,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Seeds that run at once.
    #[arg(long, default_value_t = thread::available_parallelism().map_or(1, usize::from))]
    threads: usize,
    /// A bug to plant.
    #[arg(long, value_parser = |name: &str| bugs::find(name).ok_or("tests/sim/src/bugs.rs lists the bugs"))]
    bug: Option<&'static str>,
}

fn seconds_from_now(text: &str) -> Result<Instant, ParseIntError> {
    Ok(Instant::now() + Duration::from_secs(text.parse::<u32>()?.into()))
}

/// Runs seeds until one fails or none is left. Returns the failing seed.
fn work(next: &AtomicU64, end: u64, arguments: &Arguments, sum: &Mutex<Summary>) -> Option<u64> {
    let (options, bug) = (arguments.options, arguments.bug);
    loop {
        let seed = next.fetch_add(1, Ordering::Relaxed);
        if seed >= end || arguments.until.is_some_and(|until| Instant::now() >= until) {
            return None;
        }
        let run = move || {
            bugs::plant(bug);
            let mut summary = crate::mail::run(seed);
            summary += crate::transactions::run(seed);
            summary += crate::run(seed, options);
            summary
        };
        let thread = thread::Builder::new().name(format!("seed {seed}")).spawn(run);
        match thread.expect("a thread can be started").join() {
            Ok(summary) => *sum.lock().expect("nobody panics with it") += summary,
            Err(_) => {
                // Stops the other threads.
                next.store(end, Ordering::Relaxed);
                return Some(seed);
            }
        }
    }
}

pub(crate) fn run() -> ExitCode {
    let arguments = Arguments::parse();
    let seeds = arguments.seeds.unwrap_or(arguments.until.map_or(100, |_| u32::MAX.into()));
    let started = Instant::now();
    let (from, end) = (arguments.from, arguments.from.saturating_add(seeds));
    let (next, sum) = (AtomicU64::new(from), Mutex::new(Summary::default()));
    let failed: Vec<u64> = thread::scope(|scope| {
        let spawn = |_| scope.spawn(|| work(&next, end, &arguments, &sum));
        let workers: Vec<_> = (0..arguments.threads.max(1)).map(spawn).collect();
        workers.into_iter().filter_map(|worker| worker.join().expect("it catches all")).collect()
    });
    let seconds = started.elapsed().as_secs_f64();
    let sum = *sum.lock().expect("nobody panics with it");
    let rate = sum.seeds as f64 / seconds;
    println!("seeds from {from} on for {seconds:.1} s, {rate:.0} a second");
    println!("in all: {sum}");
    let Options { nodes, groups, steps } = arguments.options;
    for seed in &failed {
        println!(
            "seed {seed} failed: raft-lite-sim --seeds 1 --from {seed} --nodes {nodes} \
             --groups {groups} --steps {steps}"
        );
    }
    let missing = sum.missing();
    if failed.is_empty() && sum.seeds >= SEEDS_FOR_ALL && !missing.is_empty() {
        println!("none of these: {}", missing.join(", "));
        return ExitCode::from(101);
    }
    if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(101) }
}
