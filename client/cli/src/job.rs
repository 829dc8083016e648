//! A child process that gets this program's signals, and can be stopped.
//!
//! It leads a process group, so that signals reach its own children too. If stdin is a terminal it
//! stays in this program's group instead, since only that group may read the terminal.

use std::{
    io::{self, IsTerminal},
    os::unix::process::ExitStatusExt,
    time::Duration,
};

use futures::{
    StreamExt,
    stream::{self, BoxStream, SelectAll},
};
use rustix::process::{Pid, Signal, kill_process, kill_process_group, test_kill_process_group};
use tokio::{
    process::{Child, Command},
    signal::unix::{self, SignalKind},
    time::{sleep, timeout},
};

/// Shells report a process that a signal has ended as this plus the signal's number.
const SIGNALLED: i32 = 128;
/// After a signal to end, the child's own children get this long before they are killed.
const LEFTOVER_GRACE: Duration = Duration::from_secs(30);
const LEFTOVER_INTERVAL: Duration = Duration::from_millis(20);

pub struct Job {
    child: Child,
    /// The child's own process group, if it has one.
    group: Option<Pid>,
    to_forward: SelectAll<BoxStream<'static, Signal>>,
    was_told_to_end: bool,
}

impl Job {
    pub fn start(mut command: Command) -> io::Result<Self> {
        let has_group = !io::stdin().is_terminal();
        if has_group {
            command.process_group(0);
        }
        #[cfg(target_os = "linux")]
        die_with_parent(&mut command);
        let mut to_forward = stream::select_all([catch(Signal::TERM)?]);
        let child = command.kill_on_drop(true).spawn()?;
        // Caught only now, so that the child inherits those that are ignored, as under `nohup`.
        to_forward.extend([catch(Signal::HUP)?, catch(Signal::USR1)?, catch(Signal::USR2)?]);
        // A terminal sends these to all of this program's group itself.
        let from_keyboard = [catch(Signal::INT)?, catch(Signal::QUIT)?];
        if has_group {
            to_forward.extend(from_keyboard);
            // Ctrl-Z would suspend this program, and leave the child running.
            drop(catch(Signal::TSTP)?);
        }
        Ok(Self {
            group: pid_of(&child).filter(|_| has_group),
            child,
            to_forward,
            was_told_to_end: false,
        })
    }

    /// Gives the child's exit code. After a signal to end it also waits for the child's group, because a
    /// shell ends at once while its commands still clean up.
    pub async fn finish(&mut self) -> io::Result<u8> {
        let code = self.wait().await?;
        if let Some(group) = self.group.filter(|_| self.was_told_to_end) {
            let emptied = async {
                while test_kill_process_group(group).is_ok() {
                    sleep(LEFTOVER_INTERVAL).await;
                }
            };
            if timeout(LEFTOVER_GRACE, emptied).await.is_err() {
                self.send(Signal::KILL);
            }
        }
        Ok(code)
    }

    /// Forwards signals until the child ends, and gives its exit code. It is cancel-safe.
    async fn wait(&mut self) -> io::Result<u8> {
        let status = loop {
            tokio::select! {
                status = self.child.wait() => break status?,
                Some(signal) = self.to_forward.next() => {
                    self.was_told_to_end |= ![Signal::USR1, Signal::USR2].contains(&signal);
                    self.send(signal);
                }
            }
        };
        Ok(status.code().unwrap_or(SIGNALLED + status.signal().unwrap_or(0)) as u8)
    }

    /// Sends SIGTERM, and SIGKILL once the child has ended or `grace` is over.
    pub async fn stop(mut self, grace: Duration) {
        self.send(Signal::TERM);
        let _ = timeout(grace, self.wait()).await;
        self.send(Signal::KILL);
        let _ = self.wait().await;
    }

    fn send(&self, signal: Signal) {
        // The processes may have ended.
        let _ = match (self.group, pid_of(&self.child)) {
            (Some(group), _) => kill_process_group(group, signal),
            (None, Some(child)) => kill_process(child, signal),
            (None, None) => Ok(()),
        };
    }
}

fn pid_of(child: &Child) -> Option<Pid> {
    Pid::from_raw(child.id()?.try_into().ok()?)
}

/// The deliveries of a signal. Its default action stays off even if the stream is dropped.
fn catch(signal: Signal) -> io::Result<BoxStream<'static, Signal>> {
    let mut caught = unix::signal(SignalKind::from_raw(signal.as_raw()))?;
    Ok(stream::poll_fn(move |context| caught.poll_recv(context)).map(move |()| signal).boxed())
}

#[cfg(target_os = "linux")]
fn die_with_parent(command: &mut Command) {
    use rustix::process::set_parent_process_death_signal;
    let ask = || set_parent_process_death_signal(Some(Signal::KILL)).map_err(io::Error::from);
    // SAFETY: the closure makes one system call, and neither allocates nor takes a lock.
    unsafe { command.pre_exec(ask) };
}
