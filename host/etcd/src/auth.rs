//! The service `Auth`: logins, and the management of a keyspace's own users and roles.
//!
//! A password never reaches the log: the front hashes it. [`access`](crate::access) enforces the permissions.

mod cache;
mod login;
mod passwords;
mod policy;

use std::sync::Arc;

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use raft_kv_plugin_etcd::protocol::{
    NO_END, ROUTING_KEY,
    auth::{
        Accounts, Action, ChangeAccounts, LoadAccounts, NO_SUCH_ROLE, NO_SUCH_USER, Permission,
        ROOT,
    },
};
use raft_kv_service::{CallOptions, Consistency};
use raft_kv_users::Role;
use tonic::Status;

use crate::{
    Door, EtcdFront, Method,
    access::require,
    api::{self, permission::Type},
    error,
    front::decode,
    store::{Effect, Store, is_outdated},
};
use policy::Policy;

pub(crate) use cache::Cache;
pub(crate) use login::Access;

const TOKEN_PREFIX: &str = "etcd_";

/// The proofs of identity that a call shows to its keyspace's own users.
#[derive(Clone, Default)]
pub struct Credentials {
    /// A token that is not one of the node's.
    pub token: Option<Arc<str>>,
    /// The common name of a verified certificate, unless the call has a token of the node.
    pub certificate: Option<Arc<str>>,
    /// For `Authenticate`: the name of its keyspace, if the node lets the caller use that.
    pub keyspace: Option<Arc<str>>,
}

impl Credentials {
    /// Whether a token has the form of those that keyspaces issue.
    pub fn is_keyspace_token(token: &str) -> bool {
        token.starts_with(TOKEN_PREFIX)
    }
}

impl EtcdFront {
    /// Whether a keyspace runs the plugin with authentication enabled, as this node's replica has it.
    pub async fn guards(self: &Arc<Self>, options: CallOptions) -> Result<bool, Status> {
        let is_etcd = {
            let table = self.routing.table();
            table.route(options.keyspace, ROUTING_KEY).is_ok_and(|(_, route)| route.is_etcd())
        };
        if !is_etcd {
            return Ok(false);
        }
        let (store, mut call) = (Store::open(self, options)?.unchecked(), LoadAccounts::default());
        call.known = Some(0);
        match store.query_call(&call, Consistency::Stale).await {
            Err(status) if is_outdated(&status) => Ok(false),
            answered => Ok(answered?.answer.access != 0),
        }
    }
}

/// Logs in as a user of the keyspace, or else as one of the node, whose token is its password.
pub(crate) async fn authenticate(
    front: &Arc<EtcdFront>,
    request: api::AuthenticateRequest,
    (options, shown): (CallOptions, &Credentials),
    door: &dyn Door,
) -> Result<api::AuthenticateResponse, Status> {
    let keyspace = shown.keyspace.as_ref().and_then(|name| front.routing.keyspace_named(name));
    let store =
        keyspace.and_then(|id| Store::open(front, CallOptions { keyspace: id, ..options }).ok());
    let mut refusal = None;
    if let Some(store) = store.map(|store| store.unchecked()) {
        match Box::pin(issue_token(&store, &request)).await {
            Ok(Some(token)) => {
                return Ok(api::AuthenticateResponse { header: store.header(0), token });
            }
            Ok(None) => {}
            Err(status) if options.caller.is_none() => return Err(status),
            Err(status) => refusal = Some(status),
        }
    }
    match door.is_token_of(&request.name, &request.password) {
        Some(true) => {
            let header = Some(api::ResponseHeader::default());
            Ok(api::AuthenticateResponse { header, token: request.password })
        }
        Some(false) => Err(refusal.unwrap_or_else(login_failed)),
        None => Err(not_enabled()),
    }
}

