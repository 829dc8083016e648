//! The process between `lock` and its command. It has no other children, so each of its descendants
//! belongs to the command.

use std::{
    ffi::OsString,
    io,
    os::{
        fd::{FromRawFd, RawFd},
        unix::{net::UnixStream, process::CommandExt},
    },
    process::Command,
    time::Duration,
};

use futures::{StreamExt, stream::BoxStream};
use rustix::{
    io::Errno,
    process::{Pid, Signal, setpgid},
};
use tokio::time::sleep;

use super::{
    OTHER_SIGNALS, catch,
    link::{End, Link, News, Order, Report, Terms, now},
    terminal::{self, Terminal},
    tree::{INTERVAL, Tree},
};

/// The first argument of a supervisor. The socket's descriptor and the command follow.
pub const ARGUMENT: &str = "--supervise-for-lock";
/// Processes that outlive the command are named, or after an interruption get SIGTERM, after this time:
/// a `tee` is about to end anyway.
const LEFTOVER_PAUSE: Duration = Duration::from_secs(1);
/// They get SIGKILL this long after an interrupted command has ended.
const LEFTOVER_GRACE: Duration = Duration::from_secs(30);

struct Supervisor {
    terms: Terms,
    tree: Tree,
    terminal: Option<Terminal>,
    children: BoxStream<'static, Signal>,
    was_told_to_end: bool,
}

/// `None` if `lock` has not started this process, or is gone.
pub async fn run(arguments: &[OsString]) -> Option<()> {
    let [socket, program, arguments @ ..] = arguments else { return None };
    let socket: RawFd = socket.to_str()?.parse().ok()?;
    // SAFETY: the first call shows that the descriptor is open. `lock` has passed it for this use alone.
    let socket = unsafe {
        (libc::fcntl(socket, libc::F_SETFD, libc::FD_CLOEXEC) == 0)
            .then(|| UnixStream::from_raw_fd(socket))
    };
    let mut link = Link::new(socket?).ok()?;
    let terms: Terms = link.receive().await?;
    let unstarted = |end| Report { end, survivors: None };
    let report = if now() >= terms.until {
        unstarted(End::LockLost)
    } else {
        match Supervisor::start(Command::new(program).args(arguments), terms) {
            Ok(supervisor) => supervisor.finish(&mut link).await,
            Err(error) => unstarted(End::NotStarted(
                error.raw_os_error().unwrap_or(Errno::INVAL.raw_os_error()),
            )),
        }
    };
    link.send(&News::Ended(report)).await;
    Some(())
}

impl Supervisor {
    fn start(command: &mut Command, terms: Terms) -> io::Result<Self> {
        let (mut tree, children) = (Tree::adopting(), catch(Signal::CHILD)?);
        let has_group = !terminal::is_shared();
        if has_group {
            command.process_group(0);
        }
        #[cfg(target_os = "linux")]
        die_with_parent(command);
        // Signals come through `lock`, also those that a service manager sends to all processes.
        drop(catch(Signal::TERM)?);
        let child = Pid::from_child(&command.spawn()?);
        drop(OTHER_SIGNALS.map(catch));
        tree.set_command(child, has_group);
        let terminal = has_group.then(|| Terminal::open(child)).flatten();
        // A signal that kills or suspends the group of `lock` must spare this process.
        _ = setpgid(None, None);
        Ok(Supervisor { terms, tree, terminal, children, was_told_to_end: false })
    }

    async fn finish(mut self, link: &mut Link) -> Report {
        let (mut ended_at, mut stopping_since, mut has_named) = (None, None, false);
        let (end, survivors) = loop {
            let is_empty = self.tree.reap();
            if let Some(code) = self.tree.exit_code {
                let since = |at: &mut Option<_>| now().saturating_sub(*at.get_or_insert_with(now));
                if is_empty {
                    break (End::Exited(code), None);
                } else if self.was_told_to_end || self.tree.was_interrupted {
                    let stopping = since(&mut stopping_since);
                    if stopping >= LEFTOVER_GRACE {
                        break (End::Exited(code), self.tree.kill().await);
                    }
                    // A second signal would cut their clean-up short.
                    if stopping >= LEFTOVER_PAUSE && !self.was_told_to_end {
                        self.forward(Signal::TERM);
                    }
                } else if self.terms.leave_daemons {
                    break (End::Exited(code), None);
                } else if !has_named && since(&mut ended_at) >= LEFTOVER_PAUSE {
                    has_named = true;
                    link.send(&News::WaitingFor(self.tree.names().join(", "))).await;
                }
            }
            if let Some(terminal) = &self.terminal {
                self.tree.stopped_by.take_if(|signal| terminal.resume(*signal));
            }
            let is_polling = stopping_since.is_some() || self.tree.stopped_by.is_some();
            if !self.wait(link, is_polling).await {
                break (End::LockLost, self.tree.stop(self.terms.grace).await);
            }
        };
        Report { end, survivors }
    }

    /// Waits for an order or a change of a child. Gives whether the command may go on.
    async fn wait(&mut self, link: &mut Link, is_polling: bool) -> bool {
        let left = self.terms.until.saturating_sub(now());
        tokio::select! {
            // A renewal may be waiting.
            biased;
            order = link.receive::<Order>() => match order {
                Some(Order::RunUntil(until)) => self.terms.until = until,
                Some(Order::Forward(number)) => {
                    self.forward(Signal::from_named_raw(number).unwrap_or(Signal::TERM));
                }
                None => return false,
            },
            () = sleep(if is_polling { left.min(INTERVAL) } else { left }) => return !left.is_zero(),
            _ = self.children.next(), if !left.is_zero() => {}
        }
        true
    }

    fn forward(&mut self, signal: Signal) {
        let has_ended = self.tree.exit_code.is_some();
        if [Signal::HUP, Signal::USR1, Signal::USR2].contains(&signal) {
            self.tree.signal_command(signal);
        } else if [Signal::INT, Signal::QUIT].contains(&signal)
            && (has_ended || terminal::is_shared())
        {
            // The keyboard has sent it to the command's group, which may well go on. A shell's background
            // processes ignore it, so SIGTERM follows once the command has ended.
            self.tree.was_interrupted |= has_ended;
            self.tree.signal_other_groups(signal);
        } else {
            self.was_told_to_end = true;
            self.tree.signal_and_resume(signal);
        }
    }
}

#[cfg(target_os = "linux")]
fn die_with_parent(command: &mut Command) {
    use rustix::process::set_parent_process_death_signal;
    let ask = || set_parent_process_death_signal(Some(Signal::KILL)).map_err(io::Error::from);
    // SAFETY: the closure makes one system call, and neither allocates nor takes a lock.
    unsafe { command.pre_exec(ask) };
}
