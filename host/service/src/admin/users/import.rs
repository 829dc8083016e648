//! Imports of users, and their reports.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use raft_kv_proto::{message, v1};
use raft_kv_topology::meta::{
    ClusterUser, ImportEffect, ImportUsers, MAX_USERS, UserCommand, UserToken,
};

use super::{Result, Trial, UserFront, wire};
use crate::{ServiceError, meta_client::AdminCall};

/// Leaves room for the ids of later tokens.
const MAX_TOKEN_ID: u32 = 1 << 30;

/// What an import does, short enough for its receipt: a retry has to report the same.
#[derive(Clone, PartialEq, Message)]
struct Effects {
    /// An [`ImportEffect`] for each user, in the order of their names.
    #[prost(uint32, repeated, tag = "1")]
    users: Vec<u32>,
    /// For each of their tokens: its id if it becomes valid, or valid for longer, else 0.
    #[prost(uint32, repeated, tag = "2")]
    tokens: Vec<u32>,
}

impl UserFront {
    /// Adds many users atomically.
    ///
    /// # Errors
    /// If one is invalid, a limit is reached, or it would undo a change without `replace`.
    pub async fn import(&self, request: v1::ImportUsersRequest) -> Result<v1::ImportUsersResponse> {
        let is_dry_run = request.dry_run;
        let mut import = command_of(request)?;
        let fingerprint = import.encode_to_vec();
        let tried = self.try_out(UserCommand::Import(import.clone())).await;
        if is_dry_run {
            return Ok(Effects::of(&import, &tried?).report(&import));
        }
        let call = AdminCall::new(&self.meta_client, "import users", &[&fingerprint]);
        let checked = tried.map(|trial| {
            import.tried_at = import.replace.then(|| trial.before.version());
            (UserCommand::Import(import.clone()).to_bytes(), Effects::of(&import, &trial))
        });
        let (version, effects) = call.commit_encoded(checked, false).await?;
        let mut report = effects.report(&import);
        report.confirmation = Some(self.confirmations.confirm_access(version).await);
        Ok(report)
    }
}

impl Effects {
    fn of(import: &ImportUsers, Trial { before, after, now_ms, .. }: &Trial) -> Self {
        let mut effects = Effects::default();
        for (name, user) in &import.users {
            effects.users.push(before.effect_of_import(name, user) as u32);
            for token in &user.tokens {
                let [old, new] = [before, after].map(|users| users.get(name)?.token(&token.hash));
                let gains = |new: &&UserToken| {
                    new.is_valid_at(*now_ms) && old.is_none_or(|old| old.end_ms() < new.end_ms())
                };
                effects.tokens.push(new.filter(gains).map_or(0, |new| new.id));
            }
        }
        effects
    }

    fn report(self, import: &ImportUsers) -> v1::ImportUsersResponse {
        let mut report = v1::ImportUsersResponse::default();
        let mut ids = self.tokens.into_iter();
        for ((name, user), effect) in import.users.iter().zip(self.users) {
            let list = match effect {
                _ if effect == ImportEffect::Added as u32 => &mut report.added,
                _ if effect == ImportEffect::Replaced as u32 => &mut report.replaced,
                _ if effect == ImportEffect::BroughtBack as u32 => &mut report.brought_back,
                _ => &mut report.unchanged,
            };
            list.push(name.clone());
            for (token, id) in user.tokens.iter().zip(&mut ids).filter(|(_, id)| *id != 0) {
                let mut token = wire::token(token, false);
                token.id = id;
                let (user, token) = (name.clone(), Some(token));
                report.tokens.push(message!(v1::ImportedToken { user, token }));
            }
        }
        report
    }
}

fn command_of(request: v1::ImportUsersRequest) -> Result<ImportUsers> {
    let v1::ImportUsersRequest { users: listed, removed, replace, .. } = request;
    if listed.len().max(removed.len()) > MAX_USERS {
        let limit = format!("at most {MAX_USERS}");
        let message = format!("an import has {limit} users, and as many removed names");
        return Err(ServiceError::invalid("users", &limit, &message));
    }
    let mut users = BTreeMap::new();
    for user in listed {
        wire::check_name(&user.name)?;
        let name = user.name.clone();
        let user = user_of(user).map_err(|error| match error {
            ServiceError::InvalidArgument { field, limit, message } => {
                ServiceError::invalid(&field, &limit, &format!("user {name}: {message}"))
            }
            other => other,
        })?;
        if users.insert(name.clone(), user).is_some() {
            let message = format!("user {name} is listed twice");
            return Err(ServiceError::invalid("users", "each name once", &message));
        }
    }
    removed.iter().try_for_each(|name| wire::check_name(name))?;
    Ok(ImportUsers { users, removed, replace, tried_at: None })
}

fn user_of(listed: v1::ClusterUser) -> Result<ClusterUser> {
    let mut user = wire::roles(listed.roles, listed.certificates)?;
    let mut seen = BTreeSet::new();
    for token in listed.tokens {
        if token.id > MAX_TOKEN_ID {
            let limit = format!("at most {MAX_TOKEN_ID}");
            return Err(ServiceError::invalid("id", &limit, &format!("a token's id is {limit}")));
        }
        let hash = wire::hash("hash", &token.hash)?;
        // A file may list a token twice.
        if seen.insert(hash.clone()) {
            let (id, created_ms) = (token.id, token.created_unix_ms);
            let expires_ms = token.expires_unix_ms;
            user.tokens.push(message!(UserToken { id, hash, created_ms, expires_ms }));
        }
    }
    Ok(user)
}
