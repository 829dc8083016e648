//! The destinations outside a plugin's keyspace: the endpoints of `dev`, and missing grants.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
    process::Command,
};

use clap::Args;
use raft_kv::node::EndpointsFile;
use raft_kv_client::RaftKVClient;
use raft_kv_interface::Interface;
use raft_kv_service::Endpoint;
use raft_kv_text::escape;
use toml::{Table, Value};

use super::{Failure, output::warn};

#[derive(Debug, Args)]
pub(super) struct DevEndpoints {
    /// An HTTP service that the plugin may call, such as payments=http://127.0.0.1:9000; repeatable
    #[arg(long, value_name = "NAME=URL")]
    endpoint: Vec<String>,
    /// The same from a node's file of endpoints, which can also have headers and CAs; by default
    /// endpoints.dev.toml, if the project has one
    #[arg(long, value_name = "FILE.toml", conflicts_with = "endpoint")]
    endpoints_file: Option<PathBuf>,
}

impl DevEndpoints {
    /// Takes the project's own file, unless a flag names endpoints.
    pub(super) fn default_to(&mut self, project: &Path) {
        if self.endpoint.is_empty() && self.endpoints_file.is_none() {
            self.endpoints_file =
                Some(project.join("endpoints.dev.toml")).filter(|file| file.exists());
        }
    }

    /// Checks them, and passes them to the node.
    pub(super) fn add_to(&self, node: &mut Command) -> Result<(), Failure> {
        self.names()?;
        if let Some(path) = &self.endpoints_file {
            node.arg("--endpoints-file").arg(path);
        } else if !self.endpoint.is_empty() {
            // A file without a name is gone however this process ends.
            let failed = |error: io::Error| Failure::Here(format!("--endpoint: {error}"));
            let mut file = tempfile::tempfile().map_err(failed)?;
            write!(file, "{}", table_of("endpoints", self.of_flags()?)).map_err(failed)?;
            node.args(["--endpoints-file", "/dev/stdin"]).stdin(file);
        }
        Ok(())
    }

    pub(super) fn names(&self) -> Result<Vec<String>, Failure> {
        let Some(path) = &self.endpoints_file else {
            return Ok(self.of_flags()?.keys().cloned().collect());
        };
        let file = EndpointsFile::read(path).map_err(|error| Failure::Usage(error.to_string()))?;
        Ok(file.endpoints().iter().map(|endpoint| endpoint.name().to_owned()).collect())
    }

    fn of_flags(&self) -> Result<Table, Failure> {
        let wrong = |rule: &str| Failure::Usage(format!("--endpoint: {rule}"));
        let mut all = Table::new();
        for flag in &self.endpoint {
            let (name, url) = flag
                .split_once('=')
                .ok_or_else(|| wrong("write NAME=URL, such as payments=http://127.0.0.1:9000"))?;
            Endpoint::new(name, url).map_err(|rule| wrong(&rule))?;
            if all.insert(name.to_owned(), table_of("url", url).into()).is_some() {
                return Err(wrong(&format!("{name} is given twice")));
            }
        }
        Ok(all)
    }
}

fn table_of(key: &str, value: impl Into<Value>) -> Table {
    Table::from_iter([(key.to_owned(), value.into())])
}

/// Warns of each destination that the running plugin names and cannot reach. `of_dev` are the
/// endpoints of `dev`'s node. The plugin runs already, so a failure to ask is no error.
pub(super) async fn warn_of_missing_grants(
    (client, nodes): (&RaftKVClient, &str),
    keyspace: &str,
    module: &[u8],
    of_dev: Option<&[String]>,
) -> Result<(), Failure> {
    let section = raft_kv_sandbox::custom_section(module, raft_kv_interface::SECTION);
    let Some(Ok(used)) = section.map(Interface::parse) else { return Ok(()) };
    if used.endpoints().chain(used.keyspaces()).next().is_none() {
        return Ok(());
    }
    let Ok(grants) = client.admin().grants(keyspace).await else { return Ok(()) };
    let lacks = |granted: &[String], name: &str| !granted.iter().any(|one| one == name);
    let grant =
        format!("it is granted: raft-kv-client --endpoints {nodes} keyspace grant {keyspace}");
    for name in used.endpoints().filter(|name| lacks(of_dev.unwrap_or(&grants.endpoints), name)) {
        let until = match of_dev {
            Some(_) => format!("dev is started with --endpoint {name}=URL"),
            None => format!("{grant} --endpoint {name}"),
        };
        warn(&escape(&format!("calls to the endpoint {name} wait until {until}")))?;
    }
    for name in used.keyspaces().filter(|name| *name != keyspace && lacks(&grants.keyspaces, name))
    {
        let line = format!("messages to the keyspace {name} wait until {grant} --to {name}");
        warn(&escape(&line))?;
    }
    Ok(())
}
