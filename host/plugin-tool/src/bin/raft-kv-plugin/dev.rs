//! `dev`: runs a local node, and deploys a new build to it after each save.

use std::{
    env, io,
    net::TcpListener,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread::sleep,
    time::{Duration, Instant, SystemTime},
};

use clap::Args;
use raft_kv_client::{Activation, Change, Error, Grantee, RaftKVClient};
use raft_kv_plugin_tool::{
    pitfalls,
    toolchain::{self, Profile},
};
use raft_kv_sandbox::{check_module, with_version};
use rustix::process::{Pid, Signal, kill_process, set_parent_process_death_signal};

use super::{
    Configuration, Failure, build, deploy,
    outside::{DevEndpoints, warn_of_missing_grants},
    say,
    site::Site,
};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The node of an earlier run may still be stopping.
const PORT_FREE_WITHIN: Duration = Duration::from_secs(3);
const READY_WITHIN: Duration = Duration::from_secs(120);
const CHECKED_OBJECTS: u32 = 20;
const STEP_ADVICE: &str = "a step runs once: to repair the data, add a further layout, or stop and \
     delete the data folder";
/// A dev build's version is the project's, followed by this and a timestamp.
const BUILD_MARK: &str = "+dev.";

#[derive(Debug, Args)]
pub(super) struct Dev {
    /// The project's folder
    #[arg(default_value = ".")]
    dir: PathBuf,
    /// The node's port on 127.0.0.1
    #[arg(long, default_value_t = 5001, value_parser = clap::value_parser!(u16).range(1..))]
    port: u16,
    /// The page's port on 127.0.0.1, in a project with a web.toml; 8000 or a free one unless given
    #[arg(long, value_name = "PORT")]
    page_port: Option<u16>,
    /// The node's data, which is kept between runs; data/dev in the project unless given
    #[arg(long, value_name = "FOLDER")]
    data_dir: Option<PathBuf>,
    /// The plugin's keyspace; its name unless given
    #[arg(long, value_name = "NAME")]
    keyspace: Option<String>,
    #[command(flatten)]
    config: Configuration,
    #[command(flatten)]
    endpoints: DevEndpoints,
}

/// The node's process. It stops when this process exits for any reason.
struct Node(Child);

impl Node {
    fn start(
        port: u16,
        data: &Path,
        endpoints: &DevEndpoints,
        site: Option<&Site>,
    ) -> Result<Self, Failure> {
        let began = Instant::now();
        while let Err(error) = TcpListener::bind(("127.0.0.1", port)) {
            if began.elapsed() > PORT_FREE_WITHIN {
                let advice = "stop the program that has it, or choose another with --port";
                return Err(Failure::Here(format!("cannot use port {port} ({error}): {advice}")));
            }
            sleep(POLL_INTERVAL);
        }
        let beside = env::current_exe().map(|own| own.with_file_name("raft-kv"));
        let mut command =
            Command::new(beside.ok().filter(|path| path.is_file()).unwrap_or("raft-kv".into()));
        command.args(["--node-id", "dev", "--shards", "1", "--log", "warn,plugin=debug"]);
        command.arg("--port").arg(port.to_string()).arg("--data-dir").arg(data);
        endpoints.add_to(command.stdin(Stdio::null()))?;
        if let Some(site) = site {
            command.arg("--web-file").arg(&site.file);
        }
        // The settings of the author's real cluster must not reach it.
        let settings =
            env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("RAFT_KV_"));
        settings.for_each(|(name, _)| _ = command.env_remove(name));
        let end_with_parent =
            || set_parent_process_death_signal(Some(Signal::TERM)).map_err(io::Error::from);
        // SAFETY: the closure makes one system call, and allocates nothing.
        unsafe { command.pre_exec(end_with_parent) };
        let started = command.process_group(0).spawn();
        started.map(Node).map_err(|error| Failure::Here(format!("cannot run raft-kv: {error}")))
    }

    fn check(&mut self) -> Result<(), Failure> {
        match self.0.try_wait() {
            Ok(None) => Ok(()),
            _ => Err(Failure::Here("the node has stopped; its last lines say why".to_owned())),
        }
    }

    async fn client(&mut self, port: u16) -> Result<RaftKVClient, Failure> {
        let began = Instant::now();
        loop {
            let builder = RaftKVClient::builder().endpoints(format!("127.0.0.1:{port}"));
            let connected = builder.connect_timeout(Duration::from_secs(1)).connect().await;
            self.check()?;
            match connected {
                Err(_) if began.elapsed() < READY_WITHIN => tokio::time::sleep(POLL_INTERVAL).await,
                connected => return Ok(connected?),
            }
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if self.check().is_ok() && kill_process(Pid::from_child(&self.0), Signal::TERM).is_ok() {
            _ = self.0.wait();
        }
    }
}

