//! `deploy`: brings a plugin to a keyspace, through the dry run, a shadow trial if it is asked for, and a canary.

mod canary;
mod dry_run;
mod findings;
mod shadow;

use std::{path::PathBuf, time::Duration};

use clap::Args;
use futures::TryStreamExt;
use raft_kv_client::{
    Activation, Change, ClusterOperation, ClusterShard, ClusterState, CredentialFlags, Error,
    NewKeyspace, OperationState, PluginInfo, RaftKVClient, duration,
    scripting::is_switch,
    variables::{self, unless_empty},
};
use raft_kv_controller::ONLY_PROBES;
use raft_kv_interface::Interface;
use raft_kv_plugin_tool::describe;
use raft_kv_proto::keyspace::check_keyspace_name;
use raft_kv_sandbox::{ModuleHash, ModuleInfo, check_module};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::{
    runtime,
    time::{Instant, sleep},
};

use super::{
    Configuration, Failure, Output, build, check, output::warn, outside::warn_of_missing_grants,
    say, waiting::Waiting,
};
use canary::Canary;
use shadow::{Shadow, Trial};

/// The query that has an object read its stored state.
pub(super) const CHECK: &str = "$check";
/// The time that a switch usually takes at most beyond its canary, and the pause between looks at it.
const SWITCH_TIME: Duration = Duration::from_secs(20);
const SWITCH_INTERVAL: Duration = Duration::from_millis(200);
const NOTHING_TO_SHADOW: &str =
    "no shadow trial: a new keyspace has no running version to compare with";
const NOT_COMPARED: &str = "a byte-level plugin declares no types, so none were compared: \
                            if it stores its values differently, it needs a new layout with a step";

#[derive(Debug, Args)]
pub(super) struct Deploy {
    /// The folder of a project to build, or a module
    #[arg(default_value = ".")]
    source: PathBuf,
    /// Nodes to connect to, separated by commas
    #[arg(
        long,
        value_name = "URL,URL",
        env = unless_empty("RAFT_KV_ENDPOINTS"),
        default_value = "http://127.0.0.1:5001"
    )]
    endpoints: String,
    /// Connect only to the given endpoints: for tunnels, proxies and NAT
    #[arg(long)]
    no_direct: bool,
    /// The keyspace, which is created if it is missing; the plugin's name unless given
    #[arg(long, value_name = "NAME", env = unless_empty(variables::KEYSPACE))]
    keyspace: Option<String>,
    #[command(flatten)]
    config: Configuration,
    #[command(flatten)]
    shadow: Shadow,
    /// How long one shard runs the new version before the others
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration::parse)]
    canary_time: Duration,
    /// How long to wait for the activation beyond its canary time. The dry run gets half of it
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = duration::parse)]
    timeout: Duration,
    /// Switch all shards without a canary
    #[arg(long, conflicts_with = "canary_time")]
    no_canary: bool,
    /// Go on although the new version breaks something for the callers or the data of the running one
    #[arg(long)]
    allow_breaking: bool,
    /// Say what would happen, and change nothing in the cluster. Stored data is checked only if the module is uploaded already, or with --shadow, which uploads it for the trial
    #[arg(long)]
    dry_run: bool,
    /// The output format
    #[arg(long, value_enum, default_value_t = Output::Text)]
    pub(super) output: Output,
    #[command(flatten)]
    pub(super) credentials: CredentialFlags,
    /// The beginning of the commands that are printed for pasting.
    #[arg(skip)]
    pub(super) program: String,
}

/// The result in JSON.
#[derive(Default, Serialize)]
struct Report {
    keyspace: String,
    plugin: PluginInfo,
    action: Action,
    dry_run: bool,
    breaks: Vec<String>,
    /// False if stored data may be unchecked.
    complete: bool,
    /// The rows that the switch writes.
    rows: Option<u64>,
    shadow: Option<Trial>,
    canary: Option<Canary>,
    operation: Option<ClusterOperation>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "snake_case")]
enum Action {
    #[default]
    None,
    Create,
    Activate,
}

/// The activation that an existing keyspace needs.
struct Switch {
    activation: Activation,
    /// The shards that run another module.
    shards: Vec<ClusterShard>,
    /// The size of the whole keyspace, if all shards have counted theirs.
    data_bytes: Option<u64>,
    has_objects: bool,
}

pub(super) fn runtime() -> Result<runtime::Runtime, Failure> {
    let runtime = runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| Failure::Here(format!("cannot start: {error}")))
}

