//! A web file, and tokens of end users. They are signed without the node's libraries.

use std::{
    fs,
    path::PathBuf,
    time::{SystemTime, UNIX_EPOCH},
};

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tempfile::TempDir;

pub const ISSUER: &str = "https://login.example";
pub const AUDIENCE: &str = "app";
pub const SECRET: &str = "s3cr3t-s3cr3t-s3cr3t-s3cr3t-s3cr3t";

/// A file for `--web-file`, until it is dropped.
pub struct WebFile(TempDir);

impl WebFile {
    pub fn new(text: &str) -> Self {
        let file = WebFile(TempDir::new().unwrap());
        fs::write(file.path(), text).unwrap();
        file
    }

    /// Opens a keyspace to [`token`]. `settings` are further lines of its table.
    pub fn open_to(keyspace: &str, settings: &str) -> Self {
        Self::new(&format!(
            "[keyspaces.{keyspace}]\n{settings}\n[[keyspaces.{keyspace}.issuers]]\n\
             issuer = {ISSUER:?}\naudience = {AUDIENCE:?}\nclaims = [\"name\"]\nsecret = {SECRET:?}\n"
        ))
    }

    pub fn path(&self) -> PathBuf {
        self.0.path().join("web.toml")
    }
}

/// Seconds since 1970.
pub fn now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() as i64
}

/// The claims of [`token`].
pub fn claims(user: &str, seconds: i64) -> Value {
    json!({"iss": ISSUER, "aud": AUDIENCE, "sub": user, "name": user, "exp": now() + seconds})
}

/// A token that expires in this many seconds.
pub fn token(user: &str, seconds: i64) -> String {
    sign(SECRET, &claims(user, seconds))
}

/// A JWT with HS256.
pub fn sign(secret: &str, claims: &Value) -> String {
    let message = [r#"{"alg":"HS256"}"#, &claims.to_string()].map(|part| BASE64.encode(part));
    let message = message.join(".");
    format!("{message}.{}", BASE64.encode(hmac(secret, &message)))
}

/// HMAC-SHA256 (RFC 2104).
pub fn hmac(secret: impl AsRef<[u8]>, message: impl AsRef<[u8]>) -> Vec<u8> {
    let secret = secret.as_ref();
    let mut key = if secret.len() > 64 { Sha256::digest(secret).to_vec() } else { secret.to_vec() };
    key.resize(64, 0);
    let hash = |pad: u8, rest: &[u8]| {
        let padded = Vec::from_iter(key.iter().map(|byte| byte ^ pad));
        Sha256::new().chain_update(padded).chain_update(rest).finalize().to_vec()
    };
    hash(0x5c, &hash(0x36, message.as_ref()))
}
