//! Users as text and as JSON. Those of a file and those of the cluster look alike.

use std::collections::BTreeSet;

use raft_kv_client::{ClusterUser, UserToken};
use raft_kv_users::User;
use serde_json::{Value, json};

use super::rights::as_in_file;
use crate::commands::{backup::utc, cluster::now};

/// A user of a file.
pub(super) fn line(name: &str, user: &User) -> String {
    let tokens = match user.tokens.len() {
        0 => None,
        1 => Some("1 token".to_owned()),
        count => Some(format!("{count} tokens")),
    };
    line_after(name, Vec::from_iter(tokens), user)
}

/// A user of the cluster, as text and as JSON.
pub(super) fn replicated(user: &ClusterUser) -> (String, Value) {
    let roles = as_in_file(user);
    let mut json = object(&user.name, &roles);
    json["tokens"] = user.tokens.len().into();
    json["token_details"] = user.tokens.iter().map(token_object).collect();
    (line_after(&user.name, user.tokens.iter().map(token).collect(), &roles), json)
}

pub(super) fn token(token: &UserToken) -> String {
    let (id, ends) = (token.id, token.expires_unix_ms);
    match ends {
        0 => format!("token {id}"),
        _ if u128::from(ends) <= now().as_millis() => format!("token {id} (expired {})", utc(ends)),
        _ => format!("token {id} (until {})", utc(ends)),
    }
}

pub(super) fn token_object(token: &UserToken) -> Value {
    json!({
        "id": token.id,
        "created_unix_ms": token.created_unix_ms,
        "expires_unix_ms": Some(token.expires_unix_ms).filter(|ends| *ends != 0),
    })
}

/// A user's name, these words, and its rights.
pub(super) fn line_after(name: &str, mut words: Vec<String>, user: &User) -> String {
    let each = |kind: &str, items: &BTreeSet<String>| -> Vec<String> {
        items.iter().map(|item| format!("{kind} {item:?}")).collect()
    };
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

pub(super) fn object(name: &str, user: &User) -> Value {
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
