//! `raft-kv-client`: the command line of a cluster.
//!
//! `args` defines the commands, and `commands` runs them with a `remote` and a `printer`; `json` and `text`
//! format the results. Results go to stdout; errors and progress go to stderr.
//! The program ends quietly if the reader closes stdout early, unless the output is of no use in part.

mod args;
mod commands;
mod etcd;
mod failure;
mod job;
mod json;
mod printer;
mod progress;
mod remote;
mod retry;
mod sorter;
mod text;
mod top;

use std::{
    env,
    ffi::OsString,
    io::{BufWriter, Write},
    process::ExitCode,
};

use raft_kv_client::scripting::{asks_for_json, usage_message};
use raft_kv_text::{Escaping, escape_json, to_stderr};

use args::{Args, Output};
use failure::{Exit, Failure, Result};
use printer::Printer;
use progress::Progress;
use remote::Remote;
use retry::Retry;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments: Vec<OsString> = env::args_os().collect();
    if arguments.get(1).is_some_and(|first| first == job::supervisor::ARGUMENT) {
        return job::supervisor::run(&arguments[2..])
            .await
            .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }
    let args = match Args::read(&arguments) {
        Ok(args) => args,
        Err(error) if error.use_stderr() && asks_for_json(&arguments) => {
            return report(
                &Failure::BadUsage(usage_message(&error)),
                Output::Json,
                &Retry::default(),
            );
        }
        Err(error) if error.use_stderr() => {
            to_stderr(&error);
            return ExitCode::from(Exit::BadUsage as u8);
        }
        Err(error) => error.exit(),
    };
    let (output, needs_whole_output) = (args.output, args.command.needs_whole_output());
    let (progress, retry) = (Progress::hidden(), Retry::of(&args.command));
    let out = BufWriter::new(progress.stdout());
    let out: Box<dyn Write> = match commands::is_verbatim(&args.command) {
        true => Box::new(out),
        false => Box::new(Escaping(out)),
    };
    let mut printer = Printer { output, progress: progress.clone(), out };
    let result = tokio::select! {
        // The command goes first, so that the spinner's delay starts after stdin has been read.
        biased;
        result = commands::run(args, &retry, &mut printer) => result,
        never = progress.animate() => match never {},
    };
    progress.clear();
    // Output written before a failure is still delivered.
    let mut delivered = printer.out.flush();
    if needs_whole_output {
        delivered = delivered.and_then(|()| progress::sync_stdout());
    }
    match result.and(delivered.map_err(Failure::from)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(Failure::CommandExited(code)) => ExitCode::from(code),
        Err(Failure::Output(error)) if needs_whole_output => {
            report(&Failure::Cut(error), output, &retry)
        }
        Err(failure) if failure.is_broken_pipe() => ExitCode::SUCCESS,
        Err(failure) => report(&failure, output, &retry),
    }
}

fn report(failure: &Failure, output: Output, retry: &Retry) -> ExitCode {
    match output {
        Output::Text => to_stderr(&failure.text()),
        Output::Json => to_stderr(&escape_json(&retry.json(failure).to_string())),
    }
    ExitCode::from(failure.exit() as u8)
}
