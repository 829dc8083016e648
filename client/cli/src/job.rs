//! Runs a command, and all processes that it starts, for no longer than a lock is held.
//!
//! The command's parent is a second process of this program, the `supervisor`. It stops the command's
//! process `tree` when this process is killed, or no longer tells it that the lease goes on.
//!
//! *Invariant:* a [`Report`] is made after the tree was seen to be empty, or names its survivors. Only
//! `--leave-daemons` lifts this.

mod link;
pub mod supervisor;
mod terminal;
mod tree;

use std::{
    env, io,
    os::{fd::AsRawFd, unix::net::UnixStream},
    path::PathBuf,
    time::Duration,
};

use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use raft_kv_client::Lock;
use rustix::{
    io::{FdFlags, fcntl_setfd},
    process::Signal,
};
use tokio::{
    process::Command,
    signal::unix::{self, SignalKind},
    time::sleep,
};

use crate::args;
pub use link::{End, Report};
use link::{Link, News, Order, Terms, now};
use tree::Tree;

const TOKEN_VARIABLE: &str = "RAFT_KV_FENCING_TOKEN";
/// These are forwarded as SIGTERM is. They are caught only after a child has started, so that it
/// inherits those that are ignored, as under `nohup`.
const OTHER_SIGNALS: [Signal; 5] =
    [Signal::HUP, Signal::INT, Signal::QUIT, Signal::USR1, Signal::USR2];
/// The supervisor hears of a renewal or a loss at least this soon.
const MAX_INTERVAL: Duration = Duration::from_millis(200);

/// Runs the command to its end. An error means that it has not started.
///
/// `on_wait` gets the names of the processes that keep the lock held after the command has ended.
pub async fn run(lock: &Lock, asked: &args::Lock, on_wait: impl Fn(&str)) -> io::Result<Report> {
    let (ours, theirs) = UnixStream::pair()?;
    fcntl_setfd(&theirs, FdFlags::empty())?;
    let mut link = Link::new(ours)?;
    let mut command = Command::new(own_program()?);
    command
        .arg0(env!("CARGO_BIN_NAME"))
        .arg(supervisor::ARGUMENT)
        .arg(theirs.as_raw_fd().to_string());
    command.args(&asked.command).env(TOKEN_VARIABLE, lock.token().to_string());
    let mut tree = Tree::adopting();
    let mut signals = stream::select_all([catch(Signal::TERM)?]);
    let mut supervisor = command.spawn()?;
    drop(theirs);
    for signal in OTHER_SIGNALS {
        signals.push(catch(signal)?);
    }
    if !terminal::is_shared() {
        // Ctrl-Z would suspend this program, and leave the command running.
        drop(catch(Signal::TSTP)?);
    }
    // The clock is read first, so that a pause here shortens the lease.
    let until = || now() + lock.time_left();
    // A lock that cannot be renewed counts as lost at least this long before its lease ends.
    let grace = asked.ttl / 10;
    link.send(&Terms { until: until(), grace, leave_daemons: asked.leave_daemons }).await;
    let report = loop {
        let order = tokio::select! {
            news = link.receive::<News>() => match news {
                Some(News::WaitingFor(names)) => {
                    on_wait(&names);
                    continue;
                }
                Some(News::Ended(report)) => break Some(report),
                None => break None,
            },
            Some(signal) = signals.next() => Order::Forward(signal.as_raw()),
            () = sleep(MAX_INTERVAL.min(asked.ttl / 50)) => Order::RunUntil(until()),
        };
        link.send(&order).await;
    };
    drop(supervisor.wait().await);
    Ok(match report {
        Some(report) => report,
        None => {
            // The supervisor was killed, and this process has adopted its children.
            let survivors = tree.stop(grace).await;
            Report { end: End::Exited(tree::code_of(Signal::KILL.as_raw())), survivors }
        }
    })
}

/// On Linux it is found even if an upgrade has replaced its file during the wait for the lock.
fn own_program() -> io::Result<PathBuf> {
    let running = PathBuf::from("/proc/self/exe");
    if running.exists() {
        return Ok(running);
    }
    env::current_exe().or_else(|error| env::args_os().next().map(PathBuf::from).ok_or(error))
}

/// The deliveries of a signal. Its default action stays off even if the stream is dropped.
fn catch(signal: Signal) -> io::Result<BoxStream<'static, Signal>> {
    let mut caught = unix::signal(SignalKind::from_raw(signal.as_raw()))?;
    Ok(stream::poll_fn(move |context| caught.poll_recv(context)).map(move |()| signal).boxed())
}
