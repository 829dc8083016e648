//! The messages between `lock` and its supervisor: JSON lines on a socket pair.

use std::{io, time::Duration};

use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines},
    net::UnixStream,
};

/// The first message to the supervisor.
#[derive(Serialize, Deserialize)]
pub(super) struct Terms {
    /// The time by [`now`] at which the lock counts as lost.
    pub until: Duration,
    /// The time from SIGTERM to SIGKILL after that.
    pub grace: Duration,
    pub leave_daemons: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Order {
    RunUntil(Duration),
    Forward(i32),
}

/// A message from the supervisor.
#[derive(Serialize, Deserialize)]
pub(super) enum News {
    /// The command has ended, and these processes have not.
    WaitingFor(String),
    Ended(Report),
}

#[derive(Serialize, Deserialize)]
pub struct Report {
    pub end: End,
    /// Describes the processes that may still run.
    pub survivors: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub enum End {
    Exited(u8),
    /// With the system's error number.
    NotStarted(i32),
    LockLost,
}

pub(super) struct Link(Lines<BufReader<UnixStream>>);

impl Link {
    pub(super) fn new(socket: std::os::unix::net::UnixStream) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        Ok(Link(BufReader::new(UnixStream::from_std(socket)?).lines()))
    }

    /// If the other process is gone, the next [`Self::receive`] says so.
    pub(super) async fn send(&mut self, message: &impl Serialize) {
        let line = serde_json::to_string(message).expect("a message has only plain fields") + "\n";
        drop(self.0.get_mut().write_all(line.as_bytes()).await);
    }

    /// `None` if the other process is gone. It is cancel-safe.
    pub(super) async fn receive<T: DeserializeOwned>(&mut self) -> Option<T> {
        serde_json::from_str(&self.0.next_line().await.ok()??).ok()
    }
}

/// A monotonic time that both processes share.
pub(super) fn now() -> Duration {
    let time = clock_gettime(ClockId::Monotonic);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}
