//! The calls for the cluster's users.
//!
//! A change is tried on a current copy of meta, which gives its answer, and is then proposed. Meta checks it
//! again. The answer waits for the nodes' confirmation.

mod checks;
mod import;
mod wire;

use std::sync::Arc;

use prost::Message;
use raft_kv_proto::{message, v1};
use raft_kv_topology::meta::{
    AddUser, AuthSettings, Configure, EditUser, MAX_USERS_BYTES, RevokeToken, Rotate, UserCommand,
    Users,
};

use super::Confirmations;
use crate::{ServiceError, meta_client::AdminCall, part::part};

type Result<T> = std::result::Result<T, ServiceError>;

/// Nodes ask meta three times within `max_age`.
const LEAST_MAX_AGE_MS: u64 = 1_000;
/// Room for all users and all tombstones.
const MAX_COMMAND_BYTES: usize = 2 * MAX_USERS_BYTES;

/// The users before and after a command.
struct Trial {
    command: UserCommand,
    before: Users,
    after: Users,
    now_ms: u64,
}

part! {
    /// A node's calls for the cluster's users.
    pub struct UserFront {
        uses meta, routing, meta_client;
        takes confirmations: Arc<Confirmations>;
    }
}

impl UserFront {
    /// All users. It works without meta, and says so.
    pub async fn list(&self, with_hashes: bool) -> v1::UserList {
        let may_be_stale = !self.meta_client.catch_up_briefly().await;
        let users = self.known();
        message!(v1::UserList {
            users: users.iter().map(|(name, user)| wire::user(name, user, with_hashes)).collect(),
            removed: users.removed().map(str::to_owned).collect(),
            settings: Some(wire::settings(users.settings())),
            may_be_stale,
        })
    }

    /// Whether this node, while it checks no users, refuses clients without a certificate.
    pub fn requires_certificates(&self) -> bool {
        self.meta.enforcement.entrance().requires_certificates()
    }

    /// Adds a user.
    ///
    /// # Errors
    /// If the request is invalid, the name or a credential is taken, or a limit is reached.
    pub async fn add(&self, request: v1::AddUserRequest) -> Result<v1::UserChange> {
        let v1::AddUserRequest { name, roles, certificates, token_hash, valid_for_ms, .. } =
            request;
        let hash = match (token_hash.is_empty(), valid_for_ms) {
            (true, 0) => Default::default(),
            _ => wire::hash("token_hash", &token_hash)?,
        };
        let user = EditUser { name: name.clone(), roles: wire::roles(roles, certificates)? };
        self.change(&name, UserCommand::Add(AddUser { user, hash, valid_for_ms }), Ok).await
    }

    /// Adds roles and certificate names to a user, or removes them.
    ///
    /// # Errors
    /// If the request is invalid, there is no such user, a limit is reached, the last admin would go,
    /// or a revocation would leave access in place.
    pub async fn set_roles(
        &self,
        request: v1::ChangeUserRequest,
        is_granted: bool,
    ) -> Result<v1::UserChange> {
        let v1::ChangeUserRequest { name, roles, certificates, .. } = request;
        let edit = EditUser { name: name.clone(), roles: wire::roles(roles, certificates)? };
        if edit.roles == Default::default() {
            let message = "the request names no role, home or certificate name";
            return Err(ServiceError::invalid("roles", "at least one", message));
        }
        let command = if is_granted { UserCommand::Grant(edit) } else { UserCommand::Revoke(edit) };
        self.change(&name, command, checks::revocation).await
    }

    /// Gives a user a new token.
    ///
    /// # Errors
    /// As [`UserFront::set_roles`].
    pub async fn rotate(&self, request: v1::RotateTokenRequest) -> Result<v1::UserChange> {
        let v1::RotateTokenRequest { name, valid_for_ms, overlap_ms, keep_old, .. } = request;
        if keep_old && overlap_ms != 0 {
            let message = "the old tokens either stay (`keep_old`) or expire (`overlap_ms`)";
            return Err(ServiceError::invalid("overlap_ms", "0 with keep_old", message));
        }
        if request.never_expires && valid_for_ms != 0 {
            let message = "the new token either has a lifetime (`valid_for_ms`) or `never_expires`";
            return Err(ServiceError::invalid("valid_for_ms", "0 with never_expires", message));
        }
        let hash = wire::hash("token_hash", &request.token_hash)?;
        let overlap_ms = (!keep_old).then_some(overlap_ms);
        let rotate = Rotate { name: name.clone(), hash, valid_for_ms, overlap_ms };
        let complete: fn(Trial) -> Result<Trial> =
            if request.never_expires { Ok } else { checks::with_lifetime };
        self.change(&name, UserCommand::Rotate(rotate), complete).await
    }

