//! Users and roles.

mod audit;
mod audit_targets;
mod backup;
mod command_line;
mod console;
mod delete_prefix;
mod file;
mod history;
mod import;
mod keys;
mod keyspaces;
mod limits;
mod managed;
mod programs;
mod replicated;
mod requests;
mod revocation;
pub(crate) mod routes;
mod strangers;
mod tenant_limits;
mod variables;
mod watches;

use std::{path::PathBuf, time::Duration};

use raft_kv_client::RaftKVClient;
use raft_kv_tests::{Node, NodeOptions, cli, http::Response, wait_for};
use tempfile::TempDir;

const PATIENCE: Duration = Duration::from_secs(60);

/// A file of users, which has the administrator `root` from the start.
pub(crate) struct Users {
    folder: TempDir,
    root: String,
}

impl Users {
    pub(crate) fn new() -> Self {
        let mut users = Users { folder: tempfile::tempdir().unwrap(), root: String::new() };
        users.root = users.edit("add root --admin");
        users
    }

    fn file(&self) -> PathBuf {
        self.folder.path().join("users.toml")
    }

    /// Runs `raft-kv-client user` with these words.
    fn run(&self, words: &str) -> cli::Ran {
        let file = self.file();
        let command = ["user", "--auth-file", file.to_str().unwrap()];
        cli::run("http://127.0.0.1:1", command.into_iter().chain(words.split(' ')))
    }

    /// The output of a command that has to succeed: the token, if it makes one.
    pub(crate) fn edit(&self, words: &str) -> String {
        let ran = self.run(words);
        assert_eq!(ran.code, 0, "{words}: {}", ran.stderr);
        ran.text().trim().to_owned()
    }

    /// Edits the file, and waits until the node has loaded it.
    fn change(&self, node: &Node, words: &str) -> String {
        reloaded(node, || self.edit(words))
    }

    pub(crate) fn node(&self) -> NodeOptions {
        NodeOptions::new().default_plugin().shards(1).arg("--auth-file").arg(self.file())
    }

    /// The value of one series of a node's metrics.
    fn metric(&self, node: &Node, series: &str) -> f64 {
        let text = send(node, &self.root, "GET /metrics", "").text();
        let value = text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        value.unwrap_or_else(|| panic!("no {series}")).parse().unwrap()
    }
}

/// Runs an edit of the file of users, and waits for the node's next reload. Earlier edits must have
/// been loaded, or that reload may be theirs.
fn reloaded<T>(node: &Node, edit: impl FnOnce() -> T) -> T {
    let loads = || node.stderr().matches(" users from ").count();
    let before = loads();
    let output = edit();
    wait_for("the reload", PATIENCE, || (loads() > before).then_some(()));
    output
}

/// Sends `METHOD /path` over HTTP. An empty token stands for none.
fn send(node: &Node, token: &str, route: &str, body: &str) -> Response {
    let (method, target) = route.split_once(' ').unwrap();
    let bearer = format!("Bearer {token}");
    let headers = [("authorization", bearer.as_str())];
    let headers = if token.is_empty() { &[][..] } else { &headers[..] };
    node.http().request_with_headers(method, target, headers, body.as_bytes()).unwrap()
}

/// A gRPC request with a token.
fn signed<T>(token: &str, message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
    request
}

/// A client that would retry for a long time, if it retried refusals.
async fn client(node: &Node, token: &str) -> RaftKVClient {
    let builder = RaftKVClient::builder().endpoints(node.endpoint()).request_timeout(10 * PATIENCE);
    builder.token(token).connect().await.unwrap()
}
