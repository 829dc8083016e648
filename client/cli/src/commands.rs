//! Runs the commands and writes their results.

mod atomic;
mod backup;
mod certs;
mod cluster;
mod config;
mod endpoints;
mod etcd;
mod inspect;
mod keys;
mod keyspace;
mod level;
mod lock;
mod log_level;
mod manual;
mod object;
mod outbox;
mod plugin;
mod roles;
mod slot_locks;
mod switch;
mod timer;
mod top;
mod transact;
mod user;
mod watch;
mod workflow;

use std::{
    ffi::OsString,
    io::{self, Read, Write},
    os::unix::ffi::OsStringExt,
    time::Duration,
};

use raft_kv_client::{
    ClientBuilder, CredentialError, Credentials, Error, PutOptions, RaftKVClient,
};
use raft_kv_text::{Escaping, escape_bytes, escape_json};
use serde_json::Value;

use crate::{
    Failure,
    args::{Args, Command, Output, Prefix},
    json,
    progress::Progress,
    retry::Retry,
    text,
};

/// How long to wait for a response by default, and for a connection at most.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a silent endpoint delays a command, since it might lead to another cluster.
const COMPARE_TIMEOUT: Duration = Duration::from_millis(250);

/// How often a scan updates its progress.
const PAIRS_PER_REPORT: u64 = 100;

/// Runs a command and writes its result to `out`.
pub async fn run(
    args: Args,
    progress: &Progress,
    retry: &Retry,
    out: &mut impl Write,
) -> Result<(), Failure> {
    let need = roles::Need::of(&args.command);
    let (is_on_keys, is_list) = (args.command.is_on_keys(), args.command.lists_objects());
    let (credentials, output) = (credentials_of(&args)?, args.output);
    let builder = credentials.add_to(builder_of(&args)).endpoints(&args.endpoints);
    let ended = dispatch(args, credentials, (progress, retry), out).await;
    if output == Output::Json && matches!(ended, Err(Failure::Client(Error::Conflict { .. }))) {
        retry.look_for_rival(builder).await;
    }
    ended.map_err(|failure| match failure {
        Failure::Client(Error::NotFound { message }) if is_list => {
            Failure::NoKeyspaceToList(message)
        }
        Failure::Client(Error::NotFound { message }) if is_on_keys => Failure::NoKeyspace(message),
        failure => need.explain(failure),
    })
}

fn credentials_of(args: &Args) -> Result<Credentials, Failure> {
    // `certs` makes the files that the environment may name already.
    if args.command.is_offline() {
        return Ok(Credentials::default());
    }
    // A malformed endpoint is reported when the client connects.
    let endpoints: Vec<_> = args.endpoints.split(',').filter_map(|at| at.parse().ok()).collect();
    args.credentials.load(&endpoints).map_err(unusable)
}

fn unusable(error: CredentialError) -> Failure {
    Failure::BadUsage(error.to_string())
}

