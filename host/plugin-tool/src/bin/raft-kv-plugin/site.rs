//! The web side of `dev`, for a project with a `web.toml`: it keeps the node's web file and the served page up to date.

mod server;
mod web_file;

use std::{
    fs,
    io::{self, Write},
    mem,
    path::{Path, PathBuf},
    sync::Arc,
    time::SystemTime,
};

use raft_kv_plugin_tool::page;
use tempfile::NamedTempFile;

use super::{Failure, page::stub_of, say};
use server::Server;

const WEB_FILE: &str = "web.toml";

pub(super) struct Site {
    project: PathBuf,
    server: Arc<Server>,
    /// The node's web file.
    pub(super) file: PathBuf,
    /// That of `--keyspace`.
    named_keyspace: Option<String>,
    /// The one that the node's web file opens.
    open_keyspace: String,
    file_changed_at: Option<SystemTime>,
    /// Of the running build.
    stub: Option<String>,
    built_from: Option<Vec<(PathBuf, SystemTime)>>,
}

impl Site {
    pub(super) fn start(
        project: &Path,
        keyspace: Option<String>,
        node_port: u16,
        page_port: Option<u16>,
    ) -> Result<Option<Self>, Failure> {
        let file_changed_at = changed_at(project);
        if file_changed_at.is_none() {
            let needless = format!("--page-port requires a file {WEB_FILE} in the project");
            return page_port.map_or(Ok(None), |_| Err(Failure::Usage(needless)));
        }
        let mut site = Site {
            project: project.to_owned(),
            server: Server::start(page_port, node_port)?,
            file: PathBuf::new(),
            named_keyspace: keyspace,
            open_keyspace: String::new(),
            file_changed_at,
            stub: None,
            built_from: None,
        };
        // The port is taken, so a second `dev` cannot overwrite this file.
        site.file = project.join(format!("target/web-{}.toml", site.server.port));
        site.write_file()?;
        Ok(Some(site))
    }

    /// Takes note of the build that the node now runs.
    pub(super) fn follow(&mut self, keyspace: &str, module: &[u8]) -> Result<(), Failure> {
        let stub = Some(stub_of(module));
        if self.stub != stub {
            (self.stub, self.built_from) = (stub, None);
        }
        self.server.content.lock().keyspace = keyspace.to_owned();
        match &self.open_keyspace {
            open if open == keyspace => Ok(()),
            open => say(&format!(
                "warning: {WEB_FILE} names the keyspace {open}, so {keyspace} has no end users or webhooks"
            )),
        }
    }

    /// Applies the changes to `web.toml` and the page. After a faulty one, the previous state stays.
    pub(super) fn refresh(&mut self) -> Result<(), Failure> {
        let changed = changed_at(&self.project);
        if mem::replace(&mut self.file_changed_at, changed) != changed
            && let Err(Failure::Usage(message) | Failure::Here(message)) = self.write_file()
        {
            say(&format!("not reloaded: {message}"))?;
        }
        let Some(stub) = &self.stub else { return Ok(()) };
        let sources = page::changed_at(&self.project);
        if self.built_from.as_ref() == Some(&sources) {
            return Ok(());
        }
        let url = format!("http://127.0.0.1:{}/", self.server.port);
        if self.built_from.insert(sources).is_empty() {
            self.server.content.lock().files.clear();
            return say(&format!("serving tokens for end users at {url}dev/token?user=NAME"));
        }
        match page::build(&self.project, stub) {
            Ok(files) => {
                self.server.content.lock().files = files;
                say(&format!("serving the page at {url}"))
            }
            Err(error) => say(&format!("page not built: {error}")),
        }
    }

    fn write_file(&mut self) -> Result<(), Failure> {
        let source = self.project.join(WEB_FILE);
        let (keyspace, text) =
            web_file::for_dev(&source, self.named_keyspace.as_deref(), &self.server)
                .map_err(|fault| Failure::Usage(format!("{}: {fault}", source.display())))?;
        self.open_keyspace = keyspace;
        let folder = self.project.join("target");
        let write = || -> io::Result<()> {
            fs::create_dir_all(&folder)?;
            // Only this user can read it.
            let mut draft = NamedTempFile::new_in(&folder)?;
            draft.write_all(text.as_bytes())?;
            Ok(draft.persist(&self.file).map(drop)?)
        };
        write().map_err(|error| {
            Failure::Here(format!("cannot write {}: {error}", self.file.display()))
        })
    }
}

fn changed_at(project: &Path) -> Option<SystemTime> {
    project.join(WEB_FILE).metadata().ok()?.modified().ok()
}