/// Answers any method of the service but `Authenticate`.
pub(crate) async fn auth(store: &Store, method: Method, request: Bytes) -> Result<Bytes, Status> {
    use Method as M;
    if matches!(method, M::AuthStatus | M::UserGet | M::UserList | M::RoleGet | M::RoleList) {
        return show_accounts(store, method, request).await;
    }
    store.check_root()?;
    require(store.node_allows(Role::Write, NO_END, NO_END))?;
    let mut change = change_of(store, method, request).await?;
    change.author = store.user_name().unwrap_or_default();
    // A full keyspace must not keep anyone from taking rights away.
    let effect = match method {
        M::UserAdd | M::UserGrantRole | M::RoleAdd | M::RoleGrantPermission => Effect::MayGrow,
        _ => Effect::MakesRoom,
    };
    let revision = store.apply_call(&change, effect).await?.revision;
    Ok(store.encode(api::HeaderResponse { header: store.header(revision) }))
}

/// The users and roles, and the store's revision.
async fn accounts(store: &Store, consistency: Consistency) -> Result<(Accounts, i64), Status> {
    let loaded = store.query_call(&LoadAccounts::default(), consistency).await?;
    Ok((loaded.answer.accounts.ok_or_else(error::foreign_reply)?, loaded.revision))
}

/// A user may see itself and its own roles.
async fn show_accounts(store: &Store, method: Method, request: Bytes) -> Result<Bytes, Status> {
    let (accounts, revision) = accounts(store, Consistency::Linearizable).await?;
    let header = store.header(revision);
    let own = store.user_name().and_then(|name| accounts.user(&name));
    let check = |is_own| if is_own { Ok(()) } else { store.check_root() };
    Ok(match method {
        Method::UserGet => {
            let api::AuthUserGetRequest { name } = decode(request)?;
            check(own.is_some_and(|own| own.name == name))?;
            let user = accounts.user(&name);
            let user = user.ok_or_else(|| Status::failed_precondition(NO_SUCH_USER))?;
            store.encode(api::AuthUserGetResponse { header, roles: user.roles.clone() })
        }
        Method::RoleGet => {
            let api::AuthRoleGetRequest { role } = decode(request)?;
            check(own.is_some_and(|own| own.has_role(&role)))?;
            let perm = permissions_of(&accounts, &role)?;
            store.encode(api::AuthRoleGetResponse { header, perm })
        }
        Method::UserList => {
            store.check_root()?;
            let users = accounts.users.into_iter().map(|user| user.name).collect();
            store.encode(api::AuthUserListResponse { header, users })
        }
        Method::RoleList => {
            store.check_root()?;
            let roles = accounts.roles.into_iter().map(|role| role.name).collect();
            store.encode(api::AuthRoleListResponse { header, roles })
        }
        _ => {
            let (enabled, auth_revision) = (accounts.is_enabled, accounts.revision);
            store.encode(api::AuthStatusResponse { header, enabled, auth_revision })
        }
    })
}