/// The keyspace that was named, or else the plugin's own.
pub(super) fn keyspace_name(named: Option<&str>, plugin: &str) -> Result<String, Failure> {
    let name = named.unwrap_or(plugin);
    check_keyspace_name(name).map_err(|error| Failure::Usage(format!("--keyspace {error}")))?;
    Ok(name.to_owned())
}

async fn exists(client: &RaftKVClient, keyspace: &str) -> Result<bool, Error> {
    match client.admin().keyspace(keyspace).await {
        Err(Error::NotFound { .. }) => Ok(false),
        found => found.map(|_| true),
    }
}

/// Creates the keyspace with this plugin unless it exists, and says whether it did.
pub(super) async fn create_if_missing(
    client: &RaftKVClient,
    (keyspace, plugin): (&str, &PluginInfo),
    config: &Configuration,
) -> Result<bool, Failure> {
    if exists(client, keyspace).await? {
        return Ok(false);
    }
    let waiting = Waiting::on("the new keyspace");
    let admin = waiting.following(client.admin());
    let new = NewKeyspace::new(keyspace).plugin(&plugin.name).version(&plugin.version);
    let created = admin.create_keyspace(new.config(config.bytes()?)).await?;
    created.warnings.iter().try_for_each(|warning| warn(warning))?;
    Ok(true)
}

pub(super) fn run(deploy: &Deploy) -> Result<Value, Failure> {
    let unusable = |error: raft_kv_client::CredentialError| Failure::Usage(error.to_string());
    let endpoints: Vec<_> = deploy.endpoints.split(',').filter_map(|at| at.parse().ok()).collect();
    let builder =
        deploy.credentials.load(&endpoints).map_err(unusable)?.add_to(RaftKVClient::builder());
    let builder = builder.endpoints(&deploy.endpoints).direct(!deploy.no_direct);
    let connect = async || {
        let _waiting = Waiting::on("a node to answer");
        builder.clone().connect().await.map_err(|error| {
            Failure::of_request(&error, format!("{error} (--endpoints names the nodes)"))
        })
    };
    let unchanged = |failure: Failure| failure.with(json!({ "outcome_unknown": false }));
    // Before the build, which can take minutes.
    if let Some(name) = &deploy.keyspace {
        keyspace_name(None, name)?;
    }
    runtime()?.block_on(connect()).map_err(unchanged)?;
    let path = match deploy.source.is_dir() {
        true => build::build(&deploy.source, &deploy.config, true)?,
        false => check(&deploy.source, true).map(|_| deploy.source.clone())?,
    };
    let module = build::read(&path)?;
    runtime()?.block_on(async {
        let client = connect().await.map_err(unchanged)?;
        let report = match deploy.dry_run {
            true => deploy.try_on(&client, &path).await.map_err(unchanged)?,
            false => deploy.to(&client, &module).await?,
        };
        warn_of_missing_grants((&client, &deploy.endpoints), &report.keyspace, &module, None)
            .await?;
        Ok(json!(report))
    })
}

/// A conflict gets advice if the cluster has a module of this name and version.
async fn refused_upload(client: &RaftKVClient, module: &[u8], error: Error) -> Failure {
    if let Error::Conflict { message } = &error
        && let Ok(ModuleInfo { manifest, .. }) = check_module(module)
        && let Ok(all) = client.admin().plugins().await
        && all.iter().any(|one| one.name == manifest.name && one.version == manifest.version)
    {
        return version_taken(message);
    }
    error.into()
}

fn version_taken(message: &str) -> Failure {
    let advised = format!(
        "{message} (the version is in Cargo.toml or package.json; `raft-kv-client plugin delete NAME \
         VERSION` frees the number of a version that never ran)"
    );
    Failure::of_request(&Error::Conflict { message: message.to_owned() }, advised)
}

fn is_running_switch(operation: &ClusterOperation) -> bool {
    operation.state == OperationState::Running && is_switch(operation)
}

/// A conflict with another switch is no fault of the plugin, and passes.
async fn refused_activation(client: &RaftKVClient, error: Error) -> Failure {
    if let Error::Conflict { message } = &error
        && client
            .admin()
            .cluster()
            .await
            .is_ok_and(|cluster| cluster.operations.iter().any(is_running_switch))
    {
        return Failure::Here(message.clone())
            .with(json!({ "code": "conflict", "retryable": true }));
    }
    error.into()
}

async fn upload(client: &RaftKVClient, module: &[u8]) -> Result<PluginInfo, Failure> {
    say("uploading it for the nodes to compile")?;
    let waiting = Waiting::on("the nodes to compile the module");
    let upload = match waiting.following(client.admin()).upload(module.to_vec()).await {
        Ok(upload) => upload,
        Err(error) => return Err(refused_upload(client, module, error).await),
    };
    drop(waiting);
    say(&format!("uploaded {} {}", upload.plugin.name, upload.plugin.version))?;
    if !upload.operation.message.is_empty() {
        warn(&raft_kv_text::escape(&upload.operation.message))?;
    }
    Ok(upload.plugin)
}

