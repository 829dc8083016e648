//! The commands that change users. Each names only what it changes, so that two admins do not undo each
//! other, and each changes nothing when it is repeated.
//!
//! The proposer checks the form of names and hashes.

use bytes::Bytes;
use prost::Message;

use super::{ClusterUser, ImportUsers, UserToken, Users};
use crate::meta::{MetaCommand, MetaError, MetaState, begin::conflict};

/// A change of the users.
#[derive(Clone, PartialEq, prost::Oneof)]
#[non_exhaustive]
pub enum UserCommand {
    #[prost(message, tag = "70")]
    Add(AddUser),
    #[prost(message, tag = "71")]
    Grant(EditUser),
    #[prost(message, tag = "72")]
    Revoke(EditUser),
    #[prost(message, tag = "73")]
    Rotate(Rotate),
    #[prost(message, tag = "74")]
    RevokeToken(RevokeToken),
    #[prost(string, tag = "75")]
    Remove(String),
    #[prost(message, tag = "76")]
    Import(ImportUsers),
    #[prost(message, tag = "77")]
    Configure(Configure),
}

/// Adds a user.
#[derive(Clone, PartialEq, Message)]
pub struct AddUser {
    #[prost(message, required, tag = "1")]
    pub user: EditUser,
    /// Empty for no token.
    #[prost(bytes = "bytes", tag = "2")]
    pub hash: Bytes,
    /// Counted from the time of the command's entry; 0 for no limit.
    #[prost(uint64, tag = "3")]
    pub valid_for_ms: u64,
}

/// Roles, certificate names and a home that a user gains or loses.
#[derive(Clone, PartialEq, Message)]
pub struct EditUser {
    #[prost(string, tag = "1")]
    pub name: String,
    /// Its tokens are ignored.
    #[prost(message, required, tag = "2")]
    pub roles: ClusterUser,
}

/// Gives a user a new token.
#[derive(Clone, PartialEq, Message)]
pub struct Rotate {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub hash: Bytes,
    /// As in [`AddUser`].
    #[prost(uint64, tag = "3")]
    pub valid_for_ms: u64,
    /// The other tokens end after this long at the latest; with none they stay as they are.
    #[prost(uint64, optional, tag = "4")]
    pub overlap_ms: Option<u64>,
}

/// Removes tokens of a user.
#[derive(Clone, PartialEq, Message)]
pub struct RevokeToken {
    #[prost(string, tag = "1")]
    pub name: String,
    /// None for all but the newest.
    #[prost(uint32, optional, tag = "2")]
    pub id: Option<u32>,
}

/// Changes the settings that are given.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Configure {
    #[prost(bool, optional, tag = "1")]
    pub required: Option<bool>,
    #[prost(uint64, optional, tag = "2")]
    pub max_age_ms: Option<u64>,
}

impl UserCommand {
    /// Encodes the command for the log.
    pub fn to_bytes(&self) -> Bytes {
        MetaCommand { change: None, users: Some(self.clone()) }.encode_to_vec().into()
    }

    pub(in crate::meta) fn apply(
        &self,
        state: &mut MetaState,
        now_ms: u64,
    ) -> Result<bool, MetaError> {
        let mut users = state.users().after(self, now_ms)?;
        if users == *state.users() {
            return Ok(false);
        }
        state.note_access_change(now_ms);
        users.version = state.last_access_change().version;
        state.keyspaces.cluster_users = users;
        Ok(true)
    }
}

impl Users {
    /// The users after a command at a time, with their version unchanged.
    ///
    /// # Errors
    /// If meta would refuse the command.
    pub fn after(&self, command: &UserCommand, now_ms: u64) -> Result<Users, MetaError> {
        let mut next = self.clone();
        match command {
            UserCommand::Add(add) => next.add(add, now_ms)?,
            UserCommand::Grant(edit) => next.user_mut(&edit.name)?.grant(&edit.roles),
            UserCommand::Revoke(edit) => next.user_mut(&edit.name)?.revoke(&edit.roles),
            UserCommand::Rotate(rotate) => next.rotate(rotate, now_ms)?,
            UserCommand::RevokeToken(revoke) => next.revoke_token(revoke, now_ms)?,
            UserCommand::Remove(name) => next.remove(name)?,
            UserCommand::Import(import) => next.import(import, now_ms)?,
            UserCommand::Configure(Configure { required, max_age_ms }) => {
                next.settings.required = required.unwrap_or(self.settings.required);
                next.settings.max_age_ms = max_age_ms.unwrap_or(self.settings.max_age_ms);
            }
        }
        next.trim_tombstones();
        if next.is_too_large() {
            // No list shows these roles, so an operator could not make room.
            next.edit_all(|user| user.ended.clear());
        }
        next.check_credentials()?;
        next.check_limits()?;
        Ok(next)
    }

