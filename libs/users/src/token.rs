//! Bearer tokens and their hashes.
//!
//! A token has 256 random bits, so a plain SHA-256 protects it: there is no dictionary that a salt or a
//! slow hash would have to defeat.

use std::{
    hash::{Hash, Hasher},
    hint::black_box,
};

use hex::FromHex;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// Begins every token, so that secret scanners can find one that has leaked.
const TOKEN_MARK: &str = "rkv_";
/// Fewer digits behind the mark are part of a name, such as `rkv_admin`.
const LEAST_HIDDEN_DIGITS: usize = 16;
/// Begins every hash in the file.
const HASH_MARK: &str = "sha256:";

/// A new token: `rkv_` and 64 hexadecimal digits.
pub fn generate_token() -> String {
    // This generator is cryptographically secure, and seeded by the operating system.
    format!("{TOKEN_MARK}{}", hex::encode(rand::random::<[u8; 32]>()))
}

/// The SHA-256 of a token's text. Hashes are compared in constant time.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
pub struct TokenHash([u8; 32]);

impl TokenHash {
    /// Hashes a token.
    pub fn of(token: &[u8]) -> Self {
        TokenHash(Sha256::digest(token).into())
    }
}

impl PartialEq for TokenHash {
    fn eq(&self, other: &Self) -> bool {
        let pairs = self.0.iter().zip(&other.0);
        pairs.fold(0, |differences, (one, other)| black_box(differences | (one ^ other))) == 0
    }
}

impl Eq for TokenHash {}

impl Hash for TokenHash {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write(&self.0);
    }
}

impl From<[u8; 32]> for TokenHash {
    fn from(bytes: [u8; 32]) -> Self {
        TokenHash(bytes)
    }
}

impl From<TokenHash> for [u8; 32] {
    fn from(hash: TokenHash) -> Self {
        hash.0
    }
}

impl From<TokenHash> for String {
    fn from(hash: TokenHash) -> Self {
        format!("{HASH_MARK}{}", hex::encode(hash.0))
    }
}

impl TryFrom<String> for TokenHash {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let wrong = "a token is stored as its hash, \"sha256:\" and 64 hexadecimal digits: make \
                     one with `raft-kv-client user rotate`";
        let digits = text.strip_prefix(HASH_MARK).ok_or(wrong)?;
        FromHex::from_hex(digits).map(TokenHash).map_err(|_| wrong)
    }
}

/// A text without the tokens that someone has put where they do not belong.
pub fn without_tokens(message: &str) -> String {
    let mut parts = message.split(TOKEN_MARK);
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        text += TOKEN_MARK;
        let rest = part.trim_start_matches(|character: char| character.is_ascii_hexdigit());
        if part.len() - rest.len() < LEAST_HIDDEN_DIGITS {
            text += part;
        } else {
            text += "…";
            text += rest;
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_is_the_sha_256_of_the_text() {
        // The first test vector of FIPS 180-2.
        let text = "sha256:ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        assert_eq!(String::from(TokenHash::of(b"abc")), text);
        assert_eq!(TokenHash::try_from(text.to_owned()), Ok(TokenHash::of(b"abc")));
        for wrong in [&text[7..], &text[..70], &text.replace('f', "g"), &text.replace("ad", "é")] {
            assert!(TokenHash::try_from(wrong.to_owned()).is_err(), "{wrong}");
        }
    }

    #[test]
    fn hashes_differ_if_any_byte_does() {
        for place in 0..32 {
            let mut bytes = [0; 32];
            bytes[place] = 1;
            assert_ne!(TokenHash(bytes), TokenHash([0; 32]));
        }
    }

    #[test]
    fn each_token_is_new() {
        assert_eq!(generate_token().len(), 68);
        assert_ne!(generate_token(), generate_token());
    }
}
