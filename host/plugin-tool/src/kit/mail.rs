//! Messages and their outcomes as a test sees them. The test's side keeps the outbox, and chooses the next step.

use bytes::Bytes;
use raft_kv_sandbox::{FailureKind, Outgoing, PluginFailure, PluginResult};
use raft_kv_sdk::http::{Request, Response};
use raft_kv_topology::mail::{Failure, MAX_ANSWER_BYTES, MAX_STEP_ANSWER_BYTES, Outcome};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The longest response of an endpoint that reaches a callback.
const MAX_RESPONSE_BYTES: usize = 256 << 10;
/// The kind of `send` for an endpoint.
const ENDPOINT: u32 = 2;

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
    pub(super) fn of(sent: Outgoing) -> Result<Self, String> {
        let Outgoing { kind, to, key, payload, from, token, entropy, time_ms, is_step, .. } = sent;
        let request = (kind == ENDPOINT).then(|| Request::decode(&key, &payload)).transpose()?;
        let request = request.map(|mut request| {
            let terms = request.take_terms(time_ms);
            let key = terms.key.unwrap_or_else(|| hex::encode(&entropy[16..]));
            let Request { method, path, headers, body, .. } =
                request.with_header("idempotency-key", key);
            json!({
                "method": method, "path": path, "headers": headers, "body": hex::encode(body),
                "deadlineMs": terms.deadline_ms, "attempts": terms.attempts,
            })
        });
        let [key, payload, from, token] = [key, payload, from, token].map(Hex);
        Ok(Letter { to, key, payload, from, token, step: is_step, request })
    }
}

/// The answer of a handler or a mock.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Ending {
    Done(Hex),
    Refused(u32, String),
    Unknown(String),
    Response(Answer),
    /// A request that was given up without an effect.
    Declined(Answer),
    /// One that may have had an effect, with the reason.
    Unsure(String, Answer),
}

/// A status, headers and a body.
#[derive(Deserialize, Serialize)]
pub(super) struct Answer(u16, Vec<(String, String)>, Hex);

impl Answer {
    fn encode(self) -> Vec<u8> {
        let mut response = Response::new(self.0).with_body(self.2.0);
        response.headers = self.1;
        response.encode()
    }

    fn cut(self) -> Vec<u8> {
        let mut data = self.encode();
        data.truncate(MAX_RESPONSE_BYTES);
        data
    }
}

impl Ending {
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

    /// The outcome that a node makes of it, unless it would retry.
    pub(super) fn outcome(self, is_step: bool) -> Outcome {
        let most = if is_step { MAX_STEP_ANSWER_BYTES } else { MAX_ANSWER_BYTES };
        match self {
            Ending::Done(Hex(answer)) if answer.len() <= most => Outcome::done(answer),
            Ending::Done(_) => Outcome::answer_not_kept(),
            Ending::Refused(code, message) if is_step => Outcome::refused(code, message).for_step(),
            Ending::Refused(code, message) => Outcome::refused(code, message).without_internals(),
            Ending::Unknown(reason) => Outcome::unknown(reason),
            Ending::Response(answer @ Answer(200..300, ..)) => match answer.encode() {
                data if data.len() <= MAX_RESPONSE_BYTES => Outcome::done(data),
                _ => Outcome::answer_not_kept(),
            },
            Ending::Response(answer @ Answer(400..500, ..)) | Ending::Declined(answer) => {
                Outcome::refused(answer.0.into(), answer.cut())
            }
            Ending::Response(answer) => {
                Ending::Unsure(format!("the endpoint answered {}", answer.0), answer)
                    .outcome(is_step)
            }
            Ending::Unsure(reason, answer) => {
                let mut outcome = Outcome::unknown(reason);
                outcome.response = answer.cut().into();
                outcome
            }
        }
    }
}
