//! A node as a process.

use std::{
    env,
    ffi::{OsStr, OsString},
    fs::{self, File},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Child, ChildStderr, Command, ExitStatus, Stdio},
    thread,
    time::Duration,
};

use raft_kv_client::RaftKVClient;
use rand::{SeedableRng, rngs::StdRng};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;
use tonic::transport::Channel;

use crate::{
    binaries::binary,
    disk::{Disk, Loss, Lost},
    grpc, http,
    port::ReservedPort,
    preload,
    wait::wait_for,
};

/// The deadline for readiness; enough for a debug build on a busy machine.
const READY_WITHIN: Duration = Duration::from_secs(60);
/// The deadline for a process to exit after SIGKILL.
const GONE_WITHIN: Duration = Duration::from_secs(20);
/// The deadline for a graceful shutdown. The node's own limit is 8 s.
const STOPPED_WITHIN: Duration = Duration::from_secs(15);
/// Lines of a node's stderr that a failing test shows.
const SHOWN_LINES: usize = 60;

/// How to start a node.
#[derive(Clone, Debug)]
#[must_use = "options do nothing until a node is started"]
pub struct NodeOptions {
    arguments: Vec<OsString>,
    plugin: Option<Plugin>,
    data_dir: Option<PathBuf>,
    environment: Vec<(&'static str, String)>,
    settings: Option<String>,
    /// Arguments of `ulimit`: how many files and connections the process may have.
    open_files: Option<String>,
    program: Option<PathBuf>,
    power_cuts: bool,
}

/// A plugin to start with.
#[derive(Clone, Debug)]
enum Plugin {
    File(PathBuf),
    Module(Vec<u8>),
}

impl Default for NodeOptions {
    fn default() -> Self {
        Self {
            arguments: Vec::new(),
            plugin: env::var_os("RAFTKV_TEST_PLUGIN").map(|file| Plugin::File(file.into())),
            data_dir: None,
            environment: Vec::new(),
            settings: None,
            open_files: None,
            program: None,
            power_cuts: false,
        }
    }
}

impl NodeOptions {
    /// A node with the defaults of the program, but on 127.0.0.1, with a free
    /// port and a new data folder.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds an argument to the command line.
    pub fn arg(mut self, argument: impl AsRef<OsStr>) -> Self {
        self.arguments.push(argument.as_ref().to_owned());
        self
    }

    /// Sets the number of shards at bootstrap.
    pub fn shards(self, shards: u32) -> Self {
        self.arg("--shards").arg(shards.to_string())
    }

    /// Bootstraps the cluster with this plugin file.
    pub fn plugin(mut self, file: impl Into<PathBuf>) -> Self {
        self.plugin = Some(Plugin::File(file.into()));
        self
    }

    /// Bootstraps the cluster with this plugin module.
    pub fn plugin_module(mut self, module: Vec<u8>) -> Self {
        self.plugin = Some(Plugin::Module(module));
        self
    }

    /// Gives the cluster the default plugin, whatever the environment says.
    pub fn default_plugin(mut self) -> Self {
        self.plugin = None;
        self
    }

    /// Uses this data folder, which outlives the node.
    pub fn data_dir(mut self, folder: impl Into<PathBuf>) -> Self {
        self.data_dir = Some(folder.into());
        self
    }

    /// Gives it several workers and appliers, as a large machine has. Their numbers differ, so that they
    /// divide the groups differently.
    pub fn several_threads(self) -> Self {
        self.env("RAFT_KV_RAFT_WORKERS", "2").env("RAFT_KV_RAFT_APPLIERS", "3")
    }

    /// Puts its data folder on a [`Disk`] of its own, for [`Node::cut_power`].
    pub fn power_cuts(mut self) -> Self {
        self.power_cuts = true;
        self
    }

    /// Gives it a file with these settings.
    pub fn config(mut self, settings: &str) -> Self {
        self.settings = Some(settings.to_owned());
        self
    }

    /// Sets the hard and soft limits on open files.
    pub fn open_files(mut self, limit: u32) -> Self {
        self.open_files = Some(format!("-n {limit}"));
        self
    }

    /// Starts the process with a limit of open files that it may raise.
    pub fn soft_open_files(mut self, limit: u32) -> Self {
        self.open_files = Some(format!("-S -n {limit}"));
        self
    }

