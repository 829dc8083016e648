//! Why an attempt of a step failed. The step is tried again, and the text becomes the operation's
//! message.

use raft_kv_topology::meta::MetaError;
use raft_lite::RequestError;

/// Why a call of the controller failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ControlError {
    /// An order to a node or to a shard's leader failed.
    #[error("the shard is unavailable: {0}")]
    Unavailable(RequestError),
    /// The cluster's state does not allow the change. Nothing happened.
    #[error("{0}")]
    Conflict(String),
    /// Any other failure. The call may have taken effect.
    #[error("{0}")]
    Other(String),
}

impl From<MetaError> for ControlError {
    fn from(error: MetaError) -> Self {
        match error {
            MetaError::Conflict(message) => ControlError::Conflict(message),
            error => ControlError::Other(error.to_string()),
        }
    }
}

impl ControlError {
    /// The error of a call that will never be answered.
    pub(crate) fn lost() -> Self {
        ControlError::Unavailable(RequestError::OutcomeUnknown("no answer came".to_owned()))
    }

    /// Its text, without saying that the shard is unavailable.
    pub fn cause(&self) -> String {
        match self {
            ControlError::Unavailable(error) => error.to_string(),
            other => other.to_string(),
        }
    }
}