async fn dispatch(
    args: Args,
    credentials: Credentials,
    (progress, retry): (&Progress, &Retry),
    out: &mut impl Write,
) -> Result<(), Failure> {
    let mut builder = credentials.add_to(builder_of(&args));
    if args.output == Output::Text {
        builder = builder.on_retry(progress.retry_warner());
        // `status` compares the endpoints more thoroughly.
        if !matches!(args.command, Command::Status { node: false }) {
            builder = builder.on_warning(progress.warner()).compare_timeout(COMPARE_TIMEOUT);
        }
    }
    let (without_endpoints, builder) = (builder.clone(), builder.endpoints(&args.endpoints));
    let mut escaping = Escaping(out);
    let mut out: &mut dyn Write = match is_verbatim(&args.command) {
        true => &mut escaping.0,
        false => &mut escaping,
    };
    let Args { keyspace, timeout, output, .. } = args;
    let session = Session { builder, keyspace, timeout, output, progress, retry, out: &mut out };
    match args.command {
        Command::Put { key, value, literal, ttl, if_version, if_absent } => {
            let mut options = PutOptions::new();
            if let Some(ttl) = ttl {
                options = options.ttl(ttl);
            }
            if let Some(version) = if_version.or(if_absent.then_some(0)) {
                options = options.if_version(version);
            }
            session.put(key.bytes()?, payload(value, literal)?, options).await
        }
        Command::Get { key, stale } => session.get(key.bytes()?, stale).await,
        Command::Delete { key, if_version } => session.delete(key.bytes()?, if_version).await,
        Command::Increment { key, by } => session.increment(key.bytes()?, by).await,
        Command::GetMany(keys) => session.get_many(keys).await,
        Command::Transact { calls } => session.transact(calls).await,
        Command::Atomic { lines } => session.atomic(lines).await,
        Command::Scan { prefix, limit, stale } => session.scan(prefix, limit, stale).await,
        Command::Watch(watch) => {
            if args.credentials.token.is_some_and(|token| !token.trim().starts_with("rkv_")) {
                session.warn("--token is a user's credential: to continue a watch, use --resume");
            }
            session.watch(watch).await
        }
        Command::Lock(lock) => session.lock(lock).await,
        Command::Status { node: true } => session.node_status().await,
        Command::Status { node: false } => {
            session.cluster_status(without_endpoints, &args.endpoints).await
        }
        Command::Top(top) => {
            let token = credentials.token().map_err(unusable)?;
            session.top(top, &args.endpoints, !args.no_direct, token, credentials.tls()).await
        }
        Command::LogLevel(asked) => {
            session.log_level(asked, without_endpoints, &args.endpoints).await
        }
        Command::Keyspace(command) => session.keyspace(command).await,
        Command::Shard(command) => session.shard(command).await,
        Command::Plugin(command) => {
            session.plugin(command, without_endpoints, (&args.endpoints, !args.no_direct)).await
        }
        Command::Timer(command) => session.timer(command).await,
        Command::Outbox(command) => session.outbox(command).await,
        Command::Workflow(command) => session.workflow(command).await,
        Command::Object(command) => session.object(command).await,
        Command::Call(call) => session.call(call).await,
        Command::Node(command) => session.node(command).await,
        Command::Operation(command) => session.operation(command).await,
        Command::Cluster(command) => session.level(command).await,
        Command::Balancer(command) => session.balancer(command).await,
        Command::User(users) => session.user(users).await,
        Command::Auth(command) => session.auth(command).await,
        Command::Whoami => session.whoami().await,
        Command::Backup(command) => session.backup(command).await,
        Command::Restore(restore) => session.restore(restore).await,
        Command::Export(export) => session.export(export).await,
        Command::Import(import) => session.import(import).await,
        Command::Certs(certs) => session.certs(certs),
        Command::Completions { shell } => manual::completions(shell, session.out),
        Command::Man(man) => manual::man(man, session.out),
    }
}

/// The options of a client, without endpoints and credentials.
fn builder_of(args: &Args) -> ClientBuilder {
    let timeout = args.timeout.unwrap_or(DEFAULT_TIMEOUT);
    let mut builder = RaftKVClient::builder()
        .request_timeout(timeout)
        .connect_timeout(timeout.min(DEFAULT_TIMEOUT))
        .direct(!args.no_direct);
    if let Some(timeout) = args.timeout {
        builder = builder.lookup_timeout(timeout);
    }
    if let Some(keyspace) = &args.keyspace {
        builder = builder.keyspace(keyspace);
    }
    builder
}

/// Whether a command writes raw data, or lays out and escapes its output itself.
fn is_verbatim(command: &Command) -> bool {
    matches!(
        command,
        Command::Get { .. }
            | Command::GetMany(_)
            | Command::Call(_)
            | Command::Scan { .. }
            | Command::Plugin(crate::args::PluginCommand::Rows(_))
            | Command::Watch(_)
            | Command::Export(_)
            | Command::Top(_)
            | Command::Completions { .. }
            | Command::Man(_)
    )
}

/// One run of the program, once its arguments are known.
struct Session<'a, W> {
    builder: ClientBuilder,
    /// The value of `--keyspace`, which the builder has too.
    keyspace: Option<String>,
    /// The value of `--timeout`.
    timeout: Option<Duration>,
    output: Output,
    progress: &'a Progress,
    retry: &'a Retry,
    out: &'a mut W,
}