    /// Removes one token of a user, or all but the newest.
    ///
    /// # Errors
    /// If the user has no such token, or the last admin would go.
    pub async fn revoke_token(&self, request: v1::RevokeTokenRequest) -> Result<v1::UserChange> {
        let v1::RevokeTokenRequest { name, id, all_but_newest, .. } = request;
        if (id == 0) != all_but_newest {
            let message = "name either one token by its id, from 1, or `all_but_newest`";
            return Err(ServiceError::invalid("id", "from 1", message));
        }
        let revoke = RevokeToken { name: name.clone(), id: (id != 0).then_some(id) };
        self.change(&name, UserCommand::RevokeToken(revoke), checks::revocation).await
    }

    /// Removes a user.
    ///
    /// # Errors
    /// If the cluster never had it, or it is the last admin.
    pub async fn remove(&self, name: &str) -> Result<v1::UserChange> {
        self.change(name, UserCommand::Remove(name.to_owned()), Ok).await
    }

    /// Changes the settings that are given.
    ///
    /// # Errors
    /// If authentication would be required without an admin, or unforced while a node cannot be reached.
    pub async fn configure(&self, request: v1::ConfigureAuthRequest) -> Result<v1::AuthStatus> {
        let v1::ConfigureAuthRequest { required, max_age_ms, force, .. } = request;
        if max_age_ms.is_some_and(|age| (1..LEAST_MAX_AGE_MS).contains(&age)) {
            let limit = format!("0, or at least {LEAST_MAX_AGE_MS}");
            let message = format!("max_age_ms has to be {limit}");
            return Err(ServiceError::invalid("max_age_ms", &limit, &message));
        }
        let call = AdminCall::new(&self.meta_client, "auth", &[&request.encode_to_vec()]);
        let checked = async {
            if required == Some(false) && self.meta.enforcement.entrance().relies_on_requirement() {
                let message = "authentication stays on, because this node listens beyond loopback and \
                               would serve anyone: first restart the nodes with --insecure, \
                               --tls-client-ca or --auth-file";
                return Err(ServiceError::Conflict { message: message.to_owned() });
            }
            let max_age_ms =
                max_age_ms.map(|age| if age == 0 { AuthSettings::NO_MAX_AGE } else { age });
            let trial = self.try_out(UserCommand::Configure(Configure { required, max_age_ms }));
            let Trial { command, before, after, .. } = trial.await?;
            if after.settings().required && !before.settings().required && !force {
                self.check_all_nodes_answer().await?;
            }
            Ok((command.to_bytes(), ()))
        };
        let (version, ()) = call.commit_encoded(checked.await, false).await?;
        Ok(self.status_at(version).await)
    }

    /// The settings, and the nodes that enforce all changes so far.
    ///
    /// # Errors
    /// If meta does not answer.
    pub async fn confirm(&self) -> Result<v1::AuthStatus> {
        let version = self.confirmations.current_version().await?;
        Ok(self.status_at(version).await)
    }

    async fn status_at(&self, version: u64) -> v1::AuthStatus {
        let confirmation = Some(self.confirmations.confirm_access(version).await);
        let settings = Some(wire::settings(self.known().settings()));
        message!(v1::AuthStatus { settings, confirmation })
    }

    async fn check_all_nodes_answer(&self) -> Result<()> {
        let version = self.meta.copy().version;
        let unconfirmed = self.confirmations.confirm_access(version).await.unconfirmed;
        let Some(v1::UnconfirmedNode { node_id, reason, .. }) = unconfirmed.first() else {
            return Ok(());
        };
        let others = match unconfirmed.len() - 1 {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        let message = format!(
            "authentication was not turned on, because node {node_id}{others} might go on serving \
             anyone ({reason}): start or remove it, or use `force`"
        );
        Err(ServiceError::Conflict { message })
    }

    fn known(&self) -> Users {
        self.meta.copy().users().clone()
    }

    async fn try_out(&self, command: UserCommand) -> Result<Trial> {
        if command.encoded_len() > MAX_COMMAND_BYTES {
            let limit = format!("at most {} MiB of users", MAX_USERS_BYTES >> 20);
            let message = format!("the request is too long: a cluster has {limit}");
            return Err(ServiceError::invalid("request", &limit, &message));
        }
        self.confirmations.current_version().await?;
        let (before, now_ms) = (self.known(), self.routing.unix_ms());
        Ok(Trial { after: before.after(&command, now_ms)?, command, before, now_ms })
    }

    /// `complete` has the last word on the command. It comes after the fingerprint, so a retry has the same one.
    async fn change(
        &self,
        name: &str,
        command: UserCommand,
        complete: fn(Trial) -> Result<Trial>,
    ) -> Result<v1::UserChange> {
        wire::check_name(name)?;
        let call = AdminCall::new(&self.meta_client, "user", &[&command.to_bytes()]);
        let is_revocation = !matches!(command, UserCommand::Add(_) | UserCommand::Grant(_));
        let tried = self.try_out(command).await.and_then(complete);
        let checked = tried.map(|trial| (trial.command.to_bytes(), trial.before != trial.after));
        let (version, changed) = call.commit_encoded(checked, is_revocation).await?;
        let confirmation = Some(self.confirmations.confirm_access(version).await);
        let user = self.known().get(name).map(|user| wire::user(name, user, false));
        Ok(message!(v1::UserChange { user, changed, confirmation }))
    }
}
