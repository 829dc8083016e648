//! Checks the filters of the log. `EnvFilter` alone takes a misspelt level for a target, and then
//! logs nothing.

use std::str::FromStr;

use tracing_subscriber::{EnvFilter, filter::LevelFilter};

/// raft-engine logs its recovery at every start, and warns of a torn tail after every kill. That is
/// noise: the log store detects real damage and returns an error.
const DEFAULT: &str = "info,raft_engine=error";

/// Longest override, in bytes.
const MAX_OVERRIDE_BYTES: usize = 1024;
const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];
pub(super) const AUDIT: &str = "audit";

/// The beginnings of the targets of the node and its libraries, separated by spaces.
const TARGETS: &str = "raft_kv raft_lite raft_engine raft:: audit slow plugin axum cranelift h2 \
                       hyper mio regalloc rustls tokio tonic tower want wasmtime";

/// A filter that is refused. The text says what to write instead.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidFilter(pub(super) String);

/// The filter that a node is started with. One without a level for all targets is laid over the default.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogFilter(String);

impl Default for LogFilter {
    fn default() -> Self {
        LogFilter(DEFAULT.to_owned())
    }
}

impl FromStr for LogFilter {
    type Err = InvalidFilter;

    fn from_str(text: &str) -> Result<Self, InvalidFilter> {
        let is_level = |directive: &String| directive.parse::<LevelFilter>().is_ok();
        let mut directives = directives(text);
        for directive in &directives {
            // A target alone stands for all its levels.
            let is_plausible =
                is_level(directive) || directive.contains(['=', '[']) || is_known(directive);
            if !is_plausible || EnvFilter::try_new(directive).is_err() {
                return Err(malformed(directive));
            }
        }
        if !directives.iter().any(is_level) {
            directives.insert(0, DEFAULT.to_owned());
        }
        Ok(LogFilter(directives.join(",")))
    }
}

impl LogFilter {
    /// Its directives, separated by commas.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The filter's targets that match no known logger.
    pub fn unknown_targets(&self) -> impl Iterator<Item = &str> {
        let targets = self.0.split(',').filter_map(|directive| directive.split_once(['=', '[']));
        targets.map(|(target, _)| target).filter(|target| !is_known(target))
    }
}

/// Checks an override, and removes its spaces. It cannot name spans and fields, for which
/// `EnvFilter` would compile a caller's regular expressions.
pub(super) fn checked_override(filter: &str) -> Result<String, InvalidFilter> {
    if filter.len() > MAX_OVERRIDE_BYTES {
        return Err(InvalidFilter(format!("the filter is longer than {MAX_OVERRIDE_BYTES} bytes")));
    }
    let directives = directives(filter);
    for directive in &directives {
        let (target, level) = match directive.split_once('=') {
            Some((target, level)) => (Some(target), level),
            None => (None, directive.as_str()),
        };
        if !LEVELS.iter().any(|known| known.eq_ignore_ascii_case(level))
            || !target.is_none_or(is_path)
        {
            return Err(malformed(directive));
        }
        if target.is_some_and(|target| target.starts_with(AUDIT)) {
            return Err(InvalidFilter(
                "the audit log cannot be changed at run time: restart the node with --log".into(),
            ));
        }
    }
    Ok(directives.join(","))
}

/// The items of a filter without the spaces around them, and with `warn` for syslog's `warning`.
fn directives(filter: &str) -> Vec<String> {
    let respelt = |directive: &str| {
        let (target, level) = directive.split_at(directive.rfind('=').map_or(0, |at| at + 1));
        format!("{target}{}", if level.eq_ignore_ascii_case("warning") { "warn" } else { level })
    };
    filter.split(',').map(str::trim).filter(|item| !item.is_empty()).map(respelt).collect()
}

fn malformed(directive: &str) -> InvalidFilter {
    InvalidFilter(format!(
        "{directive:?} is neither a level nor TARGET=LEVEL, such as raft_lite=debug; the levels are {}",
        LEVELS.join(", ")
    ))
}

/// Whether this target, which matches by prefix, can match a line.
fn is_known(target: &str) -> bool {
    TARGETS.split(' ').any(|known| target.starts_with(known) || known.starts_with(target))
}

/// Whether this can be a module path.
fn is_path(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_:".contains(&byte))
}