    /// Runs this copy of the program.
    pub fn program(mut self, file: impl Into<PathBuf>) -> Self {
        self.program = Some(file.into());
        self
    }

    /// Sets a variable of its environment.
    pub fn env(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.environment.push((name, value.into()));
        self
    }

    /// Starts the node and waits until it is ready.
    ///
    /// # Panics
    /// If it does not get ready.
    pub fn start(self) -> Node {
        let mut node = self.create();
        node.restart();
        node
    }

    /// The node, not started yet.
    ///
    /// # Panics
    /// If a port or temporary folder cannot be allocated.
    pub fn create(self) -> Node {
        let folder = TempDir::with_prefix("raft-kv-test-").expect("a temporary folder can be made");
        let port = ReservedPort::take();
        assert!(!self.power_cuts || self.data_dir.is_none(), "a cut would miss the given folder");
        let disk = self.power_cuts.then(Disk::default);
        let parent = disk.as_ref().map_or_else(|| folder.path().to_owned(), Disk::root);
        Node {
            data_dir: self.data_dir.clone().unwrap_or_else(|| parent.join("data")),
            disk,
            options: self,
            address: port.address(),
            _port: port,
            folder,
            child: None,
        }
    }
}

/// A node, running or not. Dropping it kills the process and removes its files.
#[derive(Debug)]
pub struct Node {
    options: NodeOptions,
    data_dir: PathBuf,
    address: SocketAddr,
    /// The port that it was created with stays reserved when it moves.
    _port: ReservedPort,
    /// Holds the process's output, and by default its data folder.
    folder: TempDir,
    pub(crate) disk: Option<Disk>,
    child: Option<Child>,
}

impl Node {
    /// Starts a node with the defaults and waits until it is ready.
    ///
    /// # Panics
    /// If it does not get ready.
    pub fn start() -> Self {
        NodeOptions::new().start()
    }