async fn has_module(client: &RaftKVClient, module: &[u8]) -> Result<bool, Error> {
    let sha256 = ModuleHash::of(module).to_string();
    Ok(client.admin().plugins().await?.iter().any(|one| one.sha256 == sha256))
}

impl Report {
    fn runs(&self) -> String {
        format!("keyspace {} runs {} {}", self.keyspace, self.plugin.name, self.plugin.version)
    }

    fn would_switch(&self) -> String {
        let (keyspace, PluginInfo { name, version, .. }) = (&self.keyspace, &self.plugin);
        format!("nothing was changed: keyspace {keyspace} would switch to {name} {version}")
    }
}

impl Deploy {
    fn report(&self, keyspace: &str, plugin: PluginInfo) -> Report {
        let (keyspace, dry_run) = (keyspace.to_owned(), self.dry_run);
        Report { keyspace, plugin, dry_run, complete: true, ..Report::default() }
    }

    /// A dry run gets here only for a shadow trial, in a keyspace that exists.
    async fn to(&self, client: &RaftKVClient, module: &[u8]) -> Result<Report, Failure> {
        self.check_accepted(client, module).await?;
        let is_on_trial = self.shadow.duration.is_some() && !has_module(client, module).await?;
        let plugin = upload(client, module).await?;
        let keyspace = keyspace_name(self.keyspace.as_deref(), &plugin.name)?;
        let mut report = self.report(&keyspace, plugin);
        if !self.dry_run
            && create_if_missing(client, (&keyspace, &report.plugin), &self.config).await?
        {
            report.action = Action::Create;
            self.skip_shadow()?;
            return say(&format!("the new {}", report.runs())).map(|()| report);
        }
        let own = client.keyspace(&keyspace);
        let prepared = self.prepare(&own, module, &mut report).await;
        if is_on_trial && (prepared.is_err() || self.dry_run) {
            self.withdraw(client, &report.plugin).await?;
        }
        let Some(switch) = prepared? else { return Ok(report) };
        if self.dry_run {
            return say(&report.would_switch()).map(|()| report);
        }
        let operation = self.activate(&own, switch.activation, report.canary.as_ref()).await?;
        if operation.message.contains(ONLY_PROBES) {
            say(&format!("the canary did not test the new version's methods: {ONLY_PROBES}"))?;
        }
        if let Some(undo) = operation.undo_advice(&self.program, &keyspace) {
            say(&undo)?;
        }
        report.operation = Some(operation);
        say(&report.runs()).map(|()| report)
    }

    /// Does all that comes before the activation of an uploaded module. Gives nothing if the keyspace is as wanted.
    async fn prepare(
        &self,
        client: &RaftKVClient,
        module: &[u8],
        report: &mut Report,
    ) -> Result<Option<Switch>, Failure> {
        let interface = describe::interface_of(module).ok().flatten();
        self.await_earlier_switches(client, report).await?;
        let switch = self.plan(client, interface.is_some(), report).await?;
        if let Some(switch) = &switch {
            self.rehearse(client, switch, report).await?;
        }
        // The running version is tried against itself, as a check of its determinism, only in a dry run.
        if switch.is_some() || self.dry_run {
            let candidate = (self.activation(&report.plugin)?, interface.as_ref());
            self.try_in_shadow(client, candidate, report).await?;
        }
        if let Some(switch) = &switch {
            report.canary = self.choose_canary(client, switch).await?;
        }
        Ok(switch)
    }

    /// Says why the keyspace of a first deployment gets no trial.
    fn skip_shadow(&self) -> Result<(), Failure> {
        self.shadow.duration.map_or(Ok(()), |_| warn(NOTHING_TO_SHADOW))
    }

    /// Deletes a module that was uploaded for a trial. It would keep its version's number, and be the default of
    /// new keyspaces.
    async fn withdraw(&self, client: &RaftKVClient, plugin: &PluginInfo) -> Result<(), Failure> {
        let (PluginInfo { name, version, .. }, program) = (plugin, &self.program);
        let _waiting = Waiting::on("the nodes to delete the module");
        match client.admin().delete_plugin(name, version).await {
            Ok(()) => say(&format!("deleted {name} {version} again, so its number stays free")),
            Err(error) => warn(&format!(
                "{name} {version} stays uploaded ({error}): raise the version of a changed module, \
                 or first run `{program} plugin delete {name} {version}`"
            )),
        }
    }

