//! The cluster's replicated users, and its settings for authentication.

use std::{fmt, time::Duration};

use raft_kv_proto::v1::{
    self, AuthStatus, ImportUsersRequest, ImportUsersResponse, UserChange, UserList, UserRoles,
    WhoAmIResponse, users_client::UsersClient,
};
use rand::{RngExt, rand_core::UnwrapErr, rngs::SysRng};
use sha2::{Digest, Sha256};
use tonic::{Request, Response, Status};

use super::Admin;
use crate::{
    client::RaftKVClient,
    error::Result,
    rpc::{Connection, users},
};

/// The handle for the cluster's users; made by [`Admin::users`].
///
/// Each change answers with a [`Confirmation`](crate::Confirmation). A revocation holds everywhere
/// once that has neither `unconfirmed` nor `open` nodes; [`Users::confirm`] asks again.
///
/// ```no_run
/// use raft_kv_client::{NewToken, RaftKVClient, UserRights};
///
/// # async fn example(client: RaftKVClient) -> Result<(), raft_kv_client::Error> {
/// let (users, token) = (client.admin().users(), NewToken::generate());
/// users.add("shop", UserRights::new().write("default", "orders/"), Some(&token)).await?;
/// println!("{}", token.secret());
/// for node in users.remove("shop").await?.confirmation.unwrap_or_default().unconfirmed {
///     println!("{} may still serve it: {}", node.node_id, node.reason);
/// }
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// [`Error::NotFound`](crate::Error::NotFound) for an unknown user.
/// [`Error::Conflict`](crate::Error::Conflict) at a limit, or if
/// the cluster requires authentication and would be left without an admin.
#[derive(Clone, Debug)]
#[must_use = "it does nothing until it is asked to"]
pub struct Users(Admin);

/// Roles and certificate names to give to a user, or to take from it.
#[derive(Clone, Debug, Default, PartialEq)]
#[must_use = "rights do nothing until they are given to a call"]
#[non_exhaustive]
pub struct UserRights {
    /// The roles, on the cluster and in its keyspaces.
    pub roles: UserRoles,
    /// The common names of client certificates.
    pub certificates: Vec<String>,
}

impl UserRights {
    /// No rights.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds the role `read` on a keyspace's keys with this prefix.
    pub fn read(mut self, keyspace: impl Into<String>, prefix: impl Into<String>) -> Self {
        self.roles.keyspaces.entry(keyspace.into()).or_default().read.push(prefix.into());
        self
    }

    /// Adds the role `write` on a keyspace's keys with this prefix.
    pub fn write(mut self, keyspace: impl Into<String>, prefix: impl Into<String>) -> Self {
        self.roles.keyspaces.entry(keyspace.into()).or_default().write.push(prefix.into());
        self
    }
}

/// A token that is made here. The cluster gets only its hash, and `Debug` does not show it.
///
/// Keep it after an error too: the call may have taken effect.
#[derive(Clone)]
#[must_use = "a token is of no use until a user has it"]
pub struct NewToken {
    secret: String,
    valid_for_ms: u64,
    never_expires: bool,
}

impl NewToken {
    /// A random token. A new user's never expires, and in a rotation it gets the lifetime of the last one.
    pub fn generate() -> Self {
        let bytes: [u8; 32] = UnwrapErr(SysRng).random();
        NewToken {
            secret: format!("rkv_{}", hex::encode(bytes)),
            valid_for_ms: 0,
            never_expires: false,
        }
    }

    /// Lets it expire this long after the cluster has accepted it.
    pub fn valid_for(mut self, time: Duration) -> Self {
        (self.valid_for_ms, self.never_expires) = (milliseconds(time), false);
        self
    }

    /// Lets it last, also in a rotation of a token that expires.
    pub fn never_expiring(mut self) -> Self {
        (self.valid_for_ms, self.never_expires) = (0, true);
        self
    }

    /// Its text, for [`ClientBuilder::token`](crate::ClientBuilder::token).
    pub fn secret(&self) -> &str {
        &self.secret
    }

    fn hash(&self) -> String {
        format!("sha256:{}", hex::encode(Sha256::digest(&self.secret)))
    }
}

impl fmt::Debug for NewToken {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("NewToken").finish_non_exhaustive()
    }
}

/// The fate of a user's other tokens when it gets a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OldTokens {
    /// They end at once.
    Revoke,
    /// They expire after this long at the latest.
    Overlap(Duration),
    /// They stay, until [`Users::finish_rotation`].
    Keep,
}

impl Users {
    /// All users, without the hashes of their tokens, and the settings.
    pub async fn list(&self) -> Result<UserList> {
        let request = v1::ListUsersRequest::default();
        self.call(request, |mut users, request| async move { users.list(request).await }).await
    }

    /// [`Users::list`] with the hashes. It needs the role `backup`.
    pub async fn export(&self) -> Result<UserList> {
        let request = v1::ListUsersRequest::default();
        self.call(request, |mut users, request| async move { users.export(request).await }).await
    }

    /// Adds many users atomically, with the tokens that they have. The settings stay as they are.
    pub async fn import(&self, request: ImportUsersRequest) -> Result<ImportUsersResponse> {
        self.call(request, |mut users, request| async move { users.import(request).await }).await
    }

