//! Messages and their outcomes as a test sees them. The test's side keeps the outbox, and chooses the next step.

use bytes::Bytes;
use raft_kv_sandbox::{FailureKind, Outgoing, PluginFailure, PluginResult};
use raft_kv_sdk::http::{
    Request,
    calls::{End, failure_of},
};
use raft_kv_service::calls::outcome_of;
use raft_kv_topology::mail::{Failure, MAX_ANSWER_BYTES, MAX_STEP_ANSWER_BYTES, Outcome};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Bytes, which are hexadecimal in JSON.
#[derive(Clone, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
pub(super) struct Hex(pub(super) Bytes);

impl TryFrom<String> for Hex {
    type Error = hex::FromHexError;

    fn try_from(digits: String) -> Result<Self, Self::Error> {
        Ok(Hex(hex::decode(digits)?.into()))
    }
}

impl From<Hex> for String {
    fn from(bytes: Hex) -> String {
        hex::encode(bytes.0)
    }
}

#[derive(Deserialize, Serialize)]
pub(super) struct Letter {
    pub(super) number: u64,
    to: String,
    pub(super) key: Hex,
    pub(super) payload: Hex,
    pub(super) from: Hex,
    pub(super) token: Hex,
    /// Whether it is a workflow's step.
    #[serde(default)]
    pub(super) step: bool,
    /// Set for an endpoint.
    request: Option<Value>,
}

impl Letter {
    pub(super) fn of(number: u64, sent: &Outgoing, request: Option<&Request>) -> Self {
        let request = request.map(|Request { method, path, headers, body, .. }| {
            json!({ "method": method, "path": path, "headers": headers, "body": hex::encode(body) })
        });
        let [key, payload, from, token] =
            [&sent.key, &sent.payload, &sent.from, &sent.token].map(|bytes| Hex(bytes.clone()));
        Letter {
            number,
            to: sent.to.clone(),
            key,
            payload,
            from,
            token,
            step: sent.is_step,
            request,
        }
    }
}

/// The answer of a handler or a mock.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Ending {
    Done(Hex),
    Refused(u32, String),
    Unknown(String),
    /// The fields of a request's `Outcome`, and the error of a dead letter.
    Call {
        kind: i32,
        code: u32,
        data: Hex,
        response: Hex,
        error: Option<String>,
    },
}

impl Ending {
    pub(super) fn of_call(end: End) -> Self {
        let error = failure_of(&end.outcome).map(|failure| failure.message);
        let Outcome { kind, code, data, response, .. } = outcome_of(end);
        Ending::Call { kind, code, data: Hex(data), response: Hex(response), error }
    }

    pub(super) fn of(result: PluginResult) -> Self {
        match result {
            Ok(answer) => Ending::Done(Hex(answer)),
            Err(PluginFailure { kind: FailureKind::Failed, code, message }) => {
                Ending::Refused(code, message)
            }
            Err(PluginFailure { kind, message, .. }) => {
                let fault = Failure::fault(&format!("{kind}: {message}"));
                Ending::Refused(fault.code, fault.message)
            }
        }
    }

    /// The outcome that a node makes of it.
    pub(super) fn outcome(self, is_step: bool) -> Outcome {
        let most = if is_step { MAX_STEP_ANSWER_BYTES } else { MAX_ANSWER_BYTES };
        match self {
            Ending::Done(Hex(answer)) if answer.len() <= most => Outcome::done(answer),
            Ending::Done(_) => Outcome::answer_not_kept(),
            Ending::Refused(code, message) if is_step => Outcome::refused(code, message).for_step(),
            Ending::Refused(code, message) => Outcome::refused(code, message).without_internals(),
            Ending::Unknown(reason) => Outcome::unknown(reason),
            Ending::Call { kind, code, data, response, .. } => {
                let mut outcome = Outcome::done(data.0);
                (outcome.kind, outcome.code, outcome.response) = (kind, code, response.0);
                outcome
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use raft_kv_sdk::mail::{MAX_ANSWER_LEN, MAX_MESSAGE_LEN, MAX_STEP_ANSWER_LEN};

    use super::{MAX_ANSWER_BYTES, MAX_STEP_ANSWER_BYTES};

    #[test]
    fn the_node_and_both_sdks_have_the_same_bounds_of_answers() {
        assert_eq!(
            [MAX_ANSWER_BYTES, MAX_STEP_ANSWER_BYTES],
            [MAX_ANSWER_LEN, MAX_STEP_ANSWER_LEN]
        );
        let (step, child) = (MAX_STEP_ANSWER_LEN >> 20, MAX_MESSAGE_LEN >> 10);
        let text = format!("a step keeps {step} MiB, and {child} KiB of a child");
        let library = include_str!("../../../../sdk/typescript/src/workflows/replay.ts");
        assert!(library.contains(&text), "{text}");
    }
}
