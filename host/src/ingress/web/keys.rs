//! An issuer's keys: secrets, a file of JWKS or PEM, or a URL of JWKS.
//!
//! No request waits for a fetch, and only the file names URLs. Fetched keys stay in force until a fetch succeeds.

use std::{
    error::Error,
    iter,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind, Header};
use reqwest::{Client, Url};
use serde_json::Value;
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

use super::reload::FETCH_FAILURES;

const MAX_KEYS: usize = 32;
const MAX_FETCHED_BYTES: usize = 256 << 10;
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

    fn of_jwk(jwk: &Value) -> Option<Self> {
        if jwk["use"].as_str().is_some_and(|purpose| purpose != "sig") {
            return None;
        }
        let key = DecodingKey::from_jwk(&serde_json::from_value(jwk.clone()).ok()?).ok()?;
        let algorithm = jwk["alg"].as_str().map(str::parse).transpose().ok()?;
        Some(Key { id: jwk["kid"].as_str().map(str::to_owned), algorithm, key })
    }

    fn of_pem(block: &str) -> Option<Self> {
        let readers =
            [DecodingKey::from_rsa_pem, DecodingKey::from_ec_pem, DecodingKey::from_ed_pem];
        readers.iter().find_map(|read| read(block.as_bytes()).ok()).map(Key::new)
    }

    fn is_usable_and_public(&self) -> bool {
        let (DecodingKeyKind::SecretOrDer(bytes)
        | DecodingKeyKind::RsaModulusExponent { n: bytes, .. }) = self.key.kind();
        use AlgorithmFamily::{Ec, Ed, Rsa};
        matches!((self.key.family(), bytes.len()), (Rsa, 256..=1040) | (Ec, 65 | 97) | (Ed, 32))
    }
}

/// The usable keys of a JWKS, of one JWK, or of PEM blocks.
pub(super) fn parse(text: &str) -> Result<Vec<Key>, String> {
    let private = || Err("it holds a private key: give the node only the public one".to_owned());
    let mut keys: Vec<Key> = match serde_json::from_str::<Value>(text) {
        Ok(set) => {
            let all = set["keys"].as_array().map_or(std::slice::from_ref(&set), Vec::as_slice);
            if all.iter().any(|jwk| jwk.get("d").is_some()) {
                return private();
            }
            all.iter().filter_map(Key::of_jwk).collect()
        }
        Err(_) if text.contains("PRIVATE KEY-----") => return private(),
        Err(_) => {
            let starts = text.match_indices("-----BEGIN").take(MAX_KEYS + 1);
            starts.filter_map(|(start, _)| Key::of_pem(&text[start..])).collect()
        }
    };
    keys.retain(Key::is_usable_and_public);
    match keys.len() {
        1..=MAX_KEYS => Ok(keys),
        _ => Err(format!("it must be JWKS or PEM with 1 to {MAX_KEYS} {USABLE}")),
    }
}

#[derive(Default)]
pub(super) struct Keys {
    current: ArcSwap<Vec<Key>>,
    source: Option<(Url, Client)>,
    wanted: Notify,
    /// A fetch has just succeeded.
    rests: AtomicBool,
}

impl Keys {
    pub(super) fn fixed(keys: Vec<Key>) -> Self {
        Keys { current: ArcSwap::from_pointee(keys), ..Keys::default() }
    }

    pub(super) fn at(url: Url, client: Client) -> Self {
        Keys { source: Some((url, client)), ..Keys::default() }
    }

    pub(super) fn current(&self) -> Arc<Vec<Key>> {
        self.current.load_full()
    }

    pub(super) fn url(&self) -> Option<&Url> {
        self.source.as_ref().map(|(url, _)| url)
    }

    pub(super) fn inherit(&self, earlier: &Keys) {
        self.current.store(earlier.current());
    }

    /// Asks for a fetch. Returns whether a retry may soon find more keys.
    pub(super) fn ask_for_more(&self) -> bool {
        self.wanted.notify_one();
        self.source.is_some() && !self.rests.load(Ordering::Relaxed)
    }

    /// Fetches the keys for ever, and raises `generation` when they change.
    pub(super) async fn refresh(self: Arc<Self>, issuer: String, generation: Arc<AtomicU64>) {
        let Some((url, client)) = &self.source else { return };
        let mut last = None;
        loop {
            let fetched = fetch(url, client).await.and_then(|text| {
                self.current.store(Arc::new(parse(&text)?));
                Ok(text)
            });
            self.rests.store(fetched.is_ok(), Ordering::Relaxed);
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
            self.rests.store(false, Ordering::Relaxed);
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
