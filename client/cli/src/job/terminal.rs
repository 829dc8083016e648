//! The command's access to the terminal, which only the foreground process group may read.
//!
//! If stdin is a terminal, the command stays in the group of `lock`. Otherwise it leads a group, which
//! gets the terminal once it asks for it, as a prompt for a password does.

use std::{
    fs::File,
    io::{self, IsTerminal},
    os::fd::AsRawFd,
};

use rustix::process::{Pid, Signal, kill_process_group};

/// Whether the command stays in the process group of `lock`.
pub(super) fn is_shared() -> bool {
    io::stdin().is_terminal()
}

/// This process's group; 0 if its leader is outside the PID namespace.
pub(super) fn own_group() -> i32 {
    // SAFETY: the call has no arguments, and cannot fail.
    unsafe { libc::getpgrp() }
}

/// The controlling terminal. Dropping it gives it back to the group of `lock`.
pub(super) struct Terminal {
    file: File,
    owner: i32,
    command: Pid,
}

impl Terminal {
    /// Call it after the command has started, and before this process leaves the group of `lock`.
    pub(super) fn open(command: Pid) -> Option<Self> {
        let file = File::open("/dev/tty").ok()?;
        // SAFETY: no handler is installed. A background process must ignore it to pass the terminal on.
        unsafe { libc::signal(libc::SIGTTOU, libc::SIG_IGN) };
        Some(Terminal { file, owner: own_group(), command })
    }

    /// Resumes a command that the terminal has stopped, and gives whether it did. A command that wants
    /// the terminal waits until `lock` is in the foreground.
    pub(super) fn resume(&self, stopped_by: i32) -> bool {
        let command = self.command.as_raw_nonzero().get();
        let may_go_on = match stopped_by {
            libc::SIGTTIN | libc::SIGTTOU => self.pass(self.owner, command),
            // The shell does not see this Ctrl-Z, and would never take the terminal back.
            libc::SIGTSTP => self.pass(command, command),
            _ => false,
        };
        may_go_on && kill_process_group(self.command, Signal::CONT).is_ok()
    }

    fn pass(&self, from: i32, to: i32) -> bool {
        let terminal = self.file.as_raw_fd();
        // SAFETY: the descriptor is open, and neither call takes a pointer.
        unsafe { libc::tcgetpgrp(terminal) == from && libc::tcsetpgrp(terminal, to) == 0 }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.pass(self.command.as_raw_nonzero().get(), self.owner);
    }
}
