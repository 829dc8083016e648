//! A real etcd, and its command line. Both have to be on the `PATH`.

use std::{
    net::SocketAddr,
    process::{Child, Command, Stdio},
    time::Duration,
};

use tempfile::TempDir;

use crate::{ReservedPort, wait_for};

const STARTS_WITHIN: Duration = Duration::from_secs(90);

/// An etcd of one member. Dropping it ends the process.
pub struct Etcd {
    process: Child,
    ports: [ReservedPort; 2],
    _folder: TempDir,
}

/// `etcdctl` for one endpoint.
pub fn etcdctl(endpoint: impl std::fmt::Display, words: &[&str]) -> Command {
    let mut command = Command::new("etcdctl");
    command.arg(format!("--endpoints={endpoint}"));
    command.args(["--dial-timeout=30s", "--command-timeout=30s"]).args(words);
    command
}

impl Etcd {
    /// Returns once it serves.
    pub fn start() -> Self {
        let (ports, folder) =
            ([ReservedPort::take(), ReservedPort::take()], TempDir::new().unwrap());
        let [clients, peers] = ports.each_ref().map(|port| format!("http://{}", port.address()));
        let process = Command::new("etcd")
            .current_dir(folder.path())
            .arg(format!("--listen-client-urls={clients}"))
            .arg(format!("--advertise-client-urls={clients}"))
            .arg(format!("--listen-peer-urls={peers}"))
            .arg(format!("--initial-advertise-peer-urls={peers}"))
            .arg(format!("--initial-cluster=default={peers}"))
            .stderr(Stdio::null())
            .spawn()
            .expect("etcd is on the PATH");
        let etcd = Etcd { process, ports, _folder: folder };
        wait_for("etcd to serve", STARTS_WITHIN, || {
            etcd.command(&["get", "k"]).output().unwrap().status.success().then_some(())
        });
        etcd
    }

    /// Where clients reach it.
    pub fn address(&self) -> SocketAddr {
        self.ports[0].address()
    }

    /// `etcdctl` for it.
    pub fn command(&self, words: &[&str]) -> Command {
        etcdctl(self.address(), words)
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