impl<W: Write> Session<'_, W> {
    /// Warns people. With JSON output, stderr has nothing but the error.
    fn warn(&self, message: &str) {
        if self.output == Output::Text {
            self.progress.warn(message);
        }
    }

    async fn put(self, key: Vec<u8>, value: Vec<u8>, options: PutOptions) -> Result<(), Failure> {
        let client = self.builder.connect().await?;
        let version = client.put_with(&key, value, options).await?;
        match self.output {
            Output::Text => writeln!(self.out, "version {version}")?,
            Output::Json => write_json(self.out, &json::written(&key, version))?,
        }
        Ok(())
    }

    async fn get(self, key: Vec<u8>, stale: bool) -> Result<(), Failure> {
        let client = self.builder.connect().await?;
        let found = match stale {
            true => client.get_stale(&key).await?,
            false => client.get_with_version(&key).await?,
        };
        let Some(found) = found else {
            return Err(no_such(&key));
        };
        match self.output {
            Output::Text => {
                self.out.write_all(&found.value)?;
                self.out.write_all(b"\n")?;
            }
            Output::Json => {
                write_json(self.out, &json::found(&key, &found))?;
            }
        }
        Ok(())
    }

    async fn increment(self, key: Vec<u8>, by: i64) -> Result<(), Failure> {
        let client = self.builder.connect().await?;
        let number = client.increment(&key, by).await?;
        match self.output {
            Output::Text => writeln!(self.out, "{number}")?,
            Output::Json => write_json(self.out, &json::number(&key, number))?,
        }
        Ok(())
    }

    async fn delete(self, key: Vec<u8>, if_version: Option<u64>) -> Result<(), Failure> {
        let client = self.builder.connect().await?;
        let existed = match if_version {
            Some(version) => {
                client.compare_and_delete(&key, version).await?;
                // Version 0 requires the key to be absent.
                version != 0
            }
            None => client.delete(&key).await?,
        };
        match self.output {
            Output::Text if existed => writeln!(self.out, "deleted")?,
            Output::Text => {}
            Output::Json => write_json(self.out, &json::deleted(&key, existed))?,
        }
        match existed {
            true => Ok(()),
            false => Err(no_such(&key)),
        }
    }

    async fn scan(self, prefix: Prefix, limit: Option<u64>, stale: bool) -> Result<(), Failure> {
        let keys_in_hex = prefix.hex;
        let (prefix, after) = prefix.bytes()?;
        let client = self.builder.connect().await?;
        let mut scan = client.scan(prefix).after(after);
        if let Some(limit) = limit {
            scan = scan.limit(limit);
        }
        if stale {
            scan = scan.stale();
        }
        let mut pairs = scan.stream();
        let mut count = 0_u64;
        while let Some(pair) = pairs.next().await.transpose()? {
            if count.is_multiple_of(PAIRS_PER_REPORT) {
                self.progress.say(format!("scanning: {count} pairs so far"));
            }
            count += 1;
            if self.output == Output::Json {
                write_json(self.out, &json::pair(&pair.key, &pair.value, pair.version))?;
                continue;
            }
            let key = match keys_in_hex {
                true => hex::encode(&pair.key),
                false => escape_bytes(&pair.key),
            };
            writeln!(self.out, "{key}\t{}", escape_bytes(&pair.value))?;
        }
        Ok(())
    }

    async fn node_status(self) -> Result<(), Failure> {
        let client = self.builder.connect().await?;
        let status = client.status().await?;
        match self.output {
            Output::Text => self.out.write_all(text::status(&status).as_bytes())?,
            Output::Json => write_json(self.out, &json::status(&status))?,
        }
        Ok(())
    }
}

/// Writes a value on a line of its own.
fn write_json(out: &mut impl Write, value: &Value) -> io::Result<()> {
    writeln!(out, "{}", escape_json(&value.to_string()))
}

/// Tells the user of something that did not stop the command.
fn note(text: &str) {
    raft_kv_text::to_stderr(&format_args!("note: {text}"));
}

/// The bytes of a value or command: the argument itself, or stdin for `-`.
fn payload(argument: OsString, literal: bool) -> Result<Vec<u8>, Failure> {
    match argument == "-" && !literal {
        true => read_stdin(),
        false => Ok(argument.into_vec()),
    }
}

fn read_stdin() -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    match io::stdin().lock().read_to_end(&mut bytes) {
        Ok(_) => Ok(bytes),
        Err(error) => Err(Failure::BadUsage(format!("cannot read stdin: {error}"))),
    }
}

fn no_such(key: &[u8]) -> Failure {
    Failure::NoSuchKey(escape_bytes(key))
}
