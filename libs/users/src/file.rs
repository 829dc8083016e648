//! The file's format, and the rules that a valid file keeps.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    io,
    ops::Not,
    path::{Path, PathBuf},
};

use raft_kv_formats::keyspace::check_keyspace_name;
use serde::{Deserialize, Serialize};

use crate::token::{TokenHash, without_tokens};

/// Longest name of a user, in bytes.
pub const MAX_NAME_BYTES: usize = 64;

/// All users, by name. The table `users` is required, so an empty file is not a valid one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct UserFile {
    /// A name has 1 to [`MAX_NAME_BYTES`] ASCII letters, digits and `_-.@`.
    pub users: BTreeMap<String, User>,
}

/// A user's credentials and roles. No two users share a credential.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct User {
    /// The hashes of the valid tokens, the newest last.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tokens: Vec<TokenHash>,
    /// The common names of client certificates.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub certificates: BTreeSet<String>,
    /// Prefixes of the keys of `default` that the user may read; the empty one covers all keys.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub read: BTreeSet<String>,
    /// Prefixes of the keys of `default` that the user may read and write.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub write: BTreeSet<String>,
    /// Whether the user may see the cluster's status and metrics.
    #[serde(skip_serializing_if = "Not::not")]
    pub monitor: bool,
    /// Whether the user may take backups, and so read all data.
    #[serde(skip_serializing_if = "Not::not")]
    pub backup: bool,
    /// Whether the user may do everything.
    #[serde(skip_serializing_if = "Not::not")]
    pub admin: bool,
    /// The keyspace of the user's requests that name none. It grants nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub home: Option<String>,
    /// Roles in single keyspaces, by their names.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub keyspaces: BTreeMap<String, Grants>,
}

/// A user's roles in one keyspace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Grants {
    /// Prefixes of the keys that the user may read.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub read: BTreeSet<String>,
    /// Prefixes of the keys that the user may read and write.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub write: BTreeSet<String>,
    /// Whether the user may take backups of it.
    #[serde(skip_serializing_if = "Not::not")]
    pub backup: bool,
    /// Whether the user has all roles in it, and may activate plugins there.
    #[serde(skip_serializing_if = "Not::not")]
    pub admin: bool,
}

/// Why a file of users cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum UserFileError {
    /// An I/O operation failed.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// `read`, `write` or `lock`.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The content breaks a rule.
    #[error("{}: {reason}", path.display())]
    Invalid {
        /// The file.
        path: PathBuf,
        /// The fault, with its line or its user.
        reason: String,
    },
}

impl UserFile {
    /// Reads and checks a file.
    ///
    /// # Errors
    /// If it cannot be read, or is not valid.
    pub fn read(path: &Path) -> Result<Self, UserFileError> {
        let unreadable = |source| UserFileError::Io { action: "read", path: path.into(), source };
        let text = raft_kv_text::read(path).map_err(unreadable)?;
        let invalid = |reason| UserFileError::Invalid { path: path.into(), reason };
        Self::parse(&text).map_err(invalid)
    }

    fn parse(text: &str) -> Result<Self, String> {
        // The parser's own display would quote the line.
        let file: UserFile = toml::from_str(text).map_err(|error| {
            let before = text.bytes().take(error.span().map_or(0, |span| span.start));
            let line = 1 + before.filter(|byte| *byte == b'\n').count();
            let is_toml = toml::from_str::<toml::Table>(text).is_ok();
            match text.lines().nth(line - 1).and_then(lookalike).filter(|_| !is_toml) {
                Some(cause) => format!("line {line}: {cause}"),
                None => format!("line {line}: {}", without_tokens(error.message())),
            }
        })?;
        file.check()?;
        Ok(file)
    }

