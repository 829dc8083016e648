//! `user` on the cluster's replicated users.
//!
//! A command that takes access away fails unless every node has confirmed it.

use std::{collections::BTreeSet, time::Duration};

use raft_kv_client::{
    ClusterUser, Error, ImportUsersRequest, ImportUsersResponse, NewToken, OldTokens, UserChange,
    UserToken, Users, scripting::is_outcome_unknown,
};
use raft_kv_users::UserFile;
use serde_json::{Value, json};

use super::{
    auth::{Stakes, print_confirmed, warn_of_unconfirmed},
    rights::{not_empty, of_user, requested},
    shown, usage,
};
use crate::{
    Printer, Remote, Result,
    args::{AddUser, ImportUsers, Revoke, Rights, Rotate, TokenLifetime, UserCommand},
    json::cluster::confirmation,
};

pub async fn replicated_user(
    remote: &Remote,
    printer: &mut Printer,
    command: UserCommand,
) -> Result {
    let users = users(remote).await?;
    if let UserCommand::Add(AddUser { rights, .. }) | UserCommand::Grant(rights) = &command {
        warn_of_unknown_keyspaces(remote, printer, rights).await;
    }
    let (name, change) = match command {
        UserCommand::List => return list_users(printer, &users).await,
        UserCommand::Import(import) => return import_users(printer, &users, import).await,
        UserCommand::Add(add) => return add_user(printer, &users, add).await,
        UserCommand::Rotate(rotate) if !rotate.finish => {
            return rotate_token(remote, printer, &users, rotate).await;
        }
        UserCommand::Grant(rights) => {
            let name = rights.name.clone();
            let change = users.grant(&name, requested(not_empty(rights)?)).await?;
            return changed(printer, &name, change, None, Stakes::Grant);
        }
        UserCommand::Revoke(Revoke { rights, token_id: None }) => {
            let name = rights.name.clone();
            let change = users.revoke(&name, requested(not_empty(rights)?)).await?;
            (name, change)
        }
        UserCommand::Revoke(Revoke { rights, token_id: Some(id) }) => {
            let change = users.revoke_token(&rights.name, id).await?;
            (rights.name, change)
        }
        UserCommand::Rotate(Rotate { name, .. }) => {
            let change = users.finish_rotation(&name).await?;
            (name, change)
        }
        UserCommand::Remove { name } => {
            let change = users.remove(&name).await?;
            (name, change)
        }
    };
    if !change.changed {
        printer.warn("there was nothing to revoke: see `user list`");
    }
    changed(printer, &name, change, None, Stakes::Revocation)
}

pub async fn users(remote: &Remote) -> Result<Users, Error> {
    Ok(remote.admin().await?.users())
}

/// Roles may precede their keyspace, so a name that is unknown is not refused.
async fn warn_of_unknown_keyspaces(remote: &Remote, printer: &Printer, rights: &Rights) {
    let named = BTreeSet::from_iter(rights.keyspace.iter().chain(&rights.home));
    if named.is_empty() {
        return;
    }
    let Ok(known) = async { remote.admin().await?.keyspaces().await }.await else { return };
    for name in named.into_iter().filter(|name| !known.iter().any(|one| one.keyspace == **name)) {
        printer.warn(&format!("there is no keyspace {name} yet: see `keyspace list`"));
    }
}

async fn list_users(printer: &mut Printer, users: &Users) -> Result {
    let list = users.list().await?;
    if list.may_be_stale {
        printer
            .warn("this is one node's copy, which may lack changes: the meta group did not answer");
    }
    if list.users.is_empty() {
        printer.warn("the cluster has no replicated users; --auth-file lists those of a file");
    }
    let (lines, objects): (Vec<_>, Vec<_>) = list.users.iter().map(shown::replicated).unzip();
    printer.print(&String::from_iter(lines.into_iter().map(|line| line + "\n")), objects)
}

async fn add_user(printer: &mut Printer, users: &Users, add: AddUser) -> Result {
    let AddUser { rights, expires } = add;
    let token = rights.certificate.is_empty().then(|| new_token(expires));
    let name = rights.name.clone();
    match users.add(&name, requested(rights), token.as_ref()).await {
        Ok(change) => changed(printer, &name, change, token, Stakes::Grant),
        Err(error) => failed(printer, &name, error, token),
    }
}

