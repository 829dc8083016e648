//! Adding a plugin. The operation has no state beyond its request.

use std::fmt;

use super::{Request, number};
use crate::meta::{
    MetaError, MetaState, StoredOperation, StoredRequest, operation::Kind, request::RequestKind,
};

/// Brings a plugin to all nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddPlugin {
    pub plugin: String,
    pub version: String,
}

/// The stored number of its step.
const SPREAD: i32 = 12;

impl fmt::Display for AddPlugin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "add plugin {} {}", self.plugin, self.version)
    }
}

impl RequestKind for AddPlugin {
    type Running = Self;

    fn name(&self) -> &'static str {
        "add_plugin"
    }

    fn check(self, state: &MetaState) -> Result<Self, MetaError> {
        state.plugin_named(&self.plugin, &self.version)?;
        Ok(self)
    }

    fn store(self) -> StoredRequest {
        let Self { plugin, version } = self;
        StoredRequest { plugin, version, ..StoredRequest::of(number::ADD_PLUGIN) }
    }

    fn read(stored: StoredRequest) -> Self {
        Self { plugin: stored.plugin, version: stored.version }
    }

    fn read_running(self, _: &StoredOperation) -> Option<Self> {
        Some(self)
    }
}

impl Kind for AddPlugin {
    fn request(&self) -> Request {
        Request::AddPlugin(self.clone())
    }

    fn step(&self) -> (i32, &'static str) {
        (SPREAD, "spread")
    }
}
