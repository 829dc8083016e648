//! Reads the proof of identity from a request.

use std::sync::Arc;

use http::{Extensions, HeaderMap, Request, header};
use raft_kv_service::ServiceError;
use raft_kv_tls::Identity;
use raft_kv_users::TokenHash;

/// The proof of identity that a request carries.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) enum Credential {
    Token(TokenHash),
    /// The common name of a verified client certificate.
    Certificate(Arc<str>),
}

impl Credential {
    /// The request's token, or without one its connection's certificate. A node's certificate is not
    /// a user's.
    pub(super) fn of(headers: &HeaderMap, extensions: &Extensions) -> Result<Self, ServiceError> {
        match (bearer(headers), extensions.get::<Identity>()) {
            (Some(token), _) => Ok(Credential::Token(TokenHash::of(token))),
            _ if headers.contains_key(header::AUTHORIZATION) => Err(unauthenticated(
                "the header authorization has to come once, as \"Bearer TOKEN\"",
            )),
            (None, Some(Identity::Client(name))) => Ok(Credential::Certificate(Arc::clone(name))),
            (None, _) => Err(no_credentials()),
        }
    }
}

/// The token of a request that has exactly one.
pub(in crate::ingress) fn bearer(headers: &HeaderMap) -> Option<&[u8]> {
    let mut values = headers.get_all(header::AUTHORIZATION).iter();
    let (scheme, token) = values.next()?.as_bytes().split_at_checked(b"Bearer ".len())?;
    (scheme.eq_ignore_ascii_case(b"Bearer ") && values.next().is_none()).then(|| token.trim_ascii())
}

pub(in crate::ingress) fn unauthenticated(message: impl Into<String>) -> ServiceError {
    ServiceError::Unauthenticated { message: message.into() }
}

pub(super) fn no_credentials() -> ServiceError {
    unauthenticated(
        "the request has no credentials: send a user's token (--token, or the header \
         \"authorization: Bearer TOKEN\") or client certificate",
    )
}

/// Whether a request has a token or a client's certificate, valid or not.
pub(super) fn is_shown<B>(request: &Request<B>) -> bool {
    request.headers().contains_key(header::AUTHORIZATION)
        || matches!(request.extensions().get(), Some(Identity::Client(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn credential(values: &[&'static str], identity: Identity) -> Option<Credential> {
        let (mut headers, mut extensions) = (HeaderMap::new(), Extensions::new());
        for value in values {
            headers.append(header::AUTHORIZATION, value.parse().unwrap());
        }
        extensions.insert(identity);
        Credential::of(&headers, &extensions).ok()
    }

    #[test]
    fn a_token_wins_over_a_certificate_and_a_malformed_one_is_not_ignored() {
        let client = || Identity::Client("alice".into());
        assert!(credential(&[], client()) == Some(Credential::Certificate("alice".into())));
        assert!(
            credential(&["bearer  t"], client()) == Some(Credential::Token(TokenHash::of(b"t")))
        );
        for values in [&["Basic dDp0"][..], &["t"], &["Bearer t", "Bearer u"]] {
            assert!(credential(values, client()).is_none(), "{values:?}");
        }
        assert!(credential(&[], Identity::Node("alice".into())).is_none());
    }
}
