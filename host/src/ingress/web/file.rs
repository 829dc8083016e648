//! The format of the web file.

mod webhook;

use std::{
    collections::HashMap,
    iter,
    ops::RangeInclusive,
    path::{Path, PathBuf},
    sync::Arc,
};

use jsonwebtoken::DecodingKey;
use raft_kv_peer::is_loopback;
use raft_kv_proto::keyspace::check_keyspace_name;
use raft_kv_service::Endpoint;
use reqwest::Url;
use toml::de::DeTable;

use super::{
    Site, Sites,
    keys::{self, Key, Keys},
    token::Issuer,
};
use crate::ingress::{
    Quota,
    limits::throttle::EndUsers,
    toml_file::{self, Fault, Value, at, cas, number, string, table},
};

const SHAPE: &str = "write each keyspace as a table [keyspaces.NAME]";
const SITE_KEYS: &str = "origins, issuers, webhooks, rate, streams, body-bytes";
const ISSUER_KEYS: &str =
    "issuer, id-prefix, audience, audience-claim, claims, secret, keys, keys-url, ca";
/// A shorter one can be guessed from a token (RFC 7518, 3.2).
const LEAST_SECRET_BYTES: usize = 32;
const BODY_BYTES: RangeInclusive<usize> = 1..=1 << 20;

/// The keyspaces, and the other files that were read for them.
pub(super) fn read(path: &Path, has_users: bool) -> Result<(Sites, Vec<PathBuf>), String> {
    toml_file::read(path, |top, folder| {
        if let Some(key) = top.keys().find(|key| key.get_ref() != "keyspaces") {
            return Err(at(key, SHAPE));
        }
        // An empty file is more likely a failed write than a decision.
        let all = top.get("keyspaces");
        let all = all.ok_or_else(|| (0, format!("{SHAPE}; for none, write only [keyspaces]")))?;
        let (mut sites, mut reader) = (Sites::new(), Reader { folder, has_users, paths: vec![] });
        for (name, value) in table(all, SHAPE)? {
            check_keyspace_name(name.get_ref())
                .map_err(|_| at(name, "no keyspace can have this name"))?;
            sites.insert(name.get_ref().to_string(), Arc::new(reader.site(value)?));
        }
        Ok((sites, reader.paths))
    })
}

/// A table whose keys are all known.
struct Section<'a> {
    whole: &'a Value<'a>,
    entries: &'a DeTable<'a>,
}

impl<'a> Section<'a> {
    fn of(whole: &'a Value<'a>, known: &str) -> Result<Self, Fault> {
        let entries = table(whole, &format!("the value must be a table with the keys {known}"))?;
        match entries.keys().find(|key| !known.split(", ").any(|one| key.get_ref() == one)) {
            Some(key) => Err(at(key, format!("unknown key: this table has {known}"))),
            None => Ok(Section { whole, entries }),
        }
    }

    fn get(&self, key: &str) -> Option<&'a Value<'a>> {
        self.entries.get(key)
    }

    fn required(&self, key: &str) -> Result<&'a Value<'a>, Fault> {
        let value = self.get(key).filter(|value| !items(Some(value)).is_empty());
        value.ok_or_else(|| at(self.whole, format!("this table requires {key}")))
    }

    fn number(
        &self,
        key: &str,
        usual: usize,
        range: RangeInclusive<usize>,
    ) -> Result<usize, Fault> {
        let Some(value) = self.get(key) else { return Ok(usual) };
        let rule = || format!("{key} must be a number from {} to {}", range.start(), range.end());
        number(value).ok().filter(|found| range.contains(found)).ok_or_else(|| at(value, rule()))
    }
}

/// One value stands for a list of it.
fn items<'a>(value: Option<&'a Value<'a>>) -> Vec<&'a Value<'a>> {
    match value.and_then(|value| value.get_ref().as_array()) {
        Some(list) => list.iter().collect(),
        None => value.into_iter().collect(),
    }
}

