//! Verifies an end user's JWT. A refusal says why, and repeats nothing of the token or the file.

use std::{sync::Arc, time::Duration};

use jsonwebtoken::{Header, Validation, dangerous::insecure_decode, decode, errors::ErrorKind};
use serde::Deserialize;
use serde_json::{Map, Value};

use super::keys::Keys;
use crate::{
    ingress::auth::unauthenticated,
    service::{EndUser, ServiceError},
};

const MAX_TOKEN_BYTES: usize = 8 << 10;
/// OpenID Connect's limit.
const MAX_SUBJECT_BYTES: usize = 255;
/// The year 5138. A time in milliseconds is above it, and would never come.
const MAX_EXPIRY_SECONDS: f64 = 1e11;
const EXPIRED: &str = "has expired: get a new one";

/// A source of tokens that a keyspace trusts.
pub(super) struct Issuer {
    pub(super) name: String,
    pub(super) audiences: Vec<String>,
    /// The claims that methods see.
    pub(super) claims: Vec<String>,
    pub(super) keys: Arc<Keys>,
}

/// Selects the keys, before anything is verified.
#[derive(Deserialize)]
struct Unverified {
    iss: Option<String>,
}

/// Whether a bearer has the three parts of a JWT. Users' tokens have no dot.
pub(super) fn is_jwt(token: &[u8]) -> bool {
    token.split(|byte| *byte == b'.').count() == 3
}

pub(super) fn verify(issuers: &[Issuer], token: &[u8]) -> Result<EndUser, ServiceError> {
    if token.len() > MAX_TOKEN_BYTES {
        return Err(refusal("is longer than 8 KiB"));
    }
    let read = insecure_decode::<Unverified>(token)
        .map_err(|_| refusal("is malformed, unsigned, or signed with an unsupported algorithm"))?;
    let issuer = issuers.iter().find(|issuer| read.claims.iss.as_ref() == Some(&issuer.name));
    let issuer = issuer.ok_or_else(|| refusal("has no issuer (iss) that this keyspace trusts"))?;
    let mut claims = issuer.decode(&read.header, token)?;
    let id = claims.get("sub").and_then(Value::as_str).unwrap_or_default().to_owned();
    if !(1..=MAX_SUBJECT_BYTES).contains(&id.len()) {
        return Err(refusal("must have a subject (sub) that is a string of 1 to 255 bytes"));
    }
    let seconds = claims.get("exp").and_then(Value::as_f64).unwrap_or_default();
    if seconds > MAX_EXPIRY_SECONDS {
        return Err(refusal("has an expiry (exp) in milliseconds: give it in seconds"));
    }
    let expiry = Duration::try_from_secs_f64(seconds).unwrap_or_default();
    claims.retain(|name, _| issuer.claims.contains(name));
    let user = EndUser::new(&issuer.name, &id, claims, expiry);
    // The library's minute of leeway is wanted only for `nbf`.
    if user.expires_in().is_zero() { Err(refusal(EXPIRED)) } else { Ok(user) }
}

impl Issuer {
    fn decode(&self, header: &Header, token: &[u8]) -> Result<Map<String, Value>, ServiceError> {
        let mut rules = Validation::new(header.alg);
        rules.set_required_spec_claims(&["exp", "iss", "aud"]);
        rules.set_issuer(&[&self.name]);
        rules.set_audience(&self.audiences);
        rules.validate_nbf = true;
        let keys = self.keys.current();
        let mut fitting = keys.iter().filter_map(|key| key.fitting(header)).peekable();
        if fitting.peek().is_none() && self.keys.ask_for_more() {
            let reason = "the node has yet to fetch the keys of the token's issuer".to_owned();
            return Err(ServiceError::ShardUnavailable { shard: String::new(), reason });
        }
        for key in fitting {
            let fault = match decode(token, key, &rules).map_err(|error| error.into_kind()) {
                Ok(verified) => return Ok(verified.claims),
                Err(ErrorKind::InvalidSignature) => continue,
                Err(ErrorKind::ExpiredSignature) => EXPIRED,
                Err(ErrorKind::ImmatureSignature) => "is not valid yet (nbf)",
                Err(ErrorKind::InvalidAudience) => "is for another audience (aud)",
                Err(
                    ErrorKind::MissingRequiredClaim(name) | ErrorKind::InvalidClaimFormat(name),
                ) => &format!("has no valid claim {name}"),
                Err(_) => "is malformed",
            };
            return Err(refusal(fault));
        }
        // An issuer may have changed a key and kept its id.
        self.keys.ask_for_more();
        Err(refusal("has a signature that fits none of its issuer's keys"))
    }
}

fn refusal(fault: &str) -> ServiceError {
    unauthenticated(format!("the token {fault}"))
}