    /// Adds a user. One with a certificate name needs no token.
    pub async fn add(
        &self,
        name: &str,
        rights: UserRights,
        token: Option<&NewToken>,
    ) -> Result<UserChange> {
        let mut request = v1::AddUserRequest::default();
        (request.name, request.roles) = (name.to_owned(), Some(rights.roles));
        request.certificates = rights.certificates;
        if let Some(token) = token {
            (request.token_hash, request.valid_for_ms) = (token.hash(), token.valid_for_ms);
        }
        self.call(request, |mut users, request| async move { users.add(request).await }).await
    }

    /// Gives a user more rights.
    pub async fn grant(&self, name: &str, rights: UserRights) -> Result<UserChange> {
        let request = change(name, rights);
        self.call(request, |mut users, request| async move { users.grant(request).await }).await
    }

    /// Takes rights from a user. It is refused if the user lacks one, or keeps a wider role that covers one.
    pub async fn revoke(&self, name: &str, rights: UserRights) -> Result<UserChange> {
        let request = change(name, rights);
        self.call(request, |mut users, request| async move { users.revoke(request).await }).await
    }

    /// Gives a user a new token. A repeat with the same token changes nothing.
    pub async fn rotate(&self, name: &str, token: &NewToken, old: OldTokens) -> Result<UserChange> {
        let mut request = v1::RotateTokenRequest::default();
        (request.name, request.token_hash) = (name.to_owned(), token.hash());
        (request.valid_for_ms, request.never_expires) = (token.valid_for_ms, token.never_expires);
        match old {
            OldTokens::Revoke => {}
            OldTokens::Overlap(time) => request.overlap_ms = milliseconds(time),
            OldTokens::Keep => request.keep_old = true,
        }
        self.call(request, |mut users, request| async move { users.rotate_token(request).await })
            .await
    }

    /// Revokes all tokens of a user but the newest.
    pub async fn finish_rotation(&self, name: &str) -> Result<UserChange> {
        let mut request = v1::RevokeTokenRequest::default();
        (request.name, request.all_but_newest) = (name.to_owned(), true);
        self.revoke_tokens(request).await
    }

    /// Revokes the token with the id that [`Users::list`] gives.
    pub async fn revoke_token(&self, name: &str, id: u32) -> Result<UserChange> {
        let mut request = v1::RevokeTokenRequest::default();
        (request.name, request.id) = (name.to_owned(), id);
        self.revoke_tokens(request).await
    }

    async fn revoke_tokens(&self, request: v1::RevokeTokenRequest) -> Result<UserChange> {
        self.call(request, |mut users, request| async move { users.revoke_token(request).await })
            .await
    }

    /// Removes a user. The nodes go on ignoring its name in their files.
    pub async fn remove(&self, name: &str) -> Result<UserChange> {
        let mut request = v1::RemoveUserRequest::default();
        name.clone_into(&mut request.name);
        self.call(request, |mut users, request| async move { users.remove(request).await }).await
    }

    /// Sets whether nodes without a users file check users too. Turning it on is refused while a node
    /// cannot be reached.
    pub async fn set_required(&self, is_required: bool) -> Result<AuthStatus> {
        let mut request = v1::ConfigureAuthRequest::default();
        request.required = Some(is_required);
        self.configure(request).await
    }

    /// Requires authentication, even if a node cannot be reached. That node stays open until it has caught up.
    pub async fn force_required(&self) -> Result<AuthStatus> {
        let mut request = v1::ConfigureAuthRequest::default();
        (request.required, request.force) = (Some(true), true);
        self.configure(request).await
    }

    /// Sets how old a node's copy of the users may be before it refuses them: at least a second, or no limit.
    pub async fn set_max_age(&self, max_age: Option<Duration>) -> Result<AuthStatus> {
        let mut request = v1::ConfigureAuthRequest::default();
        request.max_age_ms = Some(max_age.map_or(0, milliseconds));
        self.configure(request).await
    }

    async fn configure(&self, request: v1::ConfigureAuthRequest) -> Result<AuthStatus> {
        self.call(request, |mut users, request| async move { users.configure(request).await }).await
    }

    /// The settings, and the nodes that enforce every change of users and grants so far. It needs the
    /// role `monitor`.
    pub async fn confirm(&self) -> Result<AuthStatus> {
        let request = v1::ConfirmAuthRequest::default();
        self.call(request, |mut users, request| async move { users.confirm(request).await }).await
    }

    async fn call<Q, A, S, F>(&self, request: Q, send: S) -> Result<A>
    where
        Q: Clone,
        S: Fn(UsersClient<Connection>, Request<Q>) -> F,
        F: Future<Output = Result<Response<A>, Status>>,
    {
        self.0.once(request, |channel, request| send(users(channel), request)).await
    }
}

impl Admin {
    /// The handle for the cluster's replicated users.
    pub fn users(&self) -> Users {
        Users(self.clone())
    }
}

impl RaftKVClient {
    /// This client's user and its roles, as one node sees them.
    pub async fn whoami(&self) -> Result<WhoAmIResponse> {
        let ask = |mut users: UsersClient<_>, request| async move { users.who_am_i(request).await };
        self.admin().users().call(v1::WhoAmIRequest::default(), ask).await
    }
}

fn change(name: &str, rights: UserRights) -> v1::ChangeUserRequest {
    let mut request = v1::ChangeUserRequest::default();
    (request.name, request.roles) = (name.to_owned(), Some(rights.roles));
    request.certificates = rights.certificates;
    request
}

/// At least 1, since 0 stands for no limit.
fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX).max(1)
}
