//! Finds, signals and reaps the processes of a command.
//!
//! On Linux this process adopts orphans, so no process leaves the tree by `setsid` or a double fork, and
//! the tree is empty exactly when there is no child. Elsewhere only the command and its group are known.

#[cfg(target_os = "linux")]
mod linux;

use std::time::Duration;

use rustix::process::{
    Pid, Signal, WaitOptions, kill_process, kill_process_group, test_kill_process_group, wait,
};
use tokio::time::{Instant, sleep};

use super::terminal::own_group;
#[cfg(target_os = "linux")]
use linux::{adopt_orphans, descendants};

pub(super) const INTERVAL: Duration = Duration::from_millis(10);
/// A process that SIGKILL has not ended by then belongs to another user, or waits for a device.
const KILLED_WITHIN: Duration = Duration::from_secs(5);
const NAMES_SHOWN: usize = 10;
const INTERRUPTS: [Signal; 4] = [Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM];

struct Member {
    pid: Pid,
    group: i32,
    name: String,
}

#[derive(Default)]
pub(super) struct Tree {
    /// Whether this process's descendants are exactly the command's processes.
    adopts: bool,
    command: Option<Pid>,
    has_group: bool,
    /// The group that the command has started in.
    group: i32,
    pub exit_code: Option<u8>,
    /// Whether a signal has ended the command, or its exit code says that it ended on one.
    pub was_interrupted: bool,
    /// The signal that has last suspended the command.
    pub stopped_by: Option<i32>,
}

/// The exit code by which shells report that a signal has ended a process.
pub(super) fn code_of(signal: i32) -> u8 {
    (128 + signal) as u8
}

impl Tree {
    /// Call it before the first child is started.
    pub(super) fn adopting() -> Self {
        Tree { adopts: adopt_orphans(), ..Tree::default() }
    }

    pub(super) fn set_command(&mut self, command: Pid, has_group: bool) {
        (self.command, self.has_group) = (Some(command), has_group);
        self.group = if has_group { command.as_raw_nonzero().get() } else { own_group() };
    }

    /// Notes the children that have ended or stopped, and gives whether the tree is known to be empty.
    pub(super) fn reap(&mut self) -> bool {
        loop {
            match wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
                Ok(Some((pid, status)))
                    if Some(pid) == self.command && self.exit_code.is_none() =>
                {
                    self.stopped_by = status.stopping_signal();
                    let code = status.exit_status().map(|code| code as u8);
                    self.exit_code = code.or(status.terminating_signal().map(code_of));
                    self.was_interrupted = status.terminating_signal().is_some()
                        || INTERRUPTS.iter().any(|signal| code == Some(code_of(signal.as_raw())));
                }
                Ok(Some(_)) => {}
                Ok(None) => return false,
                Err(_) => break,
            }
        }
        self.adopts
            || self
                .command
                .is_some_and(|leader| !self.has_group || test_kill_process_group(leader).is_err())
    }

    /// Sends SIGTERM, and SIGKILL after `grace`. Describes the survivors, if any.
    pub(super) async fn stop(&mut self, grace: Duration) -> Option<String> {
        let deadline = Instant::now() + grace;
        self.signal_and_resume(Signal::TERM);
        while !self.reap() && Instant::now() < deadline {
            sleep(INTERVAL).await;
        }
        self.kill().await
    }

    /// Repeats SIGKILL, since processes may fork meanwhile. Describes the survivors, if any.
    pub(super) async fn kill(&mut self) -> Option<String> {
        let deadline = Instant::now() + KILLED_WITHIN;
        while !self.reap() {
            if Instant::now() >= deadline {
                let names = self.names().join(", ");
                return Some(if names.is_empty() {
                    "they cannot be listed".to_owned()
                } else {
                    names
                });
            }
            self.signal_and_resume(Signal::KILL);
            sleep(INTERVAL).await;
        }
        None
    }

    /// Signals each process once. A suspended one has to run to act on it.
    pub(super) fn signal_and_resume(&self, signal: Signal) {
        let members = self.members();
        let is_in_group = |member: &Member| self.has_group && member.group == self.group;
        for signal in [signal, Signal::CONT] {
            // Unlike the list, a group misses no process that has just been forked.
            if !self.adopts || members.iter().any(is_in_group) {
                self.signal_command(signal);
            }
            for member in members.iter().filter(|member| !is_in_group(member)) {
                _ = kill_process(member.pid, signal);
            }
        }
    }

    /// Signals the command's own group, or else the command. They may have ended.
    pub(super) fn signal_command(&self, signal: Signal) {
        match self.command {
            Some(leader) if self.has_group => _ = kill_process_group(leader, signal),
            Some(command) if self.exit_code.is_none() => _ = kill_process(command, signal),
            _ => {}
        }
    }

    pub(super) fn signal_other_groups(&self, signal: Signal) {
        for member in self.members().iter().filter(|member| member.group != self.group) {
            _ = kill_process(member.pid, signal);
        }
    }

    /// The names and ids of the first processes.
    pub(super) fn names(&self) -> Vec<String> {
        let name = |member: &Member| format!("{} {}", member.name, member.pid.as_raw_nonzero());
        self.members().iter().take(NAMES_SHOWN).map(name).collect()
    }

    fn members(&self) -> Vec<Member> {
        if self.adopts { descendants() } else { Vec::new() }
    }
}

#[cfg(not(target_os = "linux"))]
fn adopt_orphans() -> bool {
    false
}

#[cfg(not(target_os = "linux"))]
fn descendants() -> Vec<Member> {
    Vec::new()
}
