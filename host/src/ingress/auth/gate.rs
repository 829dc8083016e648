//! Checks one request against the rules of the moment at which it arrived.

use std::sync::{Arc, Once};

use arc_swap::Guard;
use http::{Request, header};
use raft_kv_service::{ServiceError, UserDoubt};
use raft_kv_users::TokenHash;

use super::{
    count_refusal,
    credential::{Credential, is_shown},
    pass::{Pass, StrangerPass, UserPass},
    refusal_of,
    rules::{Holder, Rules, Source},
    users::Users,
};
use crate::ingress::{
    class::{Class, Kind, Need},
    keyspace::Selection,
    refusal::Refusal,
    web::Web,
};

/// How a node knows a caller. The requests that any user may send have it in their extensions.
#[derive(Clone)]
pub(crate) struct Standing {
    pub(crate) node: Arc<str>,
    /// None on a node without users.
    pub(crate) source: Option<Source>,
    /// When the caller's token expires, in Unix milliseconds.
    pub(crate) expires_ms: Option<u64>,
}

/// All checks of a request share one gate, so that none of them relies on another that has changed.
pub(in crate::ingress) struct Gate<'a> {
    users: &'a Arc<Users>,
    generation: u64,
    pub(super) rules: Guard<Arc<Rules>>,
    web: Option<&'a Web>,
}

impl<'a> Gate<'a> {
    pub(super) fn new(users: &'a Arc<Users>, web: Option<&'a Web>) -> Self {
        // Read first, so that a replacement during the checks is noticed later.
        let generation = users.generation();
        Gate { users, generation, rules: users.rules(), web }
    }

    /// Whether every caller is an admin.
    pub(in crate::ingress) fn is_open(&self) -> bool {
        self.rules.is_open()
    }

    /// Whether a token is a user's.
    pub(in crate::ingress) fn knows(&self, token: &[u8]) -> bool {
        !self.is_open() && self.rules.authenticate(&Credential::Token(TokenHash::of(token))).is_ok()
    }

    /// Whether a client's certificate is optional: on a node with users, a token can stand in for it. A
    /// node that cannot tell yet leaves a request with a token to [`Gate::check`], which asks for a retry.
    pub(in crate::ingress) fn takes_tokens(&self, class: Class, head: &Request<()>) -> bool {
        let asks_for_retry = match class.need {
            Need::Nothing => false,
            // A node outside a cluster serves its own descriptions.
            Need::User if class.kind != Kind::Routing => self.rules.doubt.is_some(),
            _ => self.rules.doubt.is_some() || !self.rules.is_member,
        };
        self.rules.checks_users || (asks_for_retry && is_shown(head))
    }

    /// Checks a request and attaches its caller. There is no pass for a path that needs no user.
    pub(in crate::ingress) fn check(
        &self,
        class: Class,
        head: &mut Request<()>,
        keyspace: &mut Selection,
    ) -> Result<Option<Pass>, Refusal> {
        if class.etcd.is_some() {
            return self.check_etcd(class, head, keyspace);
        }
        let has_token = || head.headers().contains_key(header::AUTHORIZATION);
        let may_be_webhook = || class.need == Need::Nothing && self.web.is_some_and(Web::has_file);
        if self.is_open() && has_token() && !may_be_webhook() {
            self.warn_of_unchecked_credentials();
        }
        self.admit(class, head, keyspace).inspect_err(count_refusal).map_err(refusal_of)
    }

    pub(super) fn admit(
        &self,
        class: Class,
        head: &mut Request<()>,
        keyspace: &mut Selection,
    ) -> Result<Option<Pass>, ServiceError> {
        if class.need == Need::Nothing {
            return Ok(None);
        }
        let (users, generation) = (Arc::clone(self.users), self.generation);
        if self.is_open() {
            self.attach_standing(class, head, None);
            let has_credential = is_shown(head);
            return Ok(Some(Pass::Stranger(StrangerPass { users, has_credential, generation })));
        }
        let credential = Credential::of(head.headers(), head.extensions())
            .map_err(|error| if is_shown(head) { error } else { self.rules.refuse_stranger() })?;
        let holder = self.rules.authenticate(&credential)?;
        let caller = holder.caller;
        // The audit log also names a user who lacks the role.
        head.extensions_mut().insert(caller);
        self.attach_standing(class, head, Some(holder));
        keyspace.or_home_of(class, caller);
        let (need, keyspace) = (class.need, keyspace.clone());
        let pass = UserPass { users, credential, caller, need, keyspace, generation };
        pass.check_roles()?;
        Ok(Some(Pass::User(pass)))
    }

    fn attach_standing(&self, class: Class, head: &mut Request<()>, holder: Option<Holder>) {
        if class.need == Need::User {
            head.extensions_mut().insert(Standing {
                node: Arc::clone(&self.rules.node),
                source: holder.map(|holder| holder.source),
                expires_ms: holder.and_then(|holder| holder.expires_ms),
            });
        }
    }

    /// Whether a token is this user's; none if the node has no users.
    pub(super) fn is_token_of(&self, user: &str, token: &str) -> Option<bool> {
        if self.is_open() {
            self.warn_of_unchecked_credentials();
            return None;
        }
        let credential = Credential::Token(TokenHash::of(token.as_bytes().trim_ascii()));
        let holder = self.rules.authenticate(&credential).inspect_err(count_refusal);
        Some(holder.is_ok_and(|holder| holder.caller.name() == user))
    }

    /// Refuses a caller whose credentials the gate does not see, while the node doubts its users.
    pub(super) fn check_doubt(&self) -> Result<(), ServiceError> {
        self.rules
            .doubt
            .map(UserDoubt::reason)
            .map_or(Ok(()), |why| Err(self.rules.unavailable(why)))
    }

    /// It is no error, since clients get their tokens before a running cluster gets its users.
    pub(super) fn warn_of_unchecked_credentials(&self) {
        static WARNED: Once = Once::new();
        if self.rules.is_member {
            WARNED.call_once(|| {
                tracing::warn!(
                    "a client sent a token or password, but this node has no users and accepts any: \
                     start it with --auth-file, or have the cluster require authentication"
                );
            });
        }
    }
}
