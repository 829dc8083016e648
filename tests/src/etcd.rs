//! A real etcd, and its command line. Both have to be on the `PATH`.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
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
    folder: TempDir,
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
        Self::launch(None, &[])
    }

    /// Starts one with the data of a snapshot file.
    pub fn restore(snapshot: &Path) -> Self {
        Self::launch(Some(snapshot), &[])
    }

    /// Starts one with further flags.
    pub fn launch(snapshot: Option<&Path>, flags: &[&str]) -> Self {
        let (ports, folder) =
            ([ReservedPort::take(), ReservedPort::take()], TempDir::new().unwrap());
        let [clients, peers] = ports.each_ref().map(|port| format!("http://{}", port.address()));
        let cluster = [
            format!("--initial-advertise-peer-urls={peers}"),
            format!("--initial-cluster=default={peers}"),
        ];
        if let Some(snapshot) = snapshot {
            let mut restore = etcdctl(&clients, &["snapshot", "restore"]);
            let ran =
                restore.arg(snapshot).args(&cluster).current_dir(folder.path()).output().unwrap();
            assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
        }
        let process = Command::new("etcd")
            .current_dir(folder.path())
            .arg(format!("--listen-client-urls={clients}"))
            .arg(format!("--advertise-client-urls={clients}"))
            .arg(format!("--listen-peer-urls={peers}"))
            .args(cluster)
            .args(flags)
            .stderr(Stdio::null())
            .spawn()
            .expect("etcd is on the PATH");
        let etcd = Etcd { process, ports, folder };
        wait_for("etcd to serve", STARTS_WITHIN, || {
            let ran = etcd.command(&["get", "k"]).output().unwrap();
            let wants_user = String::from_utf8_lossy(&ran.stderr).contains("user name is empty");
            (ran.status.success() || wants_user).then_some(())
        });
        etcd
    }

    /// Where clients reach it.
    pub fn address(&self) -> SocketAddr {
        self.ports[0].address()
    }

    /// Its database, which is a snapshot without a checksum.
    pub fn database(&self) -> PathBuf {
        self.folder.path().join("default.etcd/member/snap/db")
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
