//! The entrance for end users and webhooks, as the web file describes them.
//!
//! Invariants:
//! - A request with a JWT, or from a listed origin, is an end user's, also on a node without users. Only a
//!   request that would pass without the file, with a user's token or to an open path, is excepted.
//! - An end user passes only with a valid token, and only to the routes of [`Class::takes_end_users`].
//! - An end user's [`Caller`] has no roles, so a handler that ignores end users serves them nothing.

mod cors;
mod crypto;
mod file;
mod ids;
mod inventory;
mod keys;
mod reload;
mod token;
mod webhook;

use std::{
    collections::HashMap,
    fmt,
    sync::{
        Arc, LazyLock,
        atomic::{AtomicU64, Ordering},
    },
};

use arc_swap::{ArcSwap, ArcSwapOption};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header};
use parking_lot::Mutex;
use raft_kv_proto::keyspace::{DEFAULT_KEYSPACE, KEYSPACE_METADATA};
use raft_kv_service::{Caller, EndUser, Entries, ServiceError};
use raft_kv_users::Role;

use super::{
    Auth, Hosts, Quota, REFUSAL_DELAY,
    auth::{Gate, bearer, count_refusal, unauthenticated},
    class::{Class, Kind, Need, split_keyspace},
    error::ApiError,
    limits::throttle::{Charge, EndUsers},
    refusal::{Reason, Refusal},
};
use ids::IdPrefixes;
use token::Issuer;

pub(super) use cors::Cors;
pub use crypto::sign_token;
pub(super) use reload::{WebFile, register_metrics};
pub(crate) use webhook::{Delivery, Webhook};

static WITHOUT_ROLES: LazyLock<Caller> = LazyLock::new(|| Caller::new("(end user)"));

/// The most bytes of an end user's body. It is in the request's extensions.
#[derive(Clone, Copy)]
pub(crate) struct BodyLimit(pub(crate) usize);

/// The content of the newest valid file.
#[derive(Default)]
pub(super) struct Web {
    sites: ArcSwap<Sites>,
    /// The same as nodes compare it; `None` while there is no file.
    entries: ArcSwapOption<Entries>,
    /// Rises after each change of the file or of an issuer's keys.
    generation: Arc<AtomicU64>,
    ids: Mutex<IdPrefixes>,
}

/// By the names of keyspaces.
type Sites = HashMap<String, Arc<Site>>;

/// One keyspace's part of the file.
struct Site {
    origins: Vec<String>,
    issuers: Vec<Issuer>,
    webhooks: HashMap<String, Arc<Webhook>>,
    body_bytes: usize,
    quota: Quota,
    accounts: EndUsers,
}

impl Web {
    pub(super) fn keep_ids(&self) -> Result<(), String> {
        self.ids.lock().keep()
    }

    pub(super) fn has_file(&self) -> bool {
        self.entries.load().is_some()
    }

    pub(super) fn entries(&self) -> Option<Arc<Entries>> {
        self.entries.load_full()
    }

    /// Whether end users or webhooks may reach a keyspace of this name.
    pub(super) fn opens(&self, keyspace: &str) -> bool {
        self.site(keyspace)
            .is_some_and(|site| !site.issuers.is_empty() || !site.webhooks.is_empty())
    }

    /// Some if the request comes from an origin that its keyspace lists.
    pub(super) fn cors<B>(&self, request: &Request<B>) -> Option<Cors> {
        let origin = request.headers().get(header::ORIGIN)?;
        let site = self.site(keyspace_of(request))?;
        site.lists(origin).then(|| Cors::new(origin.clone(), request.headers()))
    }

    fn site(&self, keyspace: &str) -> Option<Arc<Site>> {
        self.sites.load().get(keyspace).cloned()
    }

    fn verify(&self, keyspace: &str, token: &[u8]) -> Result<(Arc<Site>, EndUser), ServiceError> {
        let site = self.site(keyspace).filter(|site| !site.issuers.is_empty());
        let site = site.ok_or_else(|| {
            unauthenticated(format!(
                "the keyspace {:?} takes no end users: this node's --web-file has no issuer for it",
                format!("{keyspace:.64}")
            ))
        })?;
        let user = token::verify(&site.issuers, token)?;
        Ok((site, user))
    }
}

impl fmt::Debug for Web {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Web").finish_non_exhaustive()
    }
}

impl Site {
    fn lists(&self, origin: &HeaderValue) -> bool {
        self.origins.iter().any(|listed| origin == listed)
    }
}

/// The admission of an end user, and what it was based on.
#[derive(Clone)]
pub(crate) struct Visit {
    web: Arc<Web>,
    keyspace: Box<str>,
    token: Arc<[u8]>,
    origin: Option<HeaderValue>,
    user: Arc<EndUser>,
    generation: u64,
}

impl Visit {
    /// Fails once the token has expired, or its key or origin was removed.
    pub(super) fn renew(&mut self) -> Result<(), ServiceError> {
        let generation = self.web.generation.load(Ordering::Acquire);
        if generation != self.generation || self.user.expires_in().is_zero() {
            let (site, user) = self.web.verify(&self.keyspace, &self.token)?;
            if user != *self.user || self.origin.as_ref().is_some_and(|one| !site.lists(one)) {
                return Err(unauthenticated(
                    "the keyspace's origins or claims changed: call again",
                ));
            }
            self.generation = generation;
        }
        Ok(())
    }
}

