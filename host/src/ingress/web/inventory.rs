//! The web file's entries, as nodes compare them. Lists whose order has no effect are sorted.

use std::collections::BTreeSet;

use http::HeaderName;
use raft_kv_service::{Entries, Entry};
use serde_json::json;

use super::{
    Site, Sites, Webhook,
    token::Issuer,
    webhook::{Challenge, IdSource, KeySource, Signature},
};

pub(super) fn entries(sites: &Sites) -> Entries {
    let mut entries = Vec::new();
    for (keyspace, site) in sites {
        let path = format!("keyspaces.{keyspace}");
        entries.extend(site.issuers.iter().map(|issuer| of_issuer(&path, issuer)));
        entries.extend(site.webhooks.values().map(|webhook| of_webhook(&path, webhook)));
        // Its own keys apply only to end users.
        if !site.issuers.is_empty() {
            entries.push(of_site(path, site));
        }
    }
    entries.into_iter().collect()
}

fn of_site(path: String, site: &Site) -> Entry {
    Entry::new(path)
        .with("origins", BTreeSet::from_iter(&site.origins))
        .with("rate", site.quota.requests_per_second)
        .with("streams", site.quota.streams)
        .with("body-bytes", site.body_bytes)
}

fn of_issuer(path: &str, issuer: &Issuer) -> Entry {
    let Issuer { name, id_prefix, has_own_prefix: _, audiences, audience_claims, claims, keys } =
        issuer;
    let entry = Entry::new(format!("{path}.issuers.{name:?}"))
        .with("audience", BTreeSet::from_iter(audiences))
        .with("audience-claim", audience_claims)
        .with("claims", BTreeSet::from_iter(claims));
    // A single issuer's entry equals that of a node of 0.3.0.
    keys.add_to(if id_prefix.is_empty() { entry } else { entry.with("id-prefix", id_prefix) })
}

fn of_webhook(path: &str, webhook: &Webhook) -> Entry {
    let Webhook {
        name,
        method,
        body_bytes,
        key,
        id,
        headers,
        signature,
        probe,
        challenge,
        converts_forms,
    } = webhook;
    let key = match key {
        KeySource::Fixed(key) => json!(key),
        KeySource::Pointer { pointer, is_optional } => json!([pointer, is_optional]),
    };
    let id = id.as_ref().map(|id| match id {
        IdSource::Header(name) => name.as_str(),
        IdSource::Pointer(pointer) => pointer.as_str(),
        IdSource::Hash => "",
    });
    let challenge = challenge.as_ref().map(|challenge| match challenge {
        Challenge::Pointer(pointer) => json!(pointer),
        Challenge::Parameter { name, required } => json!([name, BTreeSet::from_iter(required)]),
    });
    Entry::new(format!("{path}.webhooks.{name}"))
        .with("method", method)
        .with("body-bytes", body_bytes)
        .with("key", key)
        .with("id-from", id)
        .with("headers", BTreeSet::from_iter(headers.iter().map(HeaderName::as_str)))
        .with("signature", (signature.as_ref().map(Signature::scheme), probe))
        .with("secret", signature.as_ref().map(Signature::secret_tags))
        .with("challenge", challenge)
        .with("forms", converts_forms)
}