    /// `http://host:port`.
    pub fn endpoint(&self) -> String {
        format!("http://{}", self.address())
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Changes the listen address from the next start on. The caller keeps the port reserved.
    pub fn set_address(&mut self, address: SocketAddr) {
        self.address = address;
    }

    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    pub fn process_id(&self) -> u32 {
        self.child.as_ref().expect("the node runs").id()
    }

    /// Adds an argument to the command line of the next start.
    pub fn add_argument(&mut self, argument: impl AsRef<OsStr>) {
        self.options.arguments.push(argument.as_ref().to_owned());
    }

    /// Leaves the last arguments out from the next start on.
    pub fn remove_last_arguments(&mut self, count: usize) {
        let left = self.options.arguments.len().saturating_sub(count);
        self.options.arguments.truncate(left);
    }

    /// Drops the bootstrap-only options from the next start on.
    pub fn forget_birth(&mut self) {
        self.options.plugin = None;
        let arguments = &mut self.options.arguments;
        while let Some(place) = arguments.iter().position(|a| a == "--shards" || a == "--slots") {
            arguments.drain(place..place + 2);
        }
    }

    /// Sets a variable of its environment from the next start on.
    pub fn add_env(&mut self, name: &'static str, value: impl Into<String>) {
        self.options.environment.push((name, value.into()));
    }

    /// Leaves a variable out of its environment from the next start on.
    pub fn remove_env(&mut self, name: &str) {
        self.options.environment.retain(|(known, _)| *known != name);
    }

    /// The node's temporary folder, for the test's own files.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Whether the process was started and was not seen to end.
    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// Starts the process and does not wait for anything.
    pub fn launch(&mut self) {
        let stderr = File::create(self.stderr_path()).expect("the folder is writable");
        self.spawn(stderr.into());
    }

    /// [`Node::launch`] with a pipe for stderr. Nobody reads it unless the caller does, and
    /// dropping it closes it.
    ///
    /// # Panics
    /// If the program can not be run.
    pub fn launch_with_pipe(&mut self) -> ChildStderr {
        self.spawn(Stdio::piped());
        let stderr = self.child.as_mut().and_then(|child| child.stderr.take());
        stderr.expect("stderr is a pipe")
    }

    fn spawn(&mut self, stderr: Stdio) {
        assert!(self.child.is_none(), "the node runs already");
        let program = self.options.program.clone().unwrap_or_else(|| binary("raft-kv"));
        let mut command = match &self.options.open_files {
            None => Command::new(program),
            Some(limit) => {
                let mut shell = Command::new("sh");
                let script = format!("ulimit {limit} && exec \"$0\" \"$@\"");
                shell.args(["-c", &script]).arg(program);
                shell
            }
        };
        command.arg("--data-dir").arg(&self.data_dir);
        command.arg("--host").arg(self.address.ip().to_string());
        command.arg("--port").arg(self.address.port().to_string());
        if let Some(plugin) = &self.options.plugin {
            command.arg("--plugin").arg(self.plugin_file(plugin));
        }
        if let Some(settings) = &self.options.settings {
            let file = self.folder.path().join("settings.toml");
            fs::write(&file, settings).expect("the folder is writable");
            command.arg("--config").arg(file);
        }
        command.args(&self.options.arguments);
        command.envs([crate::compiled::variable()]);
        let own = self.options.environment.iter().cloned();
        preload::set_environment(
            &mut command,
            own.chain(self.disk.iter().flat_map(Disk::environment)),
        );
        command.stdin(Stdio::null()).stdout(Stdio::null());
        let child = command.stderr(stderr).spawn();
        self.child = Some(child.expect("the program can be run"));
    }

    /// Starts the process and waits until the node is ready.
    ///
    /// # Panics
    /// If it does not get ready.
    pub fn restart(&mut self) {
        self.launch();
        self.wait_until_ready();
    }

    /// Waits until the started process serves.
    ///
    /// # Panics
    /// If it ends instead, or takes too long.
    pub fn wait_until_ready(&mut self) {
        wait_for("the node to be ready", READY_WITHIN, || {
            if let Some(status) = self.exit_status() {
                panic!("the node ended with {status} instead of getting ready");
            }
            self.is_ready().then_some(())
        });
    }

    /// Whether it accepts connections, even if it is not ready.
    pub fn is_listening(&self) -> bool {
        http::Connection::open(self.address()).is_ok()
    }

    /// Whether it is ready and each of its replicas has a leader, which `/readyz` alone does not say.
    pub fn is_ready(&self) -> bool {
        let answer =
            http::Connection::open(self.address()).and_then(|mut node| node.get("/readyz?verbose"));
        // Tests freeze shards on purpose, and stop the nodes of shards that have no replica here.
        let is_expected =
            |shard: &Value| shard["state"] == "frozen" || shard["state"] == "unreachable";
        answer.is_ok_and(|answer| {
            answer.status == 200
                && answer.json()["unavailable_shards"].as_array().unwrap().iter().all(is_expected)
        })
    }

    /// How the process ended; `None` while it runs.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        let child = self.child.as_mut().expect("the node was started");
        child.try_wait().expect("a child can be waited for")
    }

    /// Waits until the process ends by itself.
    ///
    /// # Panics
    /// If it does not within `limit`.
    pub fn wait_until_ended(&mut self, limit: Duration) -> ExitStatus {
        let status = wait_for("the node to end", limit, || self.exit_status());
        self.child = None;
        status
    }

    /// Sends the process a signal.
    pub fn signal(&self, signal: Signal) {
        let id = i32::try_from(self.process_id()).expect("process ids are positive");
        let id = Pid::from_raw(id).expect("process ids are positive");
        kill_process(id, signal).expect("a child can be sent signals");
        if signal == Signal::STOP {
            // The other threads go on serving until one of them has taken the signal.
            wait_for("the node to be stopped", GONE_WITHIN, || {
                let stat = fs::read_to_string(format!("/proc/{}/stat", self.process_id())).ok()?;
                stat.rsplit_once(") ")?.1.starts_with(['T', 't', 'Z']).then_some(())
            });
        }
    }

    /// Kills the process as a crash would.
    pub fn kill(&mut self) {
        self.signal(Signal::KILL);
        self.wait_until_ended(GONE_WITHIN);
    }

    /// The disk of a node with [`NodeOptions::power_cuts`].
    pub fn disk(&self) -> &Disk {
        self.disk.as_ref().expect("the node has the option `power_cuts`")
    }