/// Checks where a request comes from. Admits an end user, and leaves all others to the gate of users.
pub(super) fn check(
    auth: &Auth,
    gate: &Gate<'_>,
    hosts: &Hosts,
    class: Class,
    head: &mut Request<()>,
) -> Result<Option<(Visit, Charge)>, Refusal> {
    if class.kind == Kind::Webhook {
        return find_webhook(auth, hosts, class, head).map(|()| None);
    }
    let Some(web) = auth.web() else { return hosts.check(class, head).map(|()| None) };
    if gate.is_open() && class.kind != Kind::Probe {
        refuse_proxies(head.headers())?;
    }
    let (token, is_listed) = (bearer(head.headers()), web.cors(head).is_some());
    let is_excepted = || class.need == Need::Nothing || token.is_some_and(|one| gate.knows(one));
    if is_listed {
        if is_excepted() && hosts.admits(head) {
            return Ok(None);
        }
    } else {
        hosts.check(class, head)?;
        // Only the message differs: with users, their gate would refuse an opaque token too.
        let is_opaque = |token: &[u8]| {
            let has_issuers =
                || web.site(keyspace_of(head)).is_some_and(|one| !one.issuers.is_empty());
            !gate.is_open() && class.takes_end_users && !is_like_users(token) && has_issuers()
        };
        if !token.is_some_and(|one| token::is_jwt(one) || is_opaque(one)) || is_excepted() {
            return Ok(None);
        }
    }
    if is_listed && class.takes_end_users && head.method() == Method::OPTIONS {
        return Err(Refusal::new(Reason::Preflight));
    }
    admit(web, class, head, is_listed).map(Some).map_err(|error| {
        use ServiceError::{PermissionDenied, Unauthenticated};
        if matches!(error, Unauthenticated { .. } | PermissionDenied { .. }) {
            count_refusal(&error);
        }
        Refusal::from(error).delayed(REFUSAL_DELAY)
    })
}

/// Refuses a route that is not for end users.
pub(super) fn check_route(class: Class) -> Result<(), ServiceError> {
    if !class.takes_end_users {
        let message = "an end user can only call methods (/objects/KEY/METHOD) and subscribe to \
                       them (/live), over HTTP";
        let (user, role) = (WITHOUT_ROLES.name(), Role::Read);
        return Err(ServiceError::PermissionDenied { user, role, message: message.to_owned() });
    }
    Ok(())
}

fn admit(
    web: &Arc<Web>,
    class: Class,
    head: &mut Request<()>,
    is_listed: bool,
) -> Result<(Visit, Charge), ServiceError> {
    check_route(class)?;
    let token = bearer(head.headers()).filter(|token| !is_like_users(token)).ok_or_else(|| {
        unauthenticated("a page must send an end user's JWT, as \"authorization: Bearer TOKEN\"")
    })?;
    if !token::is_jwt(token) {
        return Err(token::opaque());
    }
    // Read first, so that a reload during the checks is noticed later.
    let generation = web.generation.load(Ordering::Acquire);
    let keyspace = keyspace_of(head);
    let (site, user) = web.verify(keyspace, token)?;
    let (account, charge) = site.accounts.admit(user.identity())?;
    let visit = Visit {
        web: Arc::clone(web),
        keyspace: keyspace.into(),
        token: token.into(),
        origin: head.headers().get(header::ORIGIN).filter(|_| is_listed).cloned(),
        user: Arc::new(user),
        generation,
    };
    head.extensions_mut().insert(*WITHOUT_ROLES);
    head.extensions_mut().insert(Arc::clone(&visit.user));
    head.extensions_mut().insert(BodyLimit(site.body_bytes));
    if class.kind == Kind::Batch {
        head.extensions_mut().insert(account);
    }
    Ok((visit, charge))
}

/// Whether a token has the mark of those in the file of users.
fn is_like_users(token: &[u8]) -> bool {
    token.starts_with(b"rkv_")
}

/// Attaches the webhook that the path names. Its handler verifies the signature, which needs the body.
fn find_webhook(
    auth: &Auth,
    hosts: &Hosts,
    class: Class,
    head: &mut Request<()>,
) -> Result<(), Refusal> {
    let refuse = |error| Refusal::new(Reason::Json(error));
    let name = head.uri().path().rsplit('/').next().unwrap_or_default();
    let site = auth.web().and_then(|web| web.site(keyspace_of(head)));
    let webhook = site.and_then(|site| site.webhooks.get(name).cloned()).ok_or_else(|| {
        let message = "this node's --web-file has no such webhook for this keyspace";
        refuse(ApiError::new(StatusCode::NOT_FOUND, "unknown_path", message))
    })?;
    // No page can forge a signature, so a signed request may come under any name.
    if !webhook.is_signed() {
        hosts.check(class, head)?;
    }
    webhook.check_length(head.headers()).map_err(refuse)?;
    head.extensions_mut().insert(webhook);
    Ok(())
}

/// Without users, a proxy in front of the node would make every visitor an admin.
fn refuse_proxies(headers: &HeaderMap) -> Result<(), Refusal> {
    let signs = ["forwarded", "via", "x-forwarded-for", "x-real-ip"];
    if !signs.iter().any(|name| headers.contains_key(*name)) {
        return Ok(());
    }
    let message = "this node has a --web-file but no users, so it serves no requests through a \
                   proxy: start it with --auth-file";
    Err(unauthenticated(message).into())
}

/// The keyspace that the entrance will select for a caller without a home, unless it refuses the request.
fn keyspace_of<B>(request: &Request<B>) -> &str {
    let in_header = || request.headers().get(KEYSPACE_METADATA)?.to_str().ok();
    let in_path = split_keyspace(request.uri().path()).map(|(name, _)| name);
    in_path.or_else(in_header).unwrap_or(DEFAULT_KEYSPACE)
}
