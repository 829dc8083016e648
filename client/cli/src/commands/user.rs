//! `user`: edits the file of users. It contacts no node; nodes notice the change themselves.

use std::{collections::BTreeSet, env, io::Write, path::Path};

use raft_kv_client::variables;
use raft_kv_users::{
    DEFAULT_KEYSPACE, Editor, Grants, Role, Roles, TokenHash, User, UserFile, generate_token,
};
use serde_json::{Value, json};

use super::{note, write_json};
use crate::{
    Failure,
    args::{Output, Rights, UserCommand, Users},
};

pub(super) fn run(users: Users, output: Output, out: &mut impl Write) -> Result<(), Failure> {
    let Some(path) = users.auth_file else {
        return Err(usage("name the file of users with --auth-file or RAFT_KV_AUTH_FILE"));
    };
    let hints = match &users.command {
        UserCommand::Add(rights) | UserCommand::Grant(rights) => hints(rights),
        _ => Vec::new(),
    };
    let Some((name, editor, token)) = edit(&path, users.command)? else {
        for (name, user) in &UserFile::read(&path).map_err(usage)?.users {
            match output {
                Output::Text => writeln!(out, "{}", line(name, user))?,
                Output::Json => write_json(out, &object(name, user))?,
            }
        }
        return Ok(());
    };
    let user = editor.file.users.get(&name).cloned();
    editor.save().map_err(usage)?;
    for hint in hints {
        note(&hint);
    }
    match (output, user, token) {
        (Output::Text, _, Some(token)) => writeln!(out, "{token}")?,
        (Output::Text, Some(user), None) => writeln!(out, "{}", line(&name, &user))?,
        (Output::Text, None, None) => writeln!(out, "removed {name}")?,
        (Output::Json, None, _) => write_json(out, &json!({ "user": name, "removed": true }))?,
        (Output::Json, Some(user), token) => {
            let mut object = object(&name, &user);
            if let Some(token) = token {
                object["token"] = token.into();
            }
            write_json(out, &object)?;
        }
    }
    Ok(())
}

/// Points out the prefixes that look like patterns or lists. They are granted, since keys can begin like that.
/// Also points out roles that look as if they were meant for one keyspace.
fn hints(rights: &Rights) -> Vec<String> {
    let mut hints = Vec::new();
    let has_roles =
        rights.admin || rights.backup || !rights.read.is_empty() || !rights.write.is_empty();
    let meant = rights.home.clone().or_else(|| env::var(variables::KEYSPACE).ok());
    let meant = meant.filter(|name| !name.is_empty() && name != DEFAULT_KEYSPACE);
    if let Some(meant) = meant.filter(|_| has_roles && rights.keyspace.is_none()) {
        hints.push(format!(
            "--admin and --backup cover the whole cluster, and prefixes are those of default: if you \
             meant {meant:?} alone, revoke these roles and grant them with --keyspace"
        ));
    }
    for (role, prefixes) in [(Role::Read, &rights.read), (Role::Write, &rights.write)] {
        for prefix in prefixes.iter().filter(|prefix| prefix.ends_with(char::is_alphanumeric)) {
            let longer = format!("{prefix}-old");
            hints.push(format!(
                "{prefix:?} also covers keys such as {longer:?}: to exclude those, revoke it and \
                 grant a prefix that ends with a separator"
            ));
        }
        for prefix in prefixes.iter().filter(|prefix| prefix.contains(['*', ','])) {
            let meant = prefix.split(',').map(|part| part.split('*').next().unwrap_or(part).trim());
            let meant: Vec<String> = meant.map(|part| format!("--{role} {part:?}")).collect();
            hints.push(format!(
                "{prefix:?} is one literal prefix, not a pattern or a list: if you meant {}, revoke \
                 it and grant that",
                meant.join(" ")
            ));
        }
    }
    hints
}

/// The user's name, the changed file, and the new token if there is one.
type Edited = (String, Editor, Option<String>);

/// Makes a command's change in memory; none if the command changes nothing.
fn edit(path: &Path, command: UserCommand) -> Result<Option<Edited>, Failure> {
    let name = match &command {
        UserCommand::List => return Ok(None),
        UserCommand::Remove { name } | UserCommand::Rotate { name, .. } => name.clone(),
        UserCommand::Add(rights) | UserCommand::Grant(rights) | UserCommand::Revoke(rights) => {
            rights.name.clone()
        }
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
        UserCommand::List | UserCommand::Remove { .. } => return Ok(Some((name, editor, None))),
        UserCommand::Add(rights) => {
            token = rights.certificate.is_empty().then(generate_token);
            grant(&mut user, rights);
        }
        UserCommand::Grant(rights) => grant(&mut user, not_empty(rights)?),
        UserCommand::Revoke(rights) => revoke(&mut user, &not_empty(rights)?)?,
        UserCommand::Rotate { finish: true, .. } => {
            user.tokens = user.tokens.pop().into_iter().collect();
        }
        UserCommand::Rotate { keep_old, .. } => {
            user.tokens.retain(|_| keep_old);
            token = Some(generate_token());
        }
    }
    user.keyspaces.retain(|_, grants| *grants != Grants::default());
    user.tokens.extend(token.iter().map(|token| TokenHash::of(token.as_bytes())));
    editor.file.users.insert(name.clone(), user);
    Ok(Some((name, editor, token)))
}

fn not_empty(rights: Rights) -> Result<Rights, Failure> {
    let lists = [&rights.read, &rights.write, &rights.certificate];
    let flags = [rights.monitor, rights.backup, rights.admin, rights.home.is_some()];
    if lists.iter().all(|list| list.is_empty()) && !flags.contains(&true) {
        return Err(usage(
            "give --read, --write, --monitor, --backup, --admin, --home or --certificate",
        ));
    }
    Ok(rights)
}

