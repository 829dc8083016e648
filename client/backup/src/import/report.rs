//! The results and errors of an import.

use std::fmt;

use raft_kv_client::Error as ClientError;

use super::Ambiguity;

/// A format that an import reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum ImportFormat {
    /// The objects of an [`Export`](crate::Export), one after the other or in an array.
    #[default]
    Json,
    /// A table whose header has the names of those objects' fields.
    Csv,
    /// The output of `etcdctl get -w json`. Keys and values are in base64.
    Etcd,
    /// The output of `consul kv export`. Values are in base64.
    Consul,
}

/// The summary of an input that was read to its end.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Imported {
    /// The format that it was read in.
    pub format: ImportFormat,
    /// The number of records. A key that is repeated counts each time.
    pub keys: u64,
    /// The keys that have a lease in etcd.
    pub leased_keys: u64,
    /// The keys whose Consul flags are not 0. Flags are not stored.
    pub flagged_keys: u64,
    /// Those of `keys` whose deadline had passed. They are removed instead of stored.
    pub expired_keys: u64,
    /// Those of `keys` that had not expired, existed and were left alone, with [`Import::if_absent`](crate::Import::if_absent).
    pub kept_keys: u64,
    /// The lines of a CSV file that are a title, or a rule under the header.
    pub skipped_lines: u64,
    /// The columns of a CSV file whose content is not stored.
    pub ignored_columns: Vec<String>,
    /// The input that may have been meant otherwise than it was read, in the order of its lines.
    pub ambiguities: Vec<Ambiguity>,
}

impl Imported {
    /// Those of `keys` that were put: neither expired nor kept.
    pub fn stored_keys(&self) -> u64 {
        self.keys.saturating_sub(self.expired_keys + self.kept_keys)
    }
}

/// Where a record begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Place {
    /// Its line, from 1.
    pub line: u64,
    /// Its number among all records, from 1, if it shares the line with another or with its list's start.
    pub record: Option<u64>,
}

/// Consecutive records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Span {
    /// The first of them.
    pub first: Place,
    /// The last of them.
    pub last: Place,
}

/// Why an import stopped.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Cause {
    /// The input cannot be read, or is invalid.
    #[error("{0}")]
    Input(String),
    /// The cluster refused a put, or failed for longer than [`Options::patience`](crate::Options::patience).
    #[error(transparent)]
    Cluster(ClientError),
}

/// An import that ended early, and what it wrote.
#[derive(Debug)]
#[non_exhaustive]
pub struct Stopped {
    /// The offending record, if any.
    pub place: Option<Place>,
    /// The reason for stopping.
    pub cause: Cause,
    /// The number of records in `written`.
    pub keys: u64,
    /// The records that were written. Some may come after `place`, since they were in its batch.
    pub written: Vec<Span>,
    /// The records that were sent and not answered. They may have been written.
    pub unknown: Vec<Span>,
}

/// An error in the input.
#[derive(Debug)]
pub(super) struct Fault {
    pub(super) place: Place,
    pub(super) problem: String,
}

impl Place {
    pub(super) fn of_line(line: u64) -> Self {
        Place { line, record: None }
    }

    pub(super) fn fault(self, problem: impl Into<String>) -> Fault {
        Fault { place: self, problem: problem.into() }
    }
}

impl Stopped {
    pub(super) fn before_writing(Fault { place, problem }: Fault) -> Box<Self> {
        let (place, cause) = (Some(place), Cause::Input(problem));
        Box::new(Stopped { place, cause, keys: 0, written: Vec::new(), unknown: Vec::new() })
    }

    /// Describes which records were written.
    pub(super) fn outcome(&self) -> String {
        let list =
            |spans: &[Span]| spans.iter().map(Span::to_string).collect::<Vec<_>>().join(", ");
        let (keys, written, unknown) = (self.keys, list(&self.written), list(&self.unknown));
        match (written.is_empty(), unknown.is_empty()) {
            (true, true) => "nothing was imported".to_owned(),
            (true, false) => format!("perhaps imported: {unknown}"),
            (false, true) => format!("keys imported: {keys} ({written})"),
            (false, false) => {
                format!("keys imported: {keys} ({written}); perhaps imported: {unknown}")
            }
        }
    }
}

impl std::error::Error for Stopped {}

impl fmt::Display for Stopped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(place) = self.place {
            write!(f, "{place}: ")?;
        }
        write!(f, "{}; {}", self.cause, self.outcome())
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.record {
            Some(record) => write!(f, "record {record}"),
            None => write!(f, "line {}", self.line),
        }
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.first == self.last {
            true => write!(f, "{}", self.first),
            false => write!(f, "{} to {}", self.first, self.last),
        }
    }
}

impl fmt::Display for ImportFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ImportFormat::Json => "json",
            ImportFormat::Csv => "csv",
            ImportFormat::Etcd => "etcd",
            ImportFormat::Consul => "consul",
        })
    }
}
