//! The users that are in force, found by their credentials.

use std::{
    collections::HashMap,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use arc_swap::ArcSwap;
use http::{Extensions, HeaderMap, header};
use parking_lot::Mutex;
use raft_kv_tls::Identity;
use raft_kv_users::{Roles, TokenHash, UserFile};

use crate::service::{Caller, ServiceError};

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
            (None, _) => Err(unauthenticated(
                "the request has no credentials: send a user's token (--token, or the header \
                 \"authorization: Bearer TOKEN\") or client certificate",
            )),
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

/// The content of the newest valid file.
#[derive(Default)]
pub(super) struct Users {
    by_credential: ArcSwap<HashMap<Credential, Caller>>,
    /// Rises after each replacement.
    generation: AtomicU64,
    /// Every name that the file has had: a caller is never freed, so it is made once.
    by_name: Mutex<HashMap<&'static str, Caller>>,
}

impl Users {
    /// Puts a file's users in force. All others lose their roles.
    pub(super) fn replace(&self, file: &UserFile) {
        let mut by_name = self.by_name.lock();
        let mut by_credential = HashMap::new();
        for (name, user) in &file.users {
            let caller = by_name.get(name.as_str()).copied().unwrap_or_else(|| Caller::new(name));
            by_name.insert(caller.name(), caller);
            let tokens = user.tokens.iter().copied().map(Credential::Token);
            let names = user.certificates.iter();
            let certificates = names.map(|name| Credential::Certificate(name.as_str().into()));
            by_credential.extend(tokens.chain(certificates).map(|credential| (credential, caller)));
        }
        // Revoked credentials go first, so that they never meet roles that the same edit grants.
        self.by_credential.store(Arc::new(by_credential));
        self.generation.fetch_add(1, Ordering::Release);
        for (name, caller) in by_name.iter() {
            caller.set_roles(file.users.get(*name).map(Roles::of).unwrap_or_default());
        }
        self.generation.fetch_add(1, Ordering::Release);
    }

    pub(super) fn of_keyspace(&self, keyspace: &str) -> Vec<String> {
        let by_name = self.by_name.lock();
        let users = by_name.values().filter(|user| user.is_user_of(keyspace));
        let mut names: Vec<String> = users.map(|user| user.name().to_owned()).collect();
        names.sort();
        names
    }

    pub(super) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    pub(super) fn authenticate(&self, credential: &Credential) -> Result<Caller, ServiceError> {
        self.by_credential.load().get(credential).copied().ok_or_else(|| match credential {
            Credential::Token(_) => unauthenticated(
                "the token is not valid: it is mistyped, was revoked, or is missing from this \
                 node's file of users",
            ),
            Credential::Certificate(name) => unauthenticated(format!(
                "no user has the certificate name {name:?}: an operator can add it with \
                 `raft-kv-client user grant USER --certificate`"
            )),
        })
    }
}

impl fmt::Debug for Users {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Users").finish_non_exhaustive()
    }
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
