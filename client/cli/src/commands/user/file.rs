//! `user` on a file. It contacts no node; nodes notice the change themselves.

use std::{env, path::Path};

use raft_kv_users::{Editor, Grants, TokenHash, User, UserFile, generate_token};
use serde_json::json;

use super::{
    rights::{grant, named, not_empty},
    shown::{line, object},
    usage,
};
use crate::{
    Failure, Printer, Result,
    args::{AddUser, Output, Revoke, Rotate, TokenLifetime, UserCommand},
    commands::note,
};

pub fn run(path: &Path, command: UserCommand, printer: &mut Printer) -> Result {
    let Some((name, editor, token)) = edit(path, command)? else {
        for (name, user) in &UserFile::read(path).map_err(usage)?.users {
            match printer.output {
                Output::Text => writeln!(printer.out, "{}", line(name, user))?,
                Output::Json => printer.json(&object(name, user))?,
            }
        }
        if printer.output == Output::Text {
            let (shown, way) = (path.display(), way_to_cluster(path));
            note(&format!("these are the users of {shown}: for the cluster's own, {way}"));
        }
        return Ok(());
    };
    let user = editor.file.users.get(&name).cloned();
    editor.save().map_err(usage)?;
    note(&format!(
        "only {} has changed: copy it to every node. Nodes ignore its entries for the cluster's own \
         users: to change those, {}",
        path.display(),
        way_to_cluster(path)
    ));
    match (printer.output, user, token) {
        (Output::Text, _, Some(token)) => writeln!(printer.out, "{token}")?,
        (Output::Text, Some(user), None) => writeln!(printer.out, "{}", line(&name, &user))?,
        (Output::Text, None, None) => writeln!(printer.out, "removed {name}")?,
        (Output::Json, None, _) => printer.json(&json!({ "user": name, "removed": true }))?,
        (Output::Json, Some(user), token) => {
            let mut object = object(&name, &user);
            if let Some(token) = token {
                object["token"] = token.into();
            }
            printer.json(&object)?;
        }
    }
    Ok(())
}

fn way_to_cluster(path: &Path) -> &'static str {
    match env::var_os("RAFT_KV_AUTH_FILE").is_some_and(|named| named == path) {
        true => "unset RAFT_KV_AUTH_FILE",
        false => "leave out --auth-file",
    }
}

/// The user's name, the changed file, and the new token if there is one.
type Edited = (String, Editor, Option<String>);

/// Makes a command's change in memory; none if the command changes nothing.
fn edit(path: &Path, command: UserCommand) -> Result<Option<Edited>> {
    let name = match &command {
        UserCommand::List | UserCommand::Import(_) => return Ok(None),
        UserCommand::Add(AddUser { expires: Some(_), .. })
        | UserCommand::Rotate(
            Rotate { expires: Some(TokenLifetime(Some(_))), .. } | Rotate { overlap: Some(_), .. },
        )
        | UserCommand::Revoke(Revoke { token_id: Some(_), .. }) => {
            return Err(usage(
                "--expires, --overlap and --token-id require the cluster's own users: leave out \
                 --auth-file and RAFT_KV_AUTH_FILE",
            ));
        }
        UserCommand::Remove { name } | UserCommand::Rotate(Rotate { name, .. }) => name.clone(),
        UserCommand::Add(AddUser { rights, .. })
        | UserCommand::Grant(rights)
        | UserCommand::Revoke(Revoke { rights, .. }) => rights.name.clone(),
    };
    let mut editor = Editor::open(path).map_err(usage)?;
    let mut user = match (editor.file.users.remove(&name), &command) {
        (None, UserCommand::Add(_)) => User::default(),
        (Some(_), UserCommand::Add(_)) => {
            return Err(usage(format!(
                "the user {name} exists: use `user grant` or `user rotate`"
            )));
        }
        (None, _) => return Err(Failure::NoSuchUser(name, path.to_owned())),
        (Some(user), _) => user,
    };
    let mut token = None;
    match command {
        UserCommand::List | UserCommand::Import(_) | UserCommand::Remove { .. } => {
            return Ok(Some((name, editor, None)));
        }
        UserCommand::Add(AddUser { rights, .. }) => {
            token = rights.certificate.is_empty().then(generate_token);
            grant(&mut user, rights);
        }
        UserCommand::Grant(rights) => grant(&mut user, not_empty(rights)?),
        UserCommand::Revoke(Revoke { rights, .. }) => {
            user = user.without(&name, &named(not_empty(rights)?)).map_err(usage)?;
        }
        UserCommand::Rotate(Rotate { finish: true, .. }) => {
            user.tokens = user.tokens.pop().into_iter().collect();
        }
        UserCommand::Rotate(Rotate { keep_old, .. }) => {
            user.tokens.retain(|_| keep_old);
            token = Some(generate_token());
        }
    }
    user.keyspaces.retain(|_, grants| *grants != Grants::default());
    user.tokens.extend(token.iter().map(|token| TokenHash::of(token.as_bytes())));
    editor.file.users.insert(name.clone(), user);
    Ok(Some((name, editor, token)))
}
