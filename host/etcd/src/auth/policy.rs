//! One state of a keyspace's users and roles, in the form that requests are checked against.

use std::collections::HashMap;

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use bytes::Bytes;
use raft_kv_plugin_etcd::protocol::{
    NO_END,
    auth::{Accounts, LoadedAccounts, Permission, ROOT, User},
};
use raft_kv_users::Role;
use ring::hmac;

use super::TOKEN_PREFIX;
use crate::api::permission::Type;

/// The default is that of a keyspace whose authentication is disabled.
#[derive(Default)]
pub(crate) struct Policy {
    /// The number by which the plugin recognizes this state.
    pub access: u64,
    pub accounts: Accounts,
    readable: HashMap<String, Spans>,
    writable: HashMap<String, Spans>,
    key: Option<hmac::Key>,
}

impl Policy {
    /// Tokens are valid only under the same `realm`, so those of a restored copy do not open its original.
    pub fn new(loaded: LoadedAccounts, realm: &str) -> Self {
        let accounts = loaded.accounts.filter(|accounts| accounts.is_enabled).unwrap_or_default();
        let spans = |kind| -> HashMap<String, Spans> {
            let roles = accounts.roles.iter();
            roles.map(|role| (role.name.clone(), Spans::of(&role.permissions, kind))).collect()
        };
        let (readable, writable) = (spans(Type::Read), spans(Type::Write));
        let key = (!loaded.secret.is_empty()).then(|| {
            hmac::Key::new(hmac::HMAC_SHA256, &[&loaded.secret[..], realm.as_bytes()].concat())
        });
        Policy { access: loaded.access, accounts, readable, writable, key }
    }

    pub fn is_enabled(&self) -> bool {
        self.access != 0
    }

    /// None while the keyspace has no key to sign it with.
    pub fn token_of(&self, user: &User) -> Option<String> {
        let signature = BASE64.encode(hmac::sign(self.key.as_ref()?, &signed_part(user)));
        Some(format!("{TOKEN_PREFIX}{}.{signature}", BASE64.encode(&user.name)))
    }

    pub fn owner_of(&self, token: &str) -> Option<&User> {
        let (name, signature) = token.strip_prefix(TOKEN_PREFIX)?.split_once('.')?;
        let user = self.accounts.user(str::from_utf8(&BASE64.decode(name).ok()?).ok()?)?;
        let signature = BASE64.decode(signature).ok()?;
        hmac::verify(self.key.as_ref()?, &signed_part(user), &signature).ok().map(|()| user)
    }

    /// Whether the permissions of a user's roles together cover a range.
    pub fn allows(&self, user: &str, role: Role, key: &[u8], range_end: &[u8]) -> bool {
        let Some(user) = self.accounts.user(user) else { return false };
        if user.has_role(ROOT) {
            return true;
        }
        let by_role = if role == Role::Read { &self.readable } else { &self.writable };
        let mut at = key;
        loop {
            let ends = user.roles.iter().filter_map(|name| by_role.get(name)?.end_around(at));
            match ends.max() {
                None => return false,
                Some(End::Before(end)) if range_end == NO_END || end[..] < *range_end => at = end,
                Some(_) => return true,
            }
        }
    }
}

/// Each hash has its own salt, so a new password, or a new user of an old name, invalidates the tokens.
fn signed_part(user: &User) -> Vec<u8> {
    [&(user.name.len() as u64).to_be_bytes()[..], user.name.as_bytes(), &user.password[..]].concat()
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum End {
    Before(Bytes),
    Never,
}

/// Ranges whose starts and ends both ascend.
struct Spans(Vec<(Bytes, End)>);

impl Spans {
    fn of(permissions: &[Permission], kind: Type) -> Self {
        let span = |one: &Permission| match &one.range_end[..] {
            [] => (one.key.clone(), End::Before([&one.key[..], &[0]].concat().into())),
            NO_END => (one.key.clone(), End::Never),
            _ => (one.key.clone(), End::Before(one.range_end.clone())),
        };
        let kinds = [kind, Type::Readwrite].map(i32::from);
        let mut spans =
            Vec::from_iter(permissions.iter().filter(|one| kinds.contains(&one.kind)).map(span));
        spans.sort();
        spans.dedup_by(|later, earlier| later.1 <= earlier.1);
        Spans(spans)
    }

    /// The furthest end of a range that contains the key.
    fn end_around(&self, key: &[u8]) -> Option<&End> {
        let (_, end) = self.0[..self.0.partition_point(|(start, _)| start[..] <= *key)].last()?;
        (!matches!(end, End::Before(end) if end[..] <= *key)).then_some(end)
    }
}
