//! The `RAFT_KV_` variables of RaftKV's programs: which count as set, and which are misspelt.
//!
//! Those names are shared with other releases, with Kubernetes and with people's scripts. So an
//! unknown one is an error only if it is a typo of a variable whose setting is otherwise missing.

use std::{env, ffi::OsString};

use clap::{ArgMatches, parser::ValueSource};
use strsim::osa_distance;

/// The beginning of every variable's name.
pub const PREFIX: &str = "RAFT_KV_";

/// The variable for `--keyspace`.
pub const KEYSPACE: &str = "RAFT_KV_KEYSPACE";

/// The variables for a client program's connection, each with the ids of the arguments that can
/// replace it.
pub const OF_CLIENTS: [(&str, &[&str]); 6] = [
    ("RAFT_KV_ENDPOINTS", &["endpoints"]),
    ("RAFT_KV_TOKEN", &["token", "token_file"]),
    ("RAFT_KV_TOKEN_FILE", &["token", "token_file"]),
    ("RAFT_KV_CACERT", &["cacert"]),
    ("RAFT_KV_CERT", &["cert"]),
    ("RAFT_KV_KEY", &["private_key"]),
];

/// A name counts as a typo with up to one edit for this many letters.
const LETTERS_PER_EDIT: usize = 5;
const MOST_EDITS: usize = 2;
/// A shorter name with more letters at its end is another word, as `KEYS` is to `KEY`.
const LONG_NAME: usize = 7;

/// The name for clap's `env`, or none if the variable is empty: that counts as not set.
pub fn unless_empty(name: &'static str) -> Option<&'static str> {
    env::var_os(name).is_none_or(|value| !value.is_empty()).then_some(name)
}

/// Whether a variable counts as set: it is neither empty nor one that Kubernetes sets for a
/// service.
pub fn is_meant(name: &str, value: &str) -> bool {
    let words: Vec<&str> = name.split('_').collect();
    let is_of_service = words.windows(2).any(|pair| matches!(pair, ["SERVICE", "HOST" | "PORT"]))
        || words.windows(3).any(|three| matches!(three, ["PORT", _, "TCP" | "UDP" | "SCTP"]))
        || (name.ends_with("_PORT")
            && matches!(value.split_once("://"), Some(("tcp" | "udp" | "sctp", _))));
    !value.is_empty() && !is_of_service
}

/// A variable that looks like one of RaftKV's, and is not among the known ones.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Unknown<'a> {
    /// Its name.
    pub name: String,
    /// The known variable that is most like it, if any is.
    pub similar: Option<&'a str>,
    /// Whether the difference is small enough to be a typo.
    pub is_typo: bool,
}

impl Unknown<'_> {
    /// The error for a typo.
    pub fn refusal(&self) -> String {
        let (name, similar) = (self.name.escape_debug(), self.similar.unwrap_or_default());
        format!("{name} is not a variable of RaftKV: rename it to {similar}, or unset it")
    }
}

/// The variables that begin with [`PREFIX`] and are not `known`, and those that are a known one but
/// for their case and separators.
pub fn unknown<'a>(
    environment: impl IntoIterator<Item = (OsString, OsString)>,
    known: &[&'a str],
) -> Vec<Unknown<'a>> {
    let spellings: Vec<_> = known.iter().map(|known| letters(known)).collect();
    let judge = |(name, value): (OsString, OsString)| {
        let name = name.to_string_lossy().into_owned();
        if known.contains(&name.as_str()) || !is_meant(&name, &value.to_string_lossy()) {
            return None;
        }
        let Some(own) = name.strip_prefix(PREFIX) else {
            let spelling = letters(&name);
            let same = known[spellings.iter().position(|known| *known == spelling)?];
            return Some(Unknown { name, similar: Some(same), is_typo: true });
        };
        let short = |known: &'a str| known.strip_prefix(PREFIX).unwrap_or(known);
        let closest = closest(own, known.iter().copied().map(short));
        let is_typo = closest.is_some_and(|closest| is_typo(own, closest));
        let similar = known.iter().copied().find(|known| Some(short(known)) == closest);
        Some(Unknown { name, similar, is_typo })
    };
    environment.into_iter().filter_map(judge).collect()
}

/// The known name that `name` resembles: by a typo, or by extra or missing words at one end.
pub fn closest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let own = words(name);
    let is_similar = |known: &&str| {
        let other = words(known);
        let is_part =
            |part: &[String], whole: &[String]| whole.starts_with(part) || whole.ends_with(part);
        is_typo(name, known) || is_part(&own, &other) || is_part(&other, &own)
    };
    let rank = |known: &&str| (!is_typo(name, known), edits(name, known));
    known.into_iter().filter(is_similar).min_by_key(rank)
}

/// Checks the environment of a program that has `--endpoints` and
/// [`CredentialFlags`](crate::CredentialFlags), and whose arguments gave `matches`.
///
/// # Errors
/// If a variable is a typo of [`KEYSPACE`] or of one in [`OF_CLIENTS`], and nothing else gives
/// that setting.
pub fn check_client(matches: &ArgMatches) -> Result<(), String> {
    let is_given = |id: &&str| {
        matches!(
            matches.value_source(id),
            Some(ValueSource::CommandLine | ValueSource::EnvVariable)
        )
    };
    let is_missing = |variable: &str| match variable {
        // A program need not have this argument.
        KEYSPACE => matches!(matches.try_contains_id("keyspace"), Ok(false)),
        _ => OF_CLIENTS.iter().any(|(name, ids)| *name == variable && !ids.iter().any(is_given)),
    };
    let known: Vec<&str> = OF_CLIENTS.iter().map(|(name, _)| *name).chain([KEYSPACE]).collect();
    let found = unknown(env::vars_os(), &known);
    let typo = found.iter().find(|found| found.is_typo && found.similar.is_some_and(is_missing));
    typo.map_or(Ok(()), |typo| Err(typo.refusal()))
}

fn is_typo(name: &str, known: &str) -> bool {
    let (written, right) = (letters(name), letters(known));
    // Scripts number their own variables, or add a word: `TOKEN2`, `TOKEN_A`.
    if let Some(more) = name.strip_prefix(known) {
        let is_own = !more.starts_with(char::is_alphabetic) || right.len() < LONG_NAME;
        if is_own && written != right {
            return false;
        }
    }
    let edits = edits(name, known);
    let is_swap = edits == 1 && strsim::levenshtein(&written, &right) == 2;
    is_swap || edits <= (right.len() / LETTERS_PER_EDIT).min(MOST_EDITS)
}

fn edits(name: &str, known: &str) -> usize {
    osa_distance(&letters(name), &letters(known))
}

fn letters(name: &str) -> String {
    words(name).concat()
}

fn words(name: &str) -> Vec<String> {
    name.split(['_', '-', '.']).map(str::to_ascii_uppercase).collect()
}
