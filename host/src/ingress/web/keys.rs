//! An issuer's keys: secrets, or public keys in a file or at a URL.
//!
//! No request waits for a fetch, and only the file names URLs. Fetched keys stay in force until a fetch succeeds.
//! A token with an unknown key is refused for good only by a fetch that began after the token first arrived.

use std::{
    collections::{BTreeSet, HashMap},
    error::Error,
    iter,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use arc_swap::{ArcSwap, ArcSwapOption};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind, Header};
use parking_lot::Mutex;
use raft_kv_service::Entry;
use raft_kv_tls::Trusted;
use reqwest::{Client, Url};
use serde_json::{Value, json};
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};
use xxhash_rust::xxh3::xxh3_64;

use super::reload::FETCH_FAILURES;

const MAX_KEYS: usize = 32;
const MAX_FETCHED_BYTES: usize = 256 << 10;
/// Beyond it they are forgotten, and each waits for one more fetch.
const MAX_UNKNOWN_TOKENS: usize = 4096;
const REFRESH_EVERY: Duration = Duration::from_secs(300);
/// The least time between fetches, however many tokens name unknown keys.
const REST: Duration = Duration::from_secs(5);
const USABLE: &str =
    "public keys for signatures: RSA of 2,048 to 8,192 bits, P-256, P-384 or Ed25519";

pub(super) struct Key {
    id: Option<String>,
    algorithm: Option<Algorithm>,
    key: DecodingKey,
}

impl Key {
    pub(super) fn new(key: DecodingKey) -> Self {
        Key { id: None, algorithm: None, key }
    }

    /// The key, if it can have signed a token with this header.
    pub(super) fn fitting(&self, header: &Header) -> Option<&DecodingKey> {
        let fits = self.key.family() == header.alg.family()
            && self.algorithm.is_none_or(|only| only == header.alg)
            && (self.id.is_none() || header.kid.is_none() || self.id == header.kid);
        fits.then_some(&self.key)
    }

    pub(super) fn is_named_by(&self, header: &Header) -> bool {
        self.id.is_some() && self.id == header.kid
    }

    fn of_jwk(jwk: &Value) -> Option<Self> {
        if jwk["use"].as_str().is_some_and(|purpose| purpose != "sig") {
            return None;
        }
        let mut strict = jwk.clone();
        // Some issuers pad these numbers, or use the other alphabet of Base64.
        for name in ["n", "e", "x", "y"] {
            if let Some(Value::String(number)) = strict.get_mut(name) {
                *number = number.trim_end_matches('=').replace('+', "-").replace('/', "_");
            }
        }
        let key = DecodingKey::from_jwk(&serde_json::from_value(strict).ok()?).ok()?;
        let algorithm = jwk["alg"].as_str().map(str::parse).transpose().ok()?;
        Some(Key { id: jwk["kid"].as_str().map(str::to_owned), algorithm, key })
    }

    fn of_pem(block: &str) -> Option<Self> {
        let readers =
            [DecodingKey::from_rsa_pem, DecodingKey::from_ec_pem, DecodingKey::from_ed_pem];
        readers.iter().find_map(|read| read(block.as_bytes()).ok()).map(Key::new)
    }

    /// A text that has all that selects the key, and its numbers.
    fn description(&self) -> String {
        let numbers = match self.key.kind() {
            DecodingKeyKind::SecretOrDer(bytes) => json!(bytes),
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                json!([n.strip_prefix(&[0]).unwrap_or(n), e])
            }
        };
        json!([self.id, self.algorithm, self.key.family(), numbers]).to_string()
    }

    fn is_usable_and_public(&self) -> bool {
        let (DecodingKeyKind::SecretOrDer(bytes)
        | DecodingKeyKind::RsaModulusExponent { n: bytes, .. }) = self.key.kind();
        use AlgorithmFamily::{Ec, Ed, Rsa};
        matches!((self.key.family(), bytes.len()), (Rsa, 256..=1040) | (Ec, 65 | 97) | (Ed, 32))
    }
}

/// The usable keys of a JWKS, of one JWK, of a JSON object of ids and PEM certificates, or of PEM blocks.
pub(super) fn parse(text: &str) -> Result<Vec<Key>, String> {
    let json = serde_json::from_str::<Value>(text);
    let jwks = json.as_ref().map_or(&[][..], |set| {
        set["keys"].as_array().map_or(std::slice::from_ref(set), Vec::as_slice)
    });
    if text.contains("PRIVATE KEY-----") || jwks.iter().any(|jwk| jwk.get("d").is_some()) {
        return Err("it holds a private key: give the node only the public one".to_owned());
    }
    let mut keys = Vec::from_iter(jwks.iter().filter_map(Key::of_jwk));
    match &json {
        Ok(Value::Object(blocks)) if keys.is_empty() => {
            keys.extend(blocks.iter().take(MAX_KEYS + 1).filter_map(|(id, block)| {
                Some(Key { id: Some(id.clone()), ..Key::of_pem(block.as_str()?)? })
            }));
        }
        Ok(_) => {}
        Err(_) => {
            let starts = text.match_indices("-----BEGIN").take(MAX_KEYS + 1);
            keys.extend(starts.filter_map(|(start, _)| Key::of_pem(&text[start..])));
        }
    }
    keys.retain(Key::is_usable_and_public);
    match (keys.len(), &json) {
        (1..=MAX_KEYS, _) => Ok(keys),
        // The error of a syntax gives the place, and quotes nothing.
        (0, Err(error)) if text.trim_start().starts_with('{') => {
            Err(format!("it is not valid JSON: {error}"))
        }
        (0, Ok(other)) if other.get("jwks_uri").is_some() => {
            Err("it is an OpenID configuration: the keys are at its jwks_uri".to_owned())
        }
        _ => Err(format!("it must be JWKS or PEM with 1 to {MAX_KEYS} {USABLE}")),
    }
}