/// The roles of a user that a command changes.
struct Held<'a> {
    read: &'a mut BTreeSet<String>,
    write: &'a mut BTreeSet<String>,
    backup: &'a mut bool,
    admin: &'a mut bool,
}

fn held<'a>(user: &'a mut User, keyspace: Option<&str>) -> Held<'a> {
    let User { read, write, backup, admin, keyspaces, .. } = user;
    let Some(keyspace) = keyspace else { return Held { read, write, backup, admin } };
    let Grants { read, write, backup, admin } = keyspaces.entry(keyspace.to_owned()).or_default();
    Held { read, write, backup, admin }
}

fn grant(user: &mut User, rights: Rights) {
    let Held { read, write, backup, admin } = held(user, rights.keyspace.as_deref());
    read.extend(rights.read);
    write.extend(rights.write);
    *backup |= rights.backup;
    *admin |= rights.admin;
    user.certificates.extend(rights.certificate);
    user.monitor |= rights.monitor;
    user.home = rights.home.or(user.home.take());
}

/// Fails unless the access is really gone afterwards: a typing error or a wider role must not pass for
/// a revocation.
fn revoke(user: &mut User, rights: &Rights) -> Result<(), Failure> {
    let (name, keyspace) = (&rights.name, rights.keyspace.as_deref());
    let missing = |what: &str| usage(format!("{name} does not have {what}: see `user list`"));
    let remove = |kind: &str, held: &mut BTreeSet<String>, revoked: &[String]| {
        if let Some(item) = revoked.iter().find(|item| !held.contains(*item)) {
            return Err(missing(&format!("{kind} {item:?}")));
        }
        held.retain(|item| !revoked.contains(item));
        Ok(())
    };
    let clear = |role: &str, held: &mut bool, is_revoked: bool| {
        if is_revoked && !std::mem::take(held) { Err(missing(role)) } else { Ok(()) }
    };
    let Held { read, write, backup, admin } = held(user, keyspace);
    remove("read", read, &rights.read)?;
    remove("write", write, &rights.write)?;
    clear("backup", backup, rights.backup)?;
    clear("admin", admin, rights.admin)?;
    remove("certificate", &mut user.certificates, &rights.certificate)?;
    clear("monitor", &mut user.monitor, rights.monitor)?;
    if let Some(home) = &rights.home
        && user.home.take().as_ref() != Some(home)
    {
        return Err(missing(&format!("the home {home:?}")));
    }
    check_revoked(user, rights)
}

fn check_revoked(user: &User, rights: &Rights) -> Result<(), Failure> {
    let (name, roles) = (&rights.name, Roles::of(user));
    if rights.monitor && user.backup {
        return Err(usage(format!("the role backup of {name} includes monitor: revoke it too")));
    }
    let still = |what: String| {
        Err(usage(format!("{name} could still {what} through a wider role: revoke that one too")))
    };
    if rights.monitor && user.keyspaces.values().any(|one| one.backup || one.admin) {
        return still("monitor".to_owned());
    }
    let keyspace = rights.keyspace.as_deref().unwrap_or(DEFAULT_KEYSPACE);
    for (role, is_revoked) in [(Role::Backup, rights.backup), (Role::Admin, rights.admin)] {
        if is_revoked && rights.keyspace.is_some() && roles.allow(keyspace, role, b"") {
            return still(format!("act as {role} of {keyspace}"));
        }
    }
    for (role, prefixes) in [(Role::Read, &rights.read), (Role::Write, &rights.write)] {
        let is_allowed = |prefix: &&String| roles.allow(keyspace, role, prefix.as_bytes());
        if let Some(prefix) = prefixes.iter().find(is_allowed) {
            return still(format!("{role} {prefix:?}"));
        }
    }
    Ok(())
}

fn line(name: &str, user: &User) -> String {
    let each = |kind: &str, items: &BTreeSet<String>| -> Vec<String> {
        items.iter().map(|item| format!("{kind} {item:?}")).collect()
    };
    let tokens = match user.tokens.len() {
        0 => None,
        1 => Some("1 token".to_owned()),
        count => Some(format!("{count} tokens")),
    };
    let mut words: Vec<String> = tokens.into_iter().collect();
    words.extend(each("certificate", &user.certificates));
    words.extend(each("read", &user.read));
    words.extend(each("write", &user.write));
    words.extend(user.monitor.then(|| "monitor".to_owned()));
    words.extend(user.backup.then(|| "backup".to_owned()));
    words.extend(user.admin.then(|| "admin".to_owned()));
    words.extend(user.home.iter().map(|home| format!("home {home}")));
    for (keyspace, grants) in &user.keyspaces {
        let mut roles = [each("read", &grants.read), each("write", &grants.write)].concat();
        roles.extend(grants.backup.then(|| "backup".to_owned()));
        roles.extend(grants.admin.then(|| "admin".to_owned()));
        words.extend(roles.iter().map(|role| format!("{role} in {keyspace}")));
    }
    format!("{name}: {}", words.join(", "))
}

fn object(name: &str, user: &User) -> Value {
    let mut object = json!({
        "user": name,
        "tokens": user.tokens.len(),
        "certificates": user.certificates,
        "read": user.read,
        "write": user.write,
        "monitor": user.monitor,
        "backup": user.backup,
        "admin": user.admin,
    });
    if let Some(home) = &user.home {
        object["home"] = json!(home);
    }
    if !user.keyspaces.is_empty() {
        object["keyspaces"] = json!(user.keyspaces);
    }
    object
}

fn usage(message: impl ToString) -> Failure {
    Failure::BadUsage(message.to_string())
}