pub(super) fn run(mut dev: Dev) -> Result<(), Failure> {
    let mut built = toolchain::sources_changed_at(&dev.dir)?;
    let data = dev.data_dir.clone().unwrap_or_else(|| dev.dir.join("data/dev"));
    dev.endpoints.default_to(&dev.dir);
    let mut site = Site::start(&dev.dir, dev.keyspace.clone(), dev.port, dev.page_port)?;
    let mut node = Node::start(dev.port, &data, &dev.endpoints, site.as_ref())?;
    let runtime = deploy::runtime()?;
    let (port, folder) = (dev.port, data.display());
    say(&format!(
        "Ctrl-C stops the node. To begin with no data, delete {folder} after that. To call it:\n    \
         raft-kv-client --endpoints 127.0.0.1:{port} --keyspace NAME object call KEY METHOD ARGUMENT=VALUE"
    ))?;
    loop {
        let began = Instant::now();
        say("building")?;
        let swapped = dev.module().and_then(|module| {
            let swap = async { dev.swap(node.client(dev.port).await?, module.clone()).await };
            let keyspace = runtime.block_on(swap)?;
            site.iter_mut().try_for_each(|site| site.follow(&keyspace, &module))?;
            Ok(keyspace)
        });
        node.check()?;
        match swapped {
            Ok(keyspace) => say(&format!(
                "serving keyspace {keyspace} after {:.1} s",
                began.elapsed().as_secs_f64()
            ))?,
            Err(failure) => {
                say(&format!("not swapped: {}\nwaiting for a change", failure.message()))?;
            }
        }
        // An editor may replace a file in several steps, so a change counts once it has settled.
        let mut seen = built.clone();
        while seen == built || toolchain::sources_changed_at(&dev.dir).ok().as_ref() != Some(&seen)
        {
            site.iter_mut().try_for_each(Site::refresh)?;
            seen = toolchain::sources_changed_at(&dev.dir).unwrap_or(seen);
            sleep(POLL_INTERVAL);
            node.check()?;
        }
        built = seen;
    }
}

impl Dev {
    /// A quick build, under a version that no other has.
    fn module(&self) -> Result<Vec<u8>, Failure> {
        let module = build::read(&build::compile(&self.dir, Profile::Dev)?)?;
        let info = check_module(&module).map_err(|error| Failure::Plugin(error.to_string()))?;
        pitfalls::warnings(&module, &info)
            .iter()
            .try_for_each(|text| say(&format!("warning: {text}")))?;
        let release = info.manifest.version.split(['+', '-']).next().unwrap_or_default();
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
        Ok(with_version(&module, &format!("{release}{BUILD_MARK}{now}")))
    }

    /// Runs a module in the keyspace, and gives the keyspace's name.
    async fn swap(&self, client: RaftKVClient, module: Vec<u8>) -> Result<String, Failure> {
        let admin = client.admin();
        // The node keeps the build that runs, and the one before it.
        for old in admin.plugins().await? {
            if old.version.contains(BUILD_MARK) && old.active.is_empty() && old.previous.is_empty()
            {
                _ = admin.delete_plugin(&old.name, &old.version).await;
            }
        }
        let endpoints = self.endpoints.names()?;
        let upload = admin.upload(module.clone()).await?;
        let plugin = &upload.plugin;
        let keyspace = deploy::keyspace_name(self.keyspace.as_deref(), &plugin.name)?;
        if !deploy::create_if_missing(&client, (&keyspace, plugin), &self.config).await? {
            let activation = Activation::new(&plugin.name, &plugin.version)
                .config(self.config.bytes()?)
                .allow_breaking(true);
            let admin = client.keyspace(&keyspace).admin();
            for line in admin.change(Change::ActivatePlugin(activation)).await?.breaks {
                let after_version =
                    line.strip_prefix("from ").and_then(|rest| rest.split_once(": "));
                let text = after_version.map_or(&*line, |(_, text)| text);
                say(&format!("warning: {}", raft_kv_text::escape(text)))?;
            }
        }
        if let Some(error) = first_unreadable(&client.keyspace(&keyspace)).await {
            say(&format!("warning: {error}\n{STEP_ADVICE}"))?;
        }
        for name in &endpoints {
            admin.grant(&keyspace, Grantee::endpoint(name.as_str())).await?;
        }
        let node = format!("127.0.0.1:{}", self.port);
        warn_of_missing_grants((&client, &node), &keyspace, &module, Some(&endpoints)).await?;
        Ok(keyspace)
    }
}

/// The failure of the first stored object that the running build cannot read.
async fn first_unreadable(client: &RaftKVClient) -> Option<Error> {
    for key in deploy::sample_keys(client, CHECKED_OBJECTS).await.ok()? {
        if let Err(error) = client.query(key, deploy::CHECK).await {
            return Some(error);
        }
    }
    None
}