async fn rotate_token(
    remote: &Remote,
    printer: &mut Printer,
    users: &Users,
    rotate: Rotate,
) -> Result {
    let token = match rotate.expires {
        Some(TokenLifetime(None)) => NewToken::generate().never_expiring(),
        given => new_token(given.and_then(|lifetime| lifetime.0)),
    };
    let name = rotate.name;
    let (old, stakes) = match rotate.overlap {
        Some(overlap) => (OldTokens::Overlap(overlap), Stakes::Revocation),
        None if rotate.keep_old => (OldTokens::Keep, Stakes::Grant),
        None => (OldTokens::Revoke, Stakes::Revocation),
    };
    let mut rotated = users.rotate(&name, &token, old).await;
    if let Err(Error::Unauthenticated { .. }) = rotated {
        // An attempt whose answer was lost may have revoked the caller's own token.
        let client = remote.builder().token(token.secret()).connect().await;
        if let Ok(client) = client {
            rotated = client.admin().users().rotate(&name, &token, old).await.or(rotated);
        }
    }
    match rotated {
        Ok(change) => changed(printer, &name, change, Some(token), stakes),
        Err(error) => failed(printer, &name, error, Some(token)),
    }
}

/// Prints the new token, or else the user as it is now.
fn changed(
    printer: &mut Printer,
    name: &str,
    change: UserChange,
    token: Option<NewToken>,
    stakes: Stakes,
) -> Result {
    let (mut line, mut object) = match &change.user {
        Some(user) => shown::replicated(user),
        None => (format!("removed {name}"), json!({ "user": name, "removed": true })),
    };
    if let Some(token) = token {
        line = token.secret().to_owned();
        object["token"] = token.secret().into();
    }
    object["changed"] = change.changed.into();
    print_confirmed(
        printer,
        (line + "\n", object),
        &change.confirmation.unwrap_or_default(),
        stakes,
    )
}

/// Prints a token that the cluster may have accepted, since it cannot be shown later.
fn failed(printer: &mut Printer, name: &str, error: Error, token: Option<NewToken>) -> Result {
    if let Some(token) = token.filter(|_| is_outcome_unknown(&error)) {
        printer.warn("the new token may be valid: keep it, and try it with `whoami`");
        let object = json!({ "user": name, "token": token.secret() });
        printer.print(&format!("{}\n", token.secret()), [object])?;
    }
    Err(error.into())
}

async fn import_users(printer: &mut Printer, users: &Users, import: ImportUsers) -> Result {
    let mut request = ImportUsersRequest::default();
    (request.replace, request.dry_run) = (import.replace, import.dry_run);
    for (name, user) in UserFile::read(&import.file).map_err(usage)?.users {
        let mut own = ClusterUser::default();
        for hash in &user.tokens {
            let mut token = UserToken::default();
            token.hash = (*hash).into();
            own.tokens.push(token);
        }
        let rights = of_user(user);
        (own.name, own.roles, own.certificates) = (name, Some(rights.roles), rights.certificates);
        request.users.push(own);
    }
    let answer = users.import(request).await?;
    let (text, object) = report(&answer, import.replace);
    let Some(nodes) = &answer.confirmation else {
        return printer.print(&(text + "nothing was changed: this is a dry run\n"), [object]);
    };
    // From now on the cluster overrules these users' entries in files, which may allow more.
    print_confirmed(printer, (text, object), nodes, Stakes::Revocation)
}

/// The report on the users of a restore, as text and as JSON.
pub fn restored_users(printer: &Printer, answer: &ImportUsersResponse) -> (String, Value) {
    let (text, mut object) = report(answer, true);
    let nodes = answer.confirmation.clone().unwrap_or_default();
    warn_of_unconfirmed(printer, &nodes);
    if !answer.tokens.is_empty() {
        printer.warn("the restored tokens are valid, even if they were revoked after the backup");
    }
    object["confirmation"] = confirmation(&nodes);
    (text, json!({ "users": object }))
}

fn new_token(expires: Option<Duration>) -> NewToken {
    expires.into_iter().fold(NewToken::generate(), NewToken::valid_for)
}

/// An import's changes. The text names the tokens if they may have been revoked.
fn report(answer: &ImportUsersResponse, names_tokens: bool) -> (String, Value) {
    let (mut text, mut object) = (String::new(), json!({}));
    for (outcome, names) in [
        ("added", &answer.added),
        ("replaced", &answer.replaced),
        ("brought back", &answer.brought_back),
        ("unchanged", &answer.unchanged),
    ] {
        text.extend(names.iter().map(|name| format!("{outcome} user {name}\n")));
        object[outcome.replace(' ', "_")] = json!(names);
    }
    let mut tokens = Vec::new();
    for imported in &answer.tokens {
        let (user, token) = (&imported.user, imported.token.clone().unwrap_or_default());
        if names_tokens {
            text += &format!("restored {} of {user}\n", shown::token(&token));
        }
        let mut shown = shown::token_object(&token);
        shown["user"] = user.as_str().into();
        tokens.push(shown);
    }
    object["tokens"] = tokens.into();
    (text, object)
}
