//! Reloads the file of endpoints. An invalid or missing file changes nothing: the last valid one
//! stays in force. Only the file in the data folder may be absent, and then the node has no endpoints.

mod parse;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use raft_kv_service::{Endpoint, Endpoints};

use super::NodeError;
use crate::ingress::{Cause, Followed, Follower};

/// A checked file of the HTTP services that plugins can call.
pub struct EndpointsFile {
    endpoints: Vec<Endpoint>,
    follower: Follower,
    reload: Reload,
}

impl EndpointsFile {
    /// Reads the file, and the CAs that it names.
    ///
    /// # Errors
    /// If one cannot be read, or is not valid.
    pub fn read(path: &Path) -> Result<Self, NodeError> {
        Self::open(path, false)
    }

    /// Like [`EndpointsFile::read`], but while the file is absent there are no endpoints.
    pub(super) fn read_optional(path: &Path) -> Result<Self, NodeError> {
        Self::open(path, true)
    }

    fn open(path: &Path, is_optional: bool) -> Result<Self, NodeError> {
        let mut follower = Follower::new(vec![path.to_owned()]);
        follower.skip_current();
        let mut reload = Reload { paths: vec![path.to_owned()], is_optional, is_absent: false };
        let endpoints = reload.read().map_err(NodeError::Config)?;
        Ok(Self { endpoints, follower, reload })
    }

    /// The endpoints as they were read.
    pub fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    pub(super) fn follow(self, target: &Arc<Endpoints>) -> Result<(), String> {
        if !self.reload.is_absent {
            self.reload.install(target, self.endpoints);
        }
        self.follower.start("endpoints", target, self.reload)
    }
}

struct Reload {
    /// The file, and then its CAs.
    paths: Vec<PathBuf>,
    is_optional: bool,
    is_absent: bool,
}

impl Reload {
    fn read(&mut self) -> Result<Vec<Endpoint>, String> {
        let path = &self.paths[0];
        self.is_absent = self.is_optional && !path.exists();
        if self.is_absent {
            self.paths.truncate(1);
            return Ok(Vec::new());
        }
        let file = parse::read(path)
            .map_err(|reason| format!("--endpoints-file {}: {reason}", path.display()))?;
        self.paths.splice(1.., file.cas.into_keys().flatten());
        Ok(file.endpoints)
    }

    fn install(&self, target: &Endpoints, endpoints: Vec<Endpoint>) {
        let count = endpoints.len();
        target.replace(endpoints);
        let path = self.paths[0].display();
        match self.is_absent {
            true => tracing::info!("{path} is gone, so this node has no endpoints"),
            false => tracing::info!("loaded {count} endpoints from {path}"),
        }
    }
}

impl Followed for Reload {
    type Target = Endpoints;

    fn load(&mut self, target: &Endpoints, cause: Cause) -> bool {
        let loaded = self.read().map(|endpoints| self.install(target, endpoints));
        if let (Err(error), Cause::Change) = (&loaded, cause) {
            tracing::error!("{error}; the previous endpoints stay in force until it is corrected");
            target.mark_stale();
        }
        loaded.is_ok()
    }

    fn is_absent(&self) -> bool {
        self.is_absent
    }

    fn paths(&self) -> Option<&[PathBuf]> {
        Some(&self.paths)
    }
}
