//! Storms from many seeds, on all processors.
//!
//! A seed that breaks something ends the run with exit code 101 and is named; run
//! with `--seeds 1 --from SEED`, it does so again.

use std::{
    env,
    process::ExitCode,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use crate::{Options, Summary, bugs};

const USAGE: &str = "usage: raft-lite-sim [--seeds N | --seconds N] [--from SEED] [--steps N] \
                     [--nodes N] [--groups N] [--threads N] [--bug NAME]";

/// So many seeds have some of everything: else the storms are not what they should be.
const SEEDS_FOR_ALL: u64 = 2000;

struct Arguments {
    options: Options,
    seeds: u64,
    /// No seed is begun after this.
    until: Option<Instant>,
    from: u64,
    threads: usize,
    bug: Option<&'static str>,
}

fn parse() -> Option<Arguments> {
    let threads = thread::available_parallelism().map_or(1, usize::from);
    let mut parsed = Arguments {
        options: Options::default(),
        seeds: 100,
        until: None,
        from: 0,
        threads,
        bug: None,
    };
    let mut arguments = env::args().skip(1);
    while let Some(name) = arguments.next() {
        let value = arguments.next()?;
        if name == "--bug" {
            parsed.bug = Some(bugs::find(&value)?);
            continue;
        }
        let number = value.parse::<u64>().ok()?;
        match name.as_str() {
            "--seeds" => parsed.seeds = number,
            "--seconds" => {
                parsed.seeds = u32::MAX.into();
                parsed.until = Some(Instant::now().checked_add(Duration::from_secs(number))?);
            }
            "--from" => parsed.from = number,
            "--steps" => parsed.options.steps = number,
            "--nodes" => parsed.options.nodes = number.max(1),
            "--groups" => parsed.options.groups = number.max(1),
            "--threads" => parsed.threads = number.max(1) as usize,
            _ => return None,
        }
    }
    Some(parsed)
}

/// Runs one seed after the other until one fails, or none is left. Gives the one that failed.
fn work(next: &AtomicU64, end: u64, arguments: &Arguments, sum: &Mutex<Summary>) -> Option<u64> {
    let (options, bug) = (arguments.options, arguments.bug);
    loop {
        let seed = next.fetch_add(1, Ordering::Relaxed);
        if seed >= end || arguments.until.is_some_and(|until| Instant::now() >= until) {
            return None;
        }
        let run = move || {
            bugs::plant(bug);
            crate::run(seed, options)
        };
        let thread = thread::Builder::new().name(format!("seed {seed}")).spawn(run);
        match thread.expect("a thread can be started").join() {
            Ok(summary) => *sum.lock().expect("nobody panics with it") += summary,
            Err(_) => {
                // The others need not go on.
                next.store(end, Ordering::Relaxed);
                return Some(seed);
            }
        }
    }
}

/// Does what the program was started for.
pub(crate) fn run() -> ExitCode {
    let Some(arguments) = parse() else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    let started = Instant::now();
    let (from, end) = (arguments.from, arguments.from + arguments.seeds);
    let (next, sum) = (AtomicU64::new(from), Mutex::new(Summary::default()));
    let failed: Vec<u64> = thread::scope(|scope| {
        let spawn = |_| scope.spawn(|| work(&next, end, &arguments, &sum));
        let workers: Vec<_> = (0..arguments.threads).map(spawn).collect();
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
