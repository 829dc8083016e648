//! Reloads the file of endpoints. An invalid or missing file changes nothing: the last valid one
//! stays in force.

mod parse;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use super::NodeError;
use crate::{
    ingress::{Cause, Followed, Follower},
    service::{Endpoint, Endpoints},
};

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
        let mut follower = Follower::new(vec![path.to_owned()]);
        follower.skip_current();
        let mut reload = Reload { paths: vec![path.to_owned()] };
        let endpoints = reload.read().map_err(NodeError::Config)?;
        Ok(Self { endpoints, follower, reload })
    }

    /// The endpoints as they were read.
    pub fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    pub(super) fn follow(self, target: &Arc<Endpoints>) -> Result<(), String> {
        self.reload.install(target, self.endpoints);
        self.follower.start("endpoints", target, self.reload)
    }
}

struct Reload {
    /// The file, and then its CAs.
    paths: Vec<PathBuf>,
}

impl Reload {
    fn read(&mut self) -> Result<Vec<Endpoint>, String> {
        let path = &self.paths[0];
        let file = parse::read(path)
            .map_err(|reason| format!("--endpoints-file {}: {reason}", path.display()))?;
        self.paths.splice(1.., file.cas.into_keys().flatten());
        Ok(file.endpoints)
    }

    fn install(&self, target: &Endpoints, endpoints: Vec<Endpoint>) {
        let count = endpoints.len();
        target.replace(endpoints);
        tracing::info!("loaded {count} endpoints from {}", self.paths[0].display());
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

    fn paths(&self) -> Option<&[PathBuf]> {
        Some(&self.paths)
    }
}