async fn change_of(
    store: &Store,
    method: Method,
    request: Bytes,
) -> Result<ChangeAccounts, Status> {
    let (passwords, deadline) = (&store.tenant.auth.passwords, store.options.deadline);
    let mut change = ChangeAccounts::default();
    let action = match method {
        Method::AuthEnable => Action::Enable,
        Method::AuthDisable => Action::Disable,
        Method::UserAdd => {
            let api::AuthUserAddRequest { name, password, options, .. } = decode(request)?;
            if !options.is_some_and(|options| options.no_password) {
                change.secret = passwords.hash(password, deadline).await?;
            }
            change.user = name;
            Action::AddUser
        }
        Method::UserDelete => {
            change.user = decode::<api::AuthUserDeleteRequest>(request)?.name;
            Action::DeleteUser
        }
        Method::UserChangePassword => {
            let asked: api::AuthUserChangePasswordRequest = decode(request)?;
            change.secret = match asked.password.is_empty() {
                true => given_hash(&asked.hashed_password)?,
                false => passwords.hash(asked.password, deadline).await?,
            };
            change.user = asked.name;
            Action::ChangePassword
        }
        Method::UserGrantRole => {
            let api::AuthUserGrantRoleRequest { user, role } = decode(request)?;
            (change.user, change.role) = (user, role);
            Action::GrantRole
        }
        Method::UserRevokeRole => {
            let api::AuthUserRevokeRoleRequest { name, role } = decode(request)?;
            (change.user, change.role) = (name, role);
            Action::RevokeRole
        }
        Method::RoleAdd => {
            change.role = decode::<api::AuthRoleAddRequest>(request)?.name;
            Action::AddRole
        }
        Method::RoleDelete => {
            change.role = decode::<api::AuthRoleDeleteRequest>(request)?.role;
            Action::DeleteRole
        }
        Method::RoleGrantPermission => {
            let api::AuthRoleGrantPermissionRequest { name, perm } = decode(request)?;
            change.role = name;
            change.permission =
                perm.map(|perm| Permission::new(perm.perm_type, perm.key, perm.range_end));
            Action::GrantPermission
        }
        Method::RoleRevokePermission => {
            let asked: api::AuthRoleRevokePermissionRequest = decode(request)?;
            change.role = asked.role;
            change.permission = Some(Permission::new(0, asked.key, asked.range_end));
            Action::RevokePermission
        }
        _ => return Err(error::unimplemented()),
    };
    change.set_action(action);
    Ok(change)
}

/// None if the login does not concern the keyspace's users.
async fn issue_token(
    store: &Store,
    asked: &api::AuthenticateRequest,
) -> Result<Option<String>, Status> {
    store.reload_policy(Consistency::Linearizable).await?;
    let (cache, deadline) = (&store.tenant.auth, store.options.deadline);
    let policy = cache.policy();
    if !policy.is_enabled() {
        // After this refusal, clients go on without a token.
        let stored = accounts(store, Consistency::Stale).await;
        let is_user = stored.is_ok_and(|(stored, _)| stored.user(&asked.name).is_some());
        return if is_user { Err(not_enabled()) } else { Ok(None) };
    }
    let user = policy.accounts.user(&asked.name).ok_or_else(login_failed)?;
    if !cache.passwords.verify(asked.password.clone(), &user.password, deadline).await? {
        return Err(login_failed());
    }
    if cache.policy().token_of(user).is_none() {
        let mut change = ChangeAccounts::default();
        change.set_action(Action::OfferSecret);
        ROOT.clone_into(&mut change.author);
        change.secret = Bytes::copy_from_slice(&rand::random::<[u8; 32]>());
        store.apply_call(&change, Effect::MakesRoom).await?;
        store.reload_policy(Consistency::Linearizable).await?;
    }
    cache.policy().token_of(user).map(Some).ok_or_else(not_enabled)
}

fn permissions_of(accounts: &Accounts, name: &str) -> Result<Vec<api::Permission>, Status> {
    let role = accounts.role(name).ok_or_else(|| Status::failed_precondition(NO_SUCH_ROLE))?;
    let granted = match name {
        ROOT => vec![Permission::new(Type::Readwrite.into(), Bytes::new(), NO_END.into())],
        _ => role.permissions.clone(),
    };
    let shown = |Permission { kind, key, range_end, .. }| api::Permission {
        perm_type: kind,
        key,
        range_end,
    };
    Ok(granted.into_iter().map(shown).collect())
}

/// An empty hash matches no password.
fn given_hash(encoded: &str) -> Result<Bytes, Status> {
    let hash = BASE64_STANDARD.decode(encoded).map_err(error::malformed)?;
    if !hash.is_empty() {
        passwords::check_hash(&hash)?;
    }
    Ok(hash.into())
}

fn login_failed() -> Status {
    Status::invalid_argument("etcdserver: authentication failed, invalid user ID or password")
}

fn not_enabled() -> Status {
    Status::failed_precondition("etcdserver: authentication is not enabled")
}
