//! Runs the commands. Each is a function that takes only what it uses: the [`Remote`] cluster, the
//! [`Printer`] of results, or both.

mod atomic;
mod backup;
mod certs;
mod cluster;
mod config;
mod delete_prefix;
mod etcd;
mod history;
mod inspect;
mod keys;
mod keyspace;
mod kv;
mod level;
mod lock;
mod log_level;
mod manual;
mod object;
mod outbox;
mod plugin;
mod recorded_calls;
mod roles;
mod slot_locks;
mod status;
mod switch;
mod timer;
mod top;
mod transact;
mod user;
mod watch;
mod workflow;

use std::{
    ffi::OsString,
    io::{self, Read},
    os::unix::ffi::OsStringExt,
    time::Duration,
};

use raft_kv_client::{
    ClientBuilder, CredentialError, Credentials, Error, PutOptions, RaftKVClient,
};
use raft_kv_text::escape_bytes;

use crate::{
    Failure, Printer, Remote, Result, Retry,
    args::{Args, Command, Output},
};

/// How long to wait for a response by default, and for a connection at most.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs a command and prints its result.
pub async fn run(args: Args, retry: &Retry, printer: &mut Printer) -> Result {
    let need = roles::Need::of(&args.command);
    let (is_on_keys, is_list) = (args.command.is_on_keys(), args.command.lists_objects());
    let (credentials, output) = (credentials_of(&args)?, args.output);
    let builder = credentials.add_to(builder_of(&args)).endpoints(&args.endpoints);
    let ended = dispatch(args, credentials, retry, printer).await;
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

fn credentials_of(args: &Args) -> Result<Credentials> {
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
    retry: &Retry,
    printer: &mut Printer,
) -> Result {
    let progress = printer.progress.clone();
    let mut options = credentials.add_to(builder_of(&args));
    if args.output == Output::Text {
        options = options.on_retry(progress.retry_warner());
    }
    let Args { endpoints, program, keyspace, timeout, no_direct, .. } = args;
    let remote = &Remote { options, endpoints, program, no_direct, keyspace, timeout, progress };
    match args.command {
        Command::Put { key, value, literal, ttl, keep_ttl, if_version, if_absent } => {
            let options = ttl.into_iter().fold(PutOptions::new(), PutOptions::ttl);
            let options = if keep_ttl { options.keep_ttl() } else { options };
            let version = if_version.or(if_absent.then_some(0));
            let options = version.into_iter().fold(options, PutOptions::if_version);
            kv::put(remote, printer, key.bytes()?, payload(value, literal)?, options).await
        }
        Command::Get { key, stale } => kv::get(remote, printer, key.bytes()?, stale).await,
        Command::Delete { key, by_prefix, .. } if by_prefix.prefix => {
            delete_prefix::delete_prefix(remote, printer, &key.bytes()?, by_prefix).await
        }
        Command::Delete { key, if_version, .. } => {
            kv::delete(remote, printer, key.bytes()?, if_version).await
        }
        Command::Increment { key, by, ttl } => {
            kv::increment(remote, printer, key.bytes()?, by, ttl).await
        }
        Command::GetMany(keys) => atomic::get_many(remote, printer, keys).await,
        Command::Transact { calls } => transact::transact(remote, printer, calls).await,
        Command::Atomic { lines } => atomic::atomic(remote, printer, lines).await,
        Command::Scan { prefix, limit, stale } => {
            kv::scan(remote, printer, prefix, limit, stale).await
        }
        Command::Watch(watch) => {
            if args.credentials.token.is_some_and(|token| !token.trim().starts_with("rkv_")) {
                printer.warn("--token is a user's credential: to continue a watch, use --resume");
            }
            watch::watch(remote, printer, watch).await
        }
        Command::Lock(lock) => lock::lock(remote, printer, lock).await,
        Command::Status { node: true } => status::node_status(remote, printer).await,
        Command::Status { node: false } => status::cluster_status(remote, printer).await,
        Command::Top(top) => {
            let token = credentials.token().map_err(unusable)?;
            top::top(remote, printer, top, token, credentials.tls()).await
        }
        Command::LogLevel(asked) => log_level::log_level(remote, printer, asked).await,
        Command::Keyspace(command) => keyspace::keyspace(remote, printer, command).await,
        Command::Shard(command) => cluster::shard(remote, printer, command).await,
        Command::Plugin(command) => plugin::plugin(remote, printer, command).await,
        Command::Timer(command) => timer::timer(remote, printer, command).await,
        Command::Outbox(command) => outbox::outbox(remote, printer, command).await,
        Command::Workflow(command) => workflow::workflow(remote, printer, command).await,
        Command::Object(command) => object::object(remote, printer, retry, command).await,
        Command::Call(call) => plugin::call(remote, printer, call).await,
        Command::Node(command) => cluster::node(remote, printer, command).await,
        Command::Operation(command) => cluster::operation(remote, printer, command).await,
        Command::Cluster(command) => level::level(remote, printer, command).await,
        Command::Balancer(command) => cluster::balancer(remote, printer, command).await,
        Command::User(users) => user::user(remote, printer, users).await,
        Command::Auth(command) => user::auth(remote, printer, command).await,
        Command::Whoami => user::whoami(remote, printer).await,
        Command::History(command) => history::history(remote, printer, command).await,
        Command::Backup(command) => backup::backup(remote, printer, retry, command).await,
        Command::Restore(restore) => backup::restore(remote, printer, restore).await,
        Command::Export(export) => keys::export(remote, printer, export).await,
        Command::Import(import) => keys::import(remote, printer, import).await,
        Command::Certs(certs) => certs::certs(printer, certs),
        Command::Completions { shell } => manual::completions(shell, &mut printer.out),
        Command::Man(man) => manual::man(man, &mut printer.out),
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
pub fn is_verbatim(command: &Command) -> bool {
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

/// Tells the user of something that did not stop the command.
fn note(text: &str) {
    raft_kv_text::to_stderr(&format_args!("note: {text}"));
}

/// The bytes of a value or command: the argument itself, or stdin for `-`.
fn payload(argument: OsString, literal: bool) -> Result<Vec<u8>> {
    match argument == "-" && !literal {
        true => read_stdin(),
        false => Ok(argument.into_vec()),
    }
}

fn read_stdin() -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    match io::stdin().lock().read_to_end(&mut bytes) {
        Ok(_) => Ok(bytes),
        Err(error) => Err(Failure::BadUsage(format!("cannot read stdin: {error}"))),
    }
}

fn no_such(key: &[u8]) -> Failure {
    Failure::NoSuchKey(escape_bytes(key))
}
