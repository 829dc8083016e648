//! The gate for etcd's API. A call can have two identities: a user of the node, which is checked here, and a user
//! of its keyspace, whose [`Credentials`] go to the front.

use std::sync::Arc;

use http::{HeaderMap, HeaderName, HeaderValue, Request, header::AUTHORIZATION};
use raft_kv_etcd::{Credentials, Method, Path, error};
use raft_kv_service::ServiceError;
use raft_kv_tls::Identity;
use raft_kv_users::Role;

use super::{Gate, Pass, count_refusal, credential::Credential};
use crate::ingress::{
    class::{Class, Need},
    keyspace::Selection,
    refusal::{Reason, Refusal},
};

static TOKEN: HeaderName = HeaderName::from_static("token");

impl Gate<'_> {
    pub(super) fn check_etcd(
        &self,
        class: Class,
        head: &mut Request<()>,
        keyspace: &mut Selection,
    ) -> Result<Option<Pass>, Refusal> {
        let token = self.take_keyspace_token(head.headers_mut());
        restate_token(head.headers_mut());
        let certificate = match head.extensions().get() {
            _ if head.headers().contains_key(AUTHORIZATION) => None,
            Some(Identity::Client(name)) => Some(Arc::clone(name)),
            _ => None,
        };
        let mut shown = Credentials { token, certificate, keyspace: None };
        if class.etcd.and_then(Path::method) == Some(Method::Authenticate) {
            self.check_doubt().inspect_err(count_refusal)?;
            // The front looks the name up, so that a stranger cannot tell whether the keyspace exists.
            shown.keyspace = self.keyspace_of_login(class, head, std::mem::take(keyspace));
        }
        if shown.token.is_some() || shown.certificate.is_some() || shown.keyspace.is_some() {
            head.extensions_mut().insert(shown);
        }
        self.admit(class, head, keyspace).map_err(|refusal| {
            count_refusal(&refusal);
            match (Credential::of(head.headers(), head.extensions()), refusal) {
                // Clients of etcd take this error as the request to authenticate.
                (Err(_), ServiceError::Unauthenticated { .. }) => {
                    Refusal::new(Reason::Grpc(error::no_user()))
                }
                (_, refusal) => refusal.into(),
            }
        })
    }

    /// Removes the tokens that are not for the node, and returns the first.
    fn take_keyspace_token(&self, headers: &mut HeaderMap) -> Option<Arc<str>> {
        let [first, second] = [&TOKEN, &AUTHORIZATION].map(|name| {
            let sent = String::from_utf8_lossy(headers.get(name)?.as_bytes());
            let token = sent.strip_prefix("Bearer ").unwrap_or(&sent);
            match (Credentials::is_keyspace_token(token), self.is_open()) {
                _ if token.is_empty() => {}
                (true, _) if !self.knows(token.as_bytes()) => {}
                (_, true) => self.warn_of_unchecked_credentials(),
                (_, false) => return None,
            }
            let token = (!token.is_empty()).then(|| Arc::<str>::from(token));
            headers.remove(name);
            token
        });
        first.or(second)
    }

    /// On a node with users, only a caller that may use a keyspace can try the passwords of its users.
    fn keyspace_of_login(
        &self,
        class: Class,
        head: &mut Request<()>,
        mut keyspace: Selection,
    ) -> Option<Arc<str>> {
        let class = Class { need: Need::RoleInKeyspace(Role::Read), ..class };
        self.admit(class, head, &mut keyspace).ok()?;
        Some(keyspace.name().into())
    }
}

/// Clients of etcd send a token as `token`, or as `authorization` without a scheme.
fn restate_token(headers: &mut HeaderMap) {
    let sent = headers.get(&TOKEN).or_else(|| headers.get(AUTHORIZATION));
    let token = sent.map(HeaderValue::as_bytes).filter(|token| !token.contains(&b' '));
    if let Some(Ok(value)) =
        token.map(|token| HeaderValue::from_bytes(&[b"Bearer ", token].concat()))
    {
        headers.insert(AUTHORIZATION, value);
    }
}