    fn activation(&self, plugin: &PluginInfo) -> Result<Activation, Failure> {
        let activation =
            Activation::new(&plugin.name, &plugin.version).allow_breaking(self.allow_breaking);
        Ok(if self.config.is_given() {
            activation.config(self.config.bytes()?)
        } else {
            activation
        })
    }

    /// All shards may run the module only for the canary of an interrupted deployment. An operation does not
    /// tell its keyspace, so this waits for any switch, but only as long as that canary would take.
    async fn await_earlier_switches(
        &self,
        client: &RaftKVClient,
        report: &Report,
    ) -> Result<(), Failure> {
        let deadline = Instant::now().checked_add(self.canary_time.saturating_add(SWITCH_TIME));
        let ClusterState { shards, operations, .. } = client.admin().cluster().await?;
        let mut own = shards.iter().filter(|shard| shard.keyspace == report.keyspace);
        if own.any(|shard| shard.plugin.as_ref() != Some(&report.plugin)) {
            return Ok(());
        }
        let _waiting = Waiting::on("an earlier switch to end");
        for ClusterOperation { id, description, .. } in
            operations.into_iter().filter(is_running_switch)
        {
            while is_running_switch(&client.admin().operation(id).await?) {
                if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                    warn(&format!(
                        "operation {id} is still running, and may be undone: {description}"
                    ))?;
                    break;
                }
                sleep(SWITCH_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Gives nothing if the keyspace is as wanted.
    async fn plan(
        &self,
        client: &RaftKVClient,
        has_objects: bool,
        report: &mut Report,
    ) -> Result<Option<Switch>, Failure> {
        let Report { keyspace, plugin, .. } = &*report;
        let ClusterState { mut shards, .. } = client.admin().cluster().await?;
        shards.retain(|shard| shard.keyspace == *keyspace);
        let data_bytes = shards.iter().map(|shard| shard.data_bytes).sum();
        shards.retain(|shard| shard.plugin.as_ref() != Some(plugin));
        let activation = self.activation(plugin)?;
        if shards.is_empty() && activation.config.is_none() {
            return say(&format!("{} already", report.runs())).map(|()| None);
        }
        let mut running = shards.iter().filter_map(|shard| shard.plugin.as_ref());
        if let Some(other) = running.find(|one| one.name != plugin.name) {
            warn(&format!(
                "keyspace {keyspace} runs another plugin, {}, which this replaces",
                other.name
            ))?;
        }
        if !has_objects && !shards.is_empty() {
            warn(NOT_COMPARED)?;
        }
        report.action = Action::Activate;
        Ok(Some(Switch { activation, shards, data_bytes, has_objects }))
    }

    /// Has the shards try the switch.
    async fn rehearse(
        &self,
        client: &RaftKVClient,
        switch: &Switch,
        report: &mut Report,
    ) -> Result<(), Failure> {
        let _waiting = Waiting::on("the shards to check their data");
        let admin = client.admin().timeout(self.timeout);
        self.judge(admin.preview_activation(switch.activation.clone()).await?, report)
    }

    async fn activate(
        &self,
        client: &RaftKVClient,
        mut activation: Activation,
        canary: Option<&Canary>,
    ) -> Result<ClusterOperation, Failure> {
        let (waiting, mut timeout) = (Waiting::on("the shards to switch"), self.timeout);
        if let Some(canary) = canary {
            timeout = timeout.saturating_add(self.canary_time);
            activation = activation.canary(&canary.shard, self.canary_time);
        }
        let admin = waiting.following(client.admin().timeout(timeout));
        let ended = tokio::select! {
            ended = admin.change(Change::ActivatePlugin(activation)) => ended,
            never = Canary::probe(canary, client) => match never {},
        };
        match ended {
            Ok(operation) => Ok(operation),
            Err(error) => Err(refused_activation(client, error).await),
        }
    }
}

/// The first keys of each running type. The types take turns, so that a short
/// canary reads some of each.
pub(super) async fn sample_keys(client: &RaftKVClient, limit: u32) -> Result<Vec<String>, Error> {
    let main = client.objects();
    let interface = Interface::parse(main.describe().await?.interface.as_bytes());
    let mut keys = Vec::new();
    for one in interface.map_err(|message| Error::BadResponse { message })?.types() {
        let objects = one.added_name().map_or_else(|| main.clone(), |name| main.of_type(name));
        let listed: Vec<String> = objects.list("", "", limit.into()).try_collect().await?;
        keys.extend(listed.into_iter().enumerate());
    }
    keys.sort();
    Ok(keys.into_iter().map(|(_, key)| key).collect())
}
