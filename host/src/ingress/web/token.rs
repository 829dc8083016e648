//! Verifies an end user's JWT. A refusal says why, and repeats no value of the token or the file.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use jsonwebtoken::{
    AlgorithmFamily, Header, Validation, dangerous::insecure_decode, decode, errors::ErrorKind,
};
use raft_kv_service::{EndUser, ServiceError};
use serde::Deserialize;
use serde_json::{Map, Value, value::RawValue};

use super::keys::Keys;
use crate::ingress::auth::unauthenticated;

/// Has room for some hundred ids of groups.
const MAX_TOKEN_BYTES: usize = 32 << 10;
/// OpenID Connect's limit.
const MAX_SUBJECT_BYTES: usize = 255;
/// The year 5138. A time in milliseconds is above it, and would never come.
const MAX_EXPIRY_SECONDS: f64 = 1e11;
const EXPIRED: &str = "has expired: get a new one";

/// A source of tokens that a keyspace trusts.
pub(super) struct Issuer {
    pub(super) name: String,
    /// An end user's id is this and its subject. An id belongs to the issuer with the longest prefix of it.
    pub(super) id_prefix: String,
    /// Whether the file states the prefix. Only a sole issuer may leave it out, and then has none.
    pub(super) has_own_prefix: bool,
    pub(super) audiences: Vec<String>,
    /// The first of these claims that a token has names its audience.
    pub(super) audience_claims: Vec<String>,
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

/// The refusal of a bearer that is no JWT.
pub(super) fn opaque() -> ServiceError {
    refusal(
        "is not a signed JWT, and the node cannot verify an opaque or encrypted one: ask the \
         provider for a JWT, at Auth0 by naming an audience at sign-in",
    )
}

pub(super) fn verify(issuers: &[Issuer], token: &[u8]) -> Result<EndUser, ServiceError> {
    if token.len() > MAX_TOKEN_BYTES {
        return Err(refusal("is longer than 32 KiB"));
    }
    let read = insecure_decode::<Unverified>(token)
        .map_err(|_| refusal("is malformed, unsigned, or signed with an unsupported algorithm"))?;
    let issuer = issuers.iter().find(|issuer| read.claims.iss.as_ref() == Some(&issuer.name));
    let issuer = issuer.ok_or_else(|| refusal("has no issuer (iss) that this keyspace trusts"))?;
    let mut claims = issuer.decode(&read.header, token)?;
    issuer.check_audience(&claims)?;
    let subject = claims.get("sub").and_then(Value::as_str).unwrap_or_default().to_owned();
    if !(1..=MAX_SUBJECT_BYTES).contains(&subject.len()) {
        return Err(refusal("must have a subject (sub) that is a string of 1 to 255 bytes"));
    }
    let id = format!("{}{subject}", issuer.id_prefix);
    let mut longer = issuers.iter().filter(|other| other.id_prefix.len() > issuer.id_prefix.len());
    if longer.any(|other| id.starts_with(&other.id_prefix)) {
        return Err(refusal("has a subject (sub) that would give it an id of another issuer"));
    }
    let seconds = claims.get("exp").and_then(Value::as_f64).unwrap_or_default();
    if seconds > MAX_EXPIRY_SECONDS {
        return Err(refusal("has an expiry (exp) in milliseconds: give it in seconds"));
    }
    let expiry = Duration::try_from_secs_f64(seconds).unwrap_or_default();
    claims.retain(|name, _| issuer.claims.contains(name));
    let user = EndUser::new((&issuer.name, &subject), &id, claims, expiry);
    // The library's minute of leeway is wanted only for `nbf`.
    if user.expires_in().is_zero() { Err(refusal(EXPIRED)) } else { Ok(user) }
}

impl Issuer {
    fn check_audience(&self, claims: &Map<String, Value>) -> Result<(), ServiceError> {
        let mut names = self.audience_claims.iter();
        let Some((name, value)) = names.find_map(|name| claims.get_key_value(name)) else {
            let names = self.audience_claims.join(" or ");
            return Err(refusal(&format!(
                "has no valid claim {names} to name its application (the issuer's audience-claim)"
            )));
        };
        let named = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        match named.iter().any(|one| self.audiences.iter().any(|audience| one == audience)) {
            true => Ok(()),
            false => Err(refusal(&format!("is for another audience ({name})"))),
        }
    }

    /// The claims that the node or a method reads. One that cannot be decoded, such as a name that ends in
    /// half an emoji, is null.
    fn used(&self, all: BTreeMap<String, Box<RawValue>>) -> Map<String, Value> {
        let is_used = |name: &String| {
            ["sub", "exp"].contains(&name.as_str())
                || self.audience_claims.contains(name)
                || self.claims.contains(name)
        };
        let used = all.into_iter().filter(|(name, _)| is_used(name));
        used.map(|(name, raw)| (name, serde_json::from_str(raw.get()).unwrap_or_default()))
            .collect()
    }

    fn decode(&self, header: &Header, token: &[u8]) -> Result<Map<String, Value>, ServiceError> {
        let mut rules = Validation::new(header.alg);
        rules.set_required_spec_claims(&["exp", "iss"]);
        rules.set_issuer(&[&self.name]);
        rules.validate_aud = false;
        rules.validate_nbf = true;
        let set = self.keys.current();
        for key in set.keys.iter().filter_map(|key| key.fitting(header)) {
            let fault = match decode(token, key, &rules).map_err(|error| error.into_kind()) {
                Ok(verified) => return Ok(self.used(verified.claims)),
                Err(ErrorKind::InvalidSignature) => continue,
                Err(ErrorKind::ExpiredSignature) => EXPIRED,
                Err(ErrorKind::ImmatureSignature) => "is not valid yet (nbf)",
                Err(
                    ErrorKind::MissingRequiredClaim(name) | ErrorKind::InvalidClaimFormat(name),
                ) => &format!("has no valid claim {name}"),
                Err(_) => "is malformed",
            };
            return Err(refusal(fault));
        }
        // Even for a known id, since an issuer may have changed the key and kept its id.
        self.keys.ask_for_more();
        let may_be_new = header.alg.family() != AlgorithmFamily::Hmac
            && !set.keys.iter().any(|key| key.is_named_by(header));
        if may_be_new && let Some(reason) = self.keys.reason_to_retry(&set, token) {
            return Err(ServiceError::ShardUnavailable { shard: String::new(), reason });
        }
        Err(refusal("has a signature that fits none of its issuer's keys"))
    }
}

fn refusal(fault: &str) -> ServiceError {
    unauthenticated(format!("the token {fault}"))
}