    pub(crate) fn check(&self) -> Result<(), String> {
        let (mut tokens, mut certificates) = (HashMap::new(), HashMap::new());
        for (name, user) in &self.users {
            check_user_name(name)?;
            for keyspace in user.home.iter().chain(user.keyspaces.keys()) {
                check_keyspace_name(keyspace)
                    .map_err(|rule| format!("the user {name}: {}", without_tokens(&rule)))?;
            }
            for token in &user.tokens {
                if let Some(other) = tokens.insert(token, name).filter(|other| *other != name) {
                    return Err(format!("the users {other} and {name} have the same token"));
                }
            }
            for certificate in &user.certificates {
                if certificate.is_empty() {
                    return Err(format!("the user {name} has an empty certificate name"));
                }
                if let Some(other) = certificates.insert(certificate, name) {
                    return Err(format!(
                        "the users {other} and {name} both have the certificate name \
                         {certificate:?}"
                    ));
                }
            }
        }
        Ok(())
    }
}

/// Checks the form of a user's name.
///
/// # Errors
/// The rule that it breaks.
pub fn check_user_name(name: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.@".contains(&byte);
    if (1..=MAX_NAME_BYTES).contains(&name.len()) && name.bytes().all(is_allowed) {
        return Ok(());
    }
    let shown: String = without_tokens(name).chars().take(2 * MAX_NAME_BYTES).collect();
    Err(format!("the user name {shown:?} must have 1 to {MAX_NAME_BYTES} letters, digits or _-.@"))
}

/// Explains a character that looks like TOML's syntax, or like nothing. Web pages and word processors leave them.
fn lookalike(line: &str) -> Option<String> {
    line.chars().take_while(|letter| *letter != '#').zip(1..).find_map(|(letter, column)| {
        let (name, advice) = match letter {
            '\u{a0}' | '\u{202f}' => ("a no-break space", "replace it with a plain space"),
            '\u{feff}' => ("a byte-order mark", "delete it"),
            '\u{200b}'..='\u{200f}' | '\u{2060}' => ("an invisible character", "delete it"),
            '\u{2018}'..='\u{201f}' => ("a typographic quote", "replace it with \""),
            _ if letter.is_whitespace() && !letter.is_ascii() => {
                ("a special space", "replace it with a plain space")
            }
            _ => return None,
        };
        Some(format!("column {column} has {name} (U+{:04X}): {advice}", u32::from(letter)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generate_token;

    #[test]
    fn a_file_is_read_as_it_was_written() {
        let user = User {
            tokens: vec![TokenHash::of(b"a")],
            write: [String::new(), "\"\n".to_owned()].into(),
            monitor: true,
            home: Some("a".to_owned()),
            keyspaces: [("a".to_owned(), Grants { admin: true, ..Grants::default() })].into(),
            ..User::default()
        };
        let users = [("a.b@c".to_owned(), user), ("idle".to_owned(), User::default())].into();
        for file in [UserFile { users }, UserFile::default()] {
            assert_eq!(UserFile::parse(&toml::to_string(&file).unwrap()), Ok(file));
        }
    }

    #[test]
    fn a_faulty_file_is_refused_with_its_place_and_without_its_tokens() {
        let (token, hash) = (generate_token(), String::from(TokenHash::of(b"a")));
        let twice = |line: &str| format!("[users.a]\n{line}\n[users.b]\n{line}");
        for (text, words) in [
            (String::new(), "missing field `users`"),
            ("[users.a]\nreed = [\"\"]".to_owned(), "line 2: unknown field `reed`"),
            ("[users.\"a b\"]".to_owned(), "the user name \"a b\""),
            (format!("[users.a]\ntokens = [\"{token}\"]"), "line 2: a token is stored as its hash"),
            (format!("[users.a]\ntokens = \"{token}\""), "line 2: invalid type"),
            (twice(&format!("tokens = [\"{hash}\"]")), "a and b have the same token"),
            ("[users.a.keyspaces.B]".to_owned(), "the user a: \"B\": a keyspace's name"),
            (twice("certificates = [\"c\"]"), "a and b both have the certificate name"),
            (twice("certificates = [\"\"]"), "empty certificate name"),
        ] {
            let reason = UserFile::parse(&text).unwrap_err();
            assert!(reason.contains(words) && !reason.contains(&token[4..]), "{reason}");
        }
    }
}