#[derive(Default)]
pub(super) struct KeySet {
    pub(super) keys: Vec<Key>,
    /// The start of the fetch that brought them.
    as_of: Option<Instant>,
}

#[derive(Default)]
pub(super) struct Keys {
    current: ArcSwap<KeySet>,
    source: Option<(Url, Client)>,
    /// The CAs of `source`, unless they are the system's.
    trusted: Option<Trusted>,
    wanted: Notify,
    /// The first arrival of each token with an unknown key, by the token's hash.
    unknown: Mutex<HashMap<u64, Instant>>,
    /// Why the last fetch failed, if it did.
    fault: ArcSwapOption<String>,
}

impl Keys {
    pub(super) fn fixed(keys: Vec<Key>) -> Self {
        Keys { current: ArcSwap::from_pointee(KeySet { keys, as_of: None }), ..Keys::default() }
    }

    pub(super) fn at(url: Url, client: Client, trusted: Option<Trusted>) -> Self {
        Keys { source: Some((url, client)), trusted, ..Keys::default() }
    }

    /// Adds the fields that nodes compare. Fetched keys are left out: each node fetches at its own time.
    pub(super) fn add_to(&self, issuer: Entry) -> Entry {
        let current = self.current();
        let fixed = |is_secret: bool| {
            let keys = current.keys.iter().filter(|_| self.source.is_none());
            let keys = keys.filter(|one| (one.key.family() == AlgorithmFamily::Hmac) == is_secret);
            BTreeSet::from_iter(keys.map(Key::description))
        };
        issuer
            .with("secret", fixed(true))
            .with("keys", fixed(false))
            .with("keys-url", self.url().map(Url::as_str))
            .with("ca", self.trusted.map(|trusted| [trusted.cas, trusted.revoked]))
    }

    pub(super) fn current(&self) -> Arc<KeySet> {
        self.current.load_full()
    }

    pub(super) fn url(&self) -> Option<&Url> {
        self.source.as_ref().map(|(url, _)| url)
    }

    pub(super) fn inherit(&self, earlier: &Keys) {
        self.current.store(earlier.current());
    }

    pub(super) fn ask_for_more(&self) {
        self.wanted.notify_one();
    }

    /// Some if the issuer may have published this token's key since `tried` was fetched.
    pub(super) fn reason_to_retry(&self, tried: &KeySet, token: &[u8]) -> Option<String> {
        self.source.as_ref()?;
        let (hash, mut unknown) = (xxh3_64(token), self.unknown.lock());
        if unknown.len() >= MAX_UNKNOWN_TOKENS {
            unknown.clear();
        }
        let arrival = *unknown.entry(hash).or_insert_with(Instant::now);
        if tried.as_of.is_some_and(|fetched| fetched > arrival) {
            return None;
        }
        let reason = "the node has yet to fetch the keys of the token's issuer";
        // An error of TLS goes on to quote host names, which a caller must not learn.
        let fault = self.fault.load();
        Some(match fault.as_ref().and_then(|fault| fault.split('"').next()) {
            Some(fault) => format!("{reason}, and cannot use its keys-url: {}", fault.trim_end()),
            None => reason.to_owned(),
        })
    }

    /// Fetches the keys for ever, and raises `generation` when they change.
    pub(super) async fn refresh(self: Arc<Self>, issuer: String, generation: Arc<AtomicU64>) {
        let Some((url, client)) = &self.source else { return };
        let mut last = None;
        loop {
            let as_of = Some(Instant::now());
            let fetched = fetch(url, client).await.and_then(|text| {
                self.current.store(Arc::new(KeySet { keys: parse(&text)?, as_of }));
                Ok(text)
            });
            self.fault.store(fetched.as_ref().err().cloned().map(Arc::new));
            let has_failed = fetched.is_err();
            FETCH_FAILURES.inc_by(has_failed.into());
            match &fetched {
                _ if last.as_ref() == Some(&fetched) => {}
                Ok(_) => _ = generation.fetch_add(1, Ordering::Release),
                Err(reason) => tracing::error!(
                    "cannot use the keys-url of issuer {issuer:?}: {reason}; earlier keys stay in force"
                ),
            }
            last = Some(fetched);
            sleep(REST).await;
            if !has_failed {
                _ = timeout(REFRESH_EVERY, self.wanted.notified()).await;
            }
        }
    }
}

async fn fetch(url: &Url, client: &Client) -> Result<String, String> {
    let explain = |error: reqwest::Error| {
        let error: &(dyn Error + 'static) = &error.without_url();
        iter::successors(Some(error), |&error| error.source()).last().unwrap_or(error).to_string()
    };
    let mut response = client.get(url.clone()).send().await.map_err(explain)?;
    if !response.status().is_success() {
        return Err(format!("it answered {}", response.status()));
    }
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(explain)? {
        body.extend_from_slice(&chunk);
        if body.len() > MAX_FETCHED_BYTES {
            return Err("its answer is longer than 256 KiB".to_owned());
        }
    }
    raft_kv_text::decode(&body).map_err(|error| error.to_string())
}