fn each<'a, T>(
    value: Option<&'a Value<'a>>,
    read: impl FnMut(&'a Value<'a>) -> Result<T, Fault>,
) -> Result<Vec<T>, Fault> {
    items(value).into_iter().map(read).collect()
}

fn text(value: &Value<'_>) -> Result<String, Fault> {
    match string(value)? {
        "" => Err(at(value, "the value must not be empty")),
        text => Ok(text.to_owned()),
    }
}

struct Reader<'a> {
    folder: &'a Path,
    has_users: bool,
    paths: Vec<PathBuf>,
}

impl Reader<'_> {
    fn site(&mut self, value: &Value<'_>) -> Result<Site, Fault> {
        let section = Section::of(value, SITE_KEYS)?;
        let origins = each(section.get("origins"), |origin| self.origin(origin))?;
        let mut issuers: Vec<Issuer> = Vec::new();
        let listed = items(section.get("issuers"));
        for &value in &listed {
            let issuer = self.issuer(value)?;
            if issuers.iter().any(|earlier| earlier.name == issuer.name) {
                return Err(at(value, "this issuer is repeated: audience and secret can be lists"));
            }
            issuers.push(issuer);
        }
        if let Some(place) = issuers.iter().position(|issuer| !issuer.has_own_prefix)
            && issuers.len() > 1
        {
            let rule = "each of several issuers requires id-prefix, or their users would share ids: \
                        \"\" keeps the ids that plugins have stored, and any other issuer needs a \
                        text of its own, such as \"partner#\"";
            return Err(at(listed[place], rule));
        }
        if issuers.is_empty() && !origins.is_empty() {
            return Err(at(value, "pages need tokens: add a table [[keyspaces.NAME.issuers]]"));
        }
        let shape = "write each webhook as a table [keyspaces.NAME.webhooks.NAME]";
        let mut webhooks = HashMap::new();
        if let Some(all) = section.get("webhooks") {
            for (name, value) in table(all, shape)? {
                let webhook = webhook::read(name.get_ref(), value)?;
                webhooks.insert(webhook.name.clone(), Arc::new(webhook));
            }
        }
        let quota = Quota {
            requests_per_second: section.number("rate", 50, 1..=1_000_000_000)? as u64,
            streams: section.number("streams", 64, 1..=1_000_000)? as u64,
            ..Quota::default()
        };
        let body_bytes = section.number("body-bytes", 64 << 10, BODY_BYTES)?;
        Ok(Site { origins, issuers, webhooks, body_bytes, quota, accounts: EndUsers::new(quota) })
    }

    /// An origin as browsers write it.
    fn origin(&self, value: &Value<'_>) -> Result<String, Fault> {
        let rule = "write an origin such as \"https://app.example\", without a path or a wildcard";
        let url = Url::parse(string(value)?).map_err(|_| at(value, rule))?;
        let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
        let origin = format!("{}://{}{port}", url.scheme(), url.host_str().unwrap_or("*"));
        if origin.contains('*') || url.as_str().trim_end_matches('/') != origin {
            return Err(at(value, rule));
        }
        if !self.has_users && !is_local(&url) {
            let rule = "an origin beyond localhost requires --auth-file: without users, every \
                        visitor could leave its token out and be the cluster's admin";
            return Err(at(value, rule));
        }
        Ok(origin)
    }

    fn issuer(&mut self, value: &Value<'_>) -> Result<Issuer, Fault> {
        let section = Section::of(value, ISSUER_KEYS)?;
        let keys = match ["secret", "keys", "keys-url", "ca"].map(|key| section.get(key)) {
            [Some(_), None, None, None] => {
                let secrets = each(Some(section.required("secret")?), token_secret)?;
                Keys::fixed(secrets.into_iter().flatten().collect())
            }
            [None, Some(file), None, None] => {
                let text = raft_kv_text::read(self.path(file)?).map_err(|error| {
                    format!("{}; a relative path starts at this file's folder", error.kind())
                });
                let keys = text.and_then(|text| keys::parse(&text));
                Keys::fixed(keys.map_err(|rule| at(file, format!("the file of keys: {rule}")))?)
            }
            [None, None, Some(url), ca] => self.keys_at(url, ca)?,
            _ => {
                let rule = "an issuer has one of secret, keys and keys-url; only the last takes ca";
                return Err(at(value, rule));
            }
        };
        let audience_claims = match section.get("audience-claim") {
            Some(_) => each(Some(section.required("audience-claim")?), text)?,
            None => vec!["aud".to_owned()],
        };
        let name = text(section.required("issuer")?)?;
        let audiences = each(Some(section.required("audience")?), text)?;
        // Keycloak puts this audience into the tokens of all clients of a realm.
        let is_shared = name.contains("/realms/") && audiences.iter().any(|one| one == "account");
        if is_shared && audience_claims.iter().any(|claim| claim == "aud") {
            let rule = "the audience \"account\" admits every client of the realm: set audience to the \
                        ids of your clients, and audience-claim to \"azp\"";
            return Err(at(value, rule));
        }
        let own_prefix = section.get("id-prefix").map(string).transpose()?;
        Ok(Issuer {
            id_prefix: own_prefix.unwrap_or_default().to_owned(),
            has_own_prefix: own_prefix.is_some(),
            name,
            audiences,
            audience_claims,
            claims: each(section.get("claims"), text)?,
            keys: Arc::new(keys),
        })
    }

    fn keys_at(&mut self, value: &Value<'_>, ca: Option<&Value<'_>>) -> Result<Keys, Fault> {
        let is_safe = |url: &Url| url.scheme() == "https" || (is_local(url) && ca.is_none());
        let url = Url::parse(string(value)?).ok().filter(is_safe);
        let url = url.ok_or_else(|| at(value, "keys-url must be a URL with https://"))?;
        let here = |rule: String| at(value, rule);
        let mut server =
            Endpoint::new("keys", &url.origin().ascii_serialization()).map_err(here)?;
        let mut trusted = None;
        if server.uses_tls() {
            let path = ca.map(|ca| self.path(ca)).transpose()?;
            let tls = cas(path.as_deref()).map_err(|rule| at(ca.unwrap_or(value), rule))?;
            server.set_tls(&tls);
            trusted = tls.trusted();
        }
        Ok(Keys::at(url, server.client().map_err(here)?, trusted))
    }

    fn path(&mut self, value: &Value<'_>) -> Result<PathBuf, Fault> {
        let path = self.folder.join(string(value)?);
        self.paths.push(path.clone());
        Ok(path)
    }
}

fn is_local(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default();
    host.ends_with(".localhost") || is_loopback(&format!("{host}:1"))
}

fn token_secret(value: &Value<'_>) -> Result<Vec<Key>, Fault> {
    let secret = string(value)?;
    if secret.contains("-----BEGIN") {
        return Err(at(value, "a PEM key is no secret: put it in a file, and name that in keys"));
    }
    if secret.len() < LEAST_SECRET_BYTES {
        let rule = "a secret must have 32 bytes or more: `openssl rand -hex 32` makes one";
        return Err(at(value, rule));
    }
    let keys = spellings(secret, LEAST_SECRET_BYTES).map(DecodingKey::from_secret);
    Ok(keys.flatten().map(Key::new).collect())
}

/// A secret as it is written and, if enough is left, without the white space that pasting adds. The
/// other side may have either.
fn spellings(secret: &str, least_bytes: usize) -> impl Iterator<Item = &[u8]> {
    let trimmed =
        Some(secret.trim()).filter(|one| (least_bytes..secret.len()).contains(&one.len()));
    iter::once(secret).chain(trimmed).map(str::as_bytes)
}
