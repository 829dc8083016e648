//! The keys of encrypted backups, in the files of [age](https://age-encryption.org).

use std::{
    collections::BTreeSet,
    fmt,
    io::{self, Read},
    path::Path,
};

use age::{
    DecryptError, Decryptor, Encryptor, Identity, Recipient, pq, stream::StreamReader, x25519,
};

use crate::error::{Error, Result};

/// Each recipient lengthens every file.
const MAX_KEYS: usize = 100;

/// The public keys that a backup is encrypted to. The secret key of any one decrypts it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recipients(pub(crate) BTreeSet<String>);

/// Secret keys that decrypt backups.
#[derive(Clone)]
pub struct Identities(BTreeSet<String>);

impl Recipients {
    /// Reads a file with a key `age1…` on each line, and comments after `#`.
    ///
    /// # Errors
    /// [`Error::Invalid`] if it is unreadable, has no key, or has anything else.
    pub fn read(file: &Path) -> Result<Self> {
        let expected = "a public key (age1…), as `age-keygen -y` prints it";
        let keys = Recipients(read_keys(file, expected, |key| recipient(key).is_some())?);
        keys.encryptor().map_err(|error| Error::invalid(file, error))?;
        Ok(keys)
    }

    pub(crate) fn encryptor(&self) -> io::Result<Encryptor> {
        let keys = Vec::from_iter(self.0.iter().filter_map(|key| recipient(key)));
        Encryptor::with_recipients(keys.iter().map(|key| &**key as _))
            .map_err(|error| io::Error::other(error.to_string()))
    }
}

impl Identities {
    /// Reads a file with a key `AGE-SECRET-KEY-…` on each line, and comments after `#`.
    ///
    /// # Errors
    /// [`Error::Invalid`] if it is unreadable, has no key, or has anything else.
    pub fn read(file: &Path) -> Result<Self> {
        let expected = "a secret key (AGE-SECRET-KEY-…), as `age-keygen` writes it";
        read_keys(file, expected, |key| identity(key).is_some()).map(Identities)
    }

    /// Those of a backup's public keys whose secret keys these are. Anyone who can write the backup can add others.
    #[allow(deprecated, reason = "`age-keygen` makes X25519 keys by default")]
    pub(crate) fn own_among(&self, keys: &Recipients) -> Option<Recipients> {
        let public = |key: &String| match key.parse::<x25519::Identity>() {
            Ok(key) => Some(key.to_public().to_string()),
            Err(_) => Some(key.parse::<pq::Identity>().ok()?.to_public().to_string()),
        };
        let own = self.0.iter().filter_map(public).filter(|key| keys.0.contains(key));
        Some(Recipients(own.collect())).filter(|own| !own.0.is_empty())
    }

    pub(crate) fn decrypt<R: Read>(&self, input: R) -> Result<StreamReader<R>, DecryptError> {
        let keys = Vec::from_iter(self.0.iter().filter_map(|key| identity(key)));
        Decryptor::new(input)?.decrypt(keys.iter().map(|key| &**key as _))
    }
}

impl fmt::Debug for Identities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identities").finish_non_exhaustive()
    }
}

#[allow(deprecated, reason = "`age-keygen` makes X25519 keys by default")]
fn recipient(key: &str) -> Option<Box<dyn Recipient>> {
    match key.parse::<x25519::Recipient>() {
        Ok(key) => Some(Box::new(key)),
        Err(_) => Some(Box::new(key.parse::<pq::Recipient>().ok()?)),
    }
}

fn identity(key: &str) -> Option<Box<dyn Identity>> {
    match key.parse::<x25519::Identity>() {
        Ok(key) => Some(Box::new(key)),
        Err(_) => Some(Box::new(key.parse::<pq::Identity>().ok()?)),
    }
}

/// Errors never quote a line, which may be secret.
fn read_keys(file: &Path, expected: &str, is_key: fn(&str) -> bool) -> Result<BTreeSet<String>> {
    let text = raft_kv_text::read(file).map_err(|error| Error::invalid(file, error))?;
    let mut keys = BTreeSet::new();
    for (line, number) in text.lines().zip(1..) {
        let key = line.split_once('#').map_or(line, |(key, _)| key).trim();
        if key.is_empty() {
            continue;
        }
        if !is_key(key) {
            return Err(Error::invalid(file, format!("line {number} is not {expected}")));
        }
        keys.insert(key.to_owned());
    }
    match keys.len() {
        0 => Err(Error::invalid(file, format!("it lacks {expected}"))),
        1..=MAX_KEYS => Ok(keys),
        _ => Err(Error::invalid(file, format!("it has more than {MAX_KEYS} keys"))),
    }
}
