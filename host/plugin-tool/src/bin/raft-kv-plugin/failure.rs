//! Why a command failed: its exit code, and its message as text or JSON.

use std::process::ExitCode;

use raft_kv_client::{
    Error,
    scripting::{code_of, is_outcome_unknown, is_transient},
};
use raft_kv_plugin_tool::{project::ProjectError, toolchain::BuildError};
use raft_kv_sandbox::HostError;
use raft_kv_text::{escape_json, to_stderr};
use serde_json::{Value, json};

/// The kinds of failure, each with its own exit code.
pub(super) enum Failure {
    /// The plugin is faulty.
    Plugin(String),
    Usage(String),
    Here(String),
    /// One of the others, with members that its JSON gets in addition or instead.
    Detailed(Box<Failure>, Value),
}

impl From<ProjectError> for Failure {
    fn from(error: ProjectError) -> Self {
        match error {
            ProjectError::Write { .. } => Failure::Here(error.to_string()),
            _ => Failure::Usage(error.to_string()),
        }
    }
}

impl From<HostError> for Failure {
    fn from(error: HostError) -> Self {
        Failure::Here(error.to_string())
    }
}

impl From<BuildError> for Failure {
    fn from(error: BuildError) -> Self {
        match error {
            BuildError::Failed
            | BuildError::Slips(_)
            | BuildError::TestsFail
            | BuildError::Script(_) => Failure::Plugin(error.to_string()),
            BuildError::NoToolchain
            | BuildError::NoNode(_)
            | BuildError::Sandbox(_)
            | BuildError::Run { .. }
            | BuildError::Write { .. } => Failure::Here(error.to_string()),
            _ => Failure::Usage(error.to_string()),
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Failure::of_request(&error, error.to_string())
    }
}

impl Failure {
    /// A second deployment continues the first, so even an unknown outcome is retryable.
    pub(super) fn of_request(error: &Error, message: String) -> Self {
        let kind = match error {
            Error::InvalidArgument { field, .. } if field == "module" => {
                return Failure::Plugin(message);
            }
            Error::InvalidArgument { .. } | Error::InvalidEndpoint { .. } => Failure::Usage,
            Error::RolledBack { .. } | Error::Conflict { .. } => Failure::Plugin,
            _ => Failure::Here,
        };
        let mut details = json!({
            "code": code_of(error),
            "retryable": is_transient(error),
            "outcome_unknown": is_outcome_unknown(error),
        });
        if let Error::RolledBack { operation } | Error::StillRunning { operation } = error {
            details["operation"] = json!(operation);
        }
        kind(message).with(details)
    }

    pub(super) fn with(self, details: Value) -> Self {
        Failure::Detailed(Box::new(self), details)
    }

    pub(super) fn message(&self) -> &str {
        self.parts().2
    }

    /// Prints it on stderr.
    pub(super) fn report(&self, as_json: bool) -> ExitCode {
        match as_json {
            true => to_stderr(&escape_json(&json!({ "error": self.json() }).to_string())),
            false => to_stderr(&format_args!("raft-kv-plugin: {}", self.message())),
        }
        ExitCode::from(self.parts().0)
    }

    /// The exit code, the code in JSON, and the message.
    fn parts(&self) -> (u8, &'static str, &str) {
        match self {
            Failure::Plugin(message) => (1, "plugin_faulty", message),
            Failure::Usage(message) => (2, "invalid_argument", message),
            Failure::Here(message) => (3, "tool_failed", message),
            Failure::Detailed(failure, _) => failure.parts(),
        }
    }

    fn json(&self) -> Value {
        let Failure::Detailed(failure, Value::Object(details)) = self else {
            let (_, code, message) = self.parts();
            return json!({ "code": code, "message": message, "retryable": false, "outcome_unknown": false });
        };
        let mut json = failure.json();
        details.iter().for_each(|(name, value)| json[name] = value.clone());
        json
    }
}
