//! The object type of a request. It travels as metadata, which the node repeats.
//!
//! No answer tells a node's release. One that ignores the type would answer for the main type, so it is refused.

use raft_kv_proto::{detail_of, object::TYPE_METADATA, v1::error_detail::Detail};
use tonic::{Request, Response, Status};

use crate::{Error, Result};

const MAX_NAME_BYTES: usize = 128;

/// None stands for the main type.
#[derive(Clone, Debug, Default)]
pub(crate) struct ObjectType(pub Option<String>);

impl ObjectType {
    /// Refuses a name that a request cannot carry.
    pub fn check(&self) -> Result<()> {
        let is_name = |name: &str| {
            (1..=MAX_NAME_BYTES).contains(&name.len())
                && name.chars().all(|letter| letter.is_alphanumeric() || letter == '_')
        };
        match self.0.as_deref().is_none_or(is_name) {
            true => Ok(()),
            false => {
                Err(Error::invalid("type", "a type's name has 1 to 128 letters, digits and _"))
            }
        }
    }

    pub fn add_to<T>(&self, mut request: Request<T>) -> Request<T> {
        if let Some(name) = self.0.as_ref().and_then(|name| name.parse().ok()) {
            request.metadata_mut().insert(TYPE_METADATA, name);
        }
        request
    }

    /// Refuses the response of a node that has ignored the type.
    pub fn confirm<T>(&self, response: Response<T>) -> Result<Response<T>, Status> {
        match self.0.is_none() || response.metadata().contains_key(TYPE_METADATA) {
            true => Ok(response),
            false => Err(unsupported()),
        }
    }

    /// The same for a plugin's error, such as a missing object: it may be about the main type.
    pub fn confirm_failure(&self, status: Status) -> Status {
        let is_ignored = self.0.is_some() && !status.metadata().contains_key(TYPE_METADATA);
        let is_plugins = matches!(detail_of(&status), Some(Detail::PluginError(_)));
        if is_ignored && is_plugins { unsupported() } else { status }
    }
}

fn unsupported() -> Status {
    Status::unimplemented("it ignores object types")
}