    /// Kills the process if it runs, and undoes changes to its files that it has not synced.
    pub fn cut_power(&mut self, loss: Loss, rng: &mut StdRng) -> Lost {
        if let Some(child) = &mut self.child {
            child.kill().expect("a child can be killed");
            self.wait_until_ended(GONE_WITHIN);
        }
        // The number of choices depends on timing, and must not shift the caller's later ones.
        self.disk().cut_power(loss, &mut StdRng::from_rng(rng))
    }

    /// Stops the process in an orderly way.
    ///
    /// # Panics
    /// If it does not stop in time, or not with exit code 0.
    pub fn stop(&mut self) {
        self.signal(Signal::TERM);
        let status = self.wait_until_ended(STOPPED_WITHIN);
        assert_eq!(status.code(), Some(0), "SIGTERM ends a node with {status}");
    }

    /// A client with the defaults.
    ///
    /// # Panics
    /// If it cannot connect.
    pub async fn client(&self) -> RaftKVClient {
        let client = RaftKVClient::new(self.endpoint()).await;
        client.expect("a node that is ready takes connections")
    }

    /// A gRPC connection.
    ///
    /// # Panics
    /// If it cannot connect.
    pub async fn channel(&self) -> Channel {
        grpc::connect(self.endpoint()).await
    }

    /// An HTTP/1.1 connection.
    ///
    /// # Panics
    /// If it cannot connect.
    pub fn http(&self) -> http::Connection {
        let connection = http::Connection::open(self.address());
        connection.expect("a node that is ready takes connections")
    }

    /// A connection for bytes that an HTTP client would not send.
    ///
    /// # Panics
    /// If it cannot connect.
    pub fn raw_http(&self) -> http::RawConnection {
        let connection = http::RawConnection::open(self.address());
        connection.expect("a node that is ready takes connections")
    }

    /// The response to `GET /status`.
    ///
    /// # Panics
    /// If it is not JSON.
    pub fn status(&self) -> Value {
        let answer = self.http().get("/status").expect("a node answers");
        assert_eq!(answer.status, 200, "{answer:?}");
        answer.json()
    }

    /// The process's resident set size.
    ///
    /// # Panics
    /// If the process does not run.
    pub fn resident_bytes(&self) -> u64 {
        self.memory_bytes("VmRSS:")
    }

    /// [`Node::resident_bytes`] without the pages of files, such as the program's code.
    pub fn anonymous_bytes(&self) -> u64 {
        self.memory_bytes("RssAnon:")
    }

    /// The highest [`Node::resident_bytes`] since the process started.
    pub fn peak_resident_bytes(&self) -> u64 {
        self.memory_bytes("VmHWM:")
    }

    fn memory_bytes(&self, label: &str) -> u64 {
        let path = format!("/proc/{}/status", self.process_id());
        let status = fs::read_to_string(path).expect("the process runs");
        let line = status.lines().find_map(|line| line.strip_prefix(label));
        let kibibytes = line.and_then(|line| line.trim().strip_suffix(" kB"));
        let kibibytes: u64 = kibibytes.expect("memory is given in kB").parse().unwrap();
        kibibytes * 1024
    }

    /// The process's stderr since its last start.
    pub fn stderr(&self) -> String {
        let bytes = fs::read(self.stderr_path()).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Shows the end of its stderr.
    pub(crate) fn show_stderr(&self) {
        let stderr = self.stderr();
        let lines: Vec<&str> = stderr.lines().collect();
        let shown = &lines[lines.len().saturating_sub(SHOWN_LINES)..];
        println!("--- stderr of the node at {} ---", self.address());
        println!("{}", shown.join("\n"));
        println!("--- end ---");
    }

    fn plugin_file(&self, plugin: &Plugin) -> PathBuf {
        match plugin {
            Plugin::File(file) => file.clone(),
            Plugin::Module(module) => {
                let file = self.folder.path().join("plugin.wasm");
                fs::write(&file, module).expect("the folder is writable");
                file
            }
        }
    }

    fn stderr_path(&self) -> PathBuf {
        self.folder.path().join("stderr")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            // It may have ended already.
            let _ = child.kill();
            let _ = child.wait();
        }
        if thread::panicking() {
            self.show_stderr();
        }
    }
}