    fn user_mut(&mut self, name: &str) -> Result<&mut ClusterUser, MetaError> {
        if self.get(name).is_none() {
            return Err(no_user(name));
        }
        self.row_mut(name).user.as_mut().ok_or_else(|| no_user(name))
    }

    fn add(&mut self, add: &AddUser, now_ms: u64) -> Result<(), MetaError> {
        let AddUser { user: EditUser { name, roles }, hash, valid_for_ms } = add;
        let user = roles.without_tokens();
        match self.get(name) {
            Some(known) if known.token(hash).is_some() && known.without_tokens() == user => Ok(()),
            Some(known) if hash.is_empty() && *known == user => Ok(()),
            Some(_) => conflict(format!("user {name} exists already")),
            None => {
                let row = self.row_mut(name);
                (row.user, row.removed_after) = (Some(user), 0);
                if hash.is_empty() {
                    return Ok(());
                }
                self.add_token(name, hash, *valid_for_ms, now_ms)
            }
        }
    }

    fn rotate(&mut self, rotate: &Rotate, now_ms: u64) -> Result<(), MetaError> {
        let Rotate { name, hash, valid_for_ms, overlap_ms } = rotate;
        let user = self.user_mut(name)?;
        if user.token(hash).is_some() {
            return Ok(());
        }
        if let Some(end_ms) = overlap_ms.map(|overlap_ms| now_ms.saturating_add(overlap_ms)) {
            for token in &mut user.tokens {
                token.expires_ms = token.end_ms().min(end_ms);
            }
        }
        user.tokens.retain(|token| *overlap_ms != Some(0) && token.is_valid_at(now_ms));
        self.add_token(name, hash, *valid_for_ms, now_ms)
    }

    fn add_token(
        &mut self,
        name: &str,
        hash: &[u8],
        valid_for_ms: u64,
        now_ms: u64,
    ) -> Result<(), MetaError> {
        let row = self.row_mut(name);
        row.last_token = row.last_token.saturating_add(1);
        let token = UserToken {
            id: row.last_token,
            hash: Bytes::copy_from_slice(hash),
            created_ms: now_ms,
            expires_ms: if valid_for_ms == 0 { 0 } else { now_ms.saturating_add(valid_for_ms) },
        };
        self.user_mut(name)?.tokens.push(token);
        Ok(())
    }

    fn revoke_token(&mut self, revoke: &RevokeToken, now_ms: u64) -> Result<(), MetaError> {
        let RevokeToken { name, id } = revoke;
        let last_token = self.rows.get(name).map_or(0, |row| row.last_token);
        let tokens = &mut self.user_mut(name)?.tokens;
        match (*id, tokens.last()) {
            (Some(id), _) if id > last_token => {
                let name = format!("{id} of user {name}");
                return Err(MetaError::NotFound { what: "token", name });
            }
            (Some(id), _) => tokens.retain(|token| token.id != id),
            (None, Some(newest)) if tokens.len() > 1 && !newest.is_valid_at(now_ms) => {
                return conflict(format!(
                    "the newest token of user {name} has expired, so none would be left: rotate \
                     again, or revoke the others by their ids"
                ));
            }
            (None, _) => drop(tokens.drain(..tokens.len().saturating_sub(1))),
        }
        Ok(())
    }

    fn remove(&mut self, name: &str) -> Result<(), MetaError> {
        if !self.rules(name) {
            return Err(no_user(name));
        }
        let version = self.version;
        let row = self.row_mut(name);
        if row.user.take().is_some() {
            row.removed_after = version;
        }
        Ok(())
    }
}

fn no_user(name: &str) -> MetaError {
    MetaError::NotFound { what: "user", name: name.to_owned() }
}
