//! Recorded calls: their types, their text format, and the comparison of two outcomes.
//!
//! A [`Record`] is one call from a node, with the rows that it read. `raft-kv-client plugin faults --save` writes
//! records, and [`TestHost::replay`](crate::testing::TestHost::replay) runs them. A [`Transcript`] holds all calls of
//! a test host, for `raft-kv-plugin test --compare`.
//!
//! Both are lines of text. Numbers are decimal, bytes are hex, and names are percent-encoded. `.` is an empty
//! field, and `-` an absent one. A record:
//!
//! ```text
//! record 1                              the version of the format
//! plugin NAME VERSION MODULE-HASH LAYOUT
//! method NAME
//! limits FUEL MEMORY-BYTES
//! known START END|-                     each range of keys whose rows are all in the record
//! row SLOT KEY VALUE                    each of those rows
//! send-result STATUS                    the result of each `send`, in order
//! (the call)
//! frame TEXT                            each line of the backtrace
//! end
//! ```
//!
//! A transcript:
//!
//! ```text
//! machine NAME                          the type of the state machine
//! row SLOT KEY VALUE|-                  the test changed a row
//! fuel LIMIT                            the test set the fuel limit
//! (a call)
//! ```
//!
//! A call:
//!
//! ```text
//! apply|query|migrate|wake SLOT INDEX TIME POSITION SEED INPUT KEY CALLER|- GENERATION CONFIG SLOTS
//! origin BYTES HOPS CAUSE TOKEN         if it is a message or a callback
//! turn SEED                             if a workflow run may take its first turn within it
//! ok RESPONSE  or  failed CODE MESSAGE  or  fault KIND MESSAGE
//! wrote KEY VALUE|-                     each key that it wrote
//! emitted TOPIC DATA                    each event, in order
//! sent KIND TO KEY PAYLOAD FROM TOKEN   each message, in order
//! armed TIME                            the earliest wake that it asked for
//! incomparable                          if its writes cannot be compared
//! done
//! ```

mod account;
mod outcome;
mod parse;
mod ranges;
#[cfg(test)]
mod tests;
mod workflows;
mod write;

use std::collections::BTreeMap;

pub use self::account::shown;
pub use self::outcome::{
    Differences, Ending, FAULT_CODES, FaultKind, Message, NO_ROOM_CODE, Outcome,
};
pub use self::parse::{FileError, ParseError};
pub use self::ranges::{Ranges, Unrecorded};
pub(crate) use self::workflows::TURN_BEGINS;
use crate::Migration;

/// The version of the format that is written, and the highest that is read.
pub const FORMAT: u32 = 1;

/// One call from a node, with all that is needed to run it again. `to_string` gives its file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// The version that ran the call.
    pub plugin: Plugin,
    /// The method's name, for display; empty if it is unknown.
    pub method: String,
    /// The fuel of one command.
    pub fuel_limit: u64,
    /// The memory of one instance.
    pub memory_bytes: u64,
    /// The keys for which `rows` is complete. Any other key may or may not have had a row.
    pub known: Ranges,
    /// The rows of the call's slot before the call, within `known`.
    pub rows: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The outbox's answer to each `send`, in order. Further messages are accepted.
    pub send_results: Vec<u32>,
    /// The call's inputs.
    pub call: Call,
    /// The call's result and effects.
    pub outcome: Outcome,
    /// The functions that were running at a fault, innermost first.
    pub backtrace: Vec<String>,
}

impl Record {
    /// The known keys after a [`migration`](Self::migration) with this outcome. The migration itself takes the
    /// record's rows for the whole slot, since it visits every row.
    #[must_use]
    pub fn known_after(&self, migration: &Outcome) -> Ranges {
        let mut known = self.known.clone();
        // Each call of a later layout looks under the empty key for an unfinished step.
        known.add_key(b"");
        migration.writes.keys().for_each(|key| known.add_key(key));
        known
    }

    /// The call that migrates the record's rows up to a version with this layout, at the record's time.
    #[must_use]
    pub fn migration(&self, to_version: &str, to_layout: u32) -> Call {
        let Plugin { name, version, layout, .. } = &self.plugin;
        let versions = Migration {
            is_upgrade: true,
            from_name: name,
            from_version: version,
            to_name: name,
            to_version,
        };
        let from_layout = (*layout).max(1);
        let request =
            format!("{}from-layout={from_layout}\nto-layout={to_layout}\n", versions.request());
        Call {
            entry: Entry::Migrate,
            input: request.into(),
            key: Vec::new(),
            caller: None,
            mail: None,
            turn_seed: None,
            ..self.call.clone()
        }
    }
}

/// The version of a plugin that ran a call.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plugin {
    /// The name in its manifest.
    pub name: String,
    /// The version in its manifest.
    pub version: String,
    /// The hash of its module, in hex.
    pub module_hash: String,
    /// The layout of its rows; 0 if its manifest states none.
    pub layout: u32,
}

/// The kind of a call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Entry {
    /// A command, a message or a callback.
    #[default]
    Apply,
    /// A read.
    Query,
    /// The migration of a slot.
    Migrate,
    /// The slot's wake time has come.
    Wake,
}

impl Entry {
    const ALL: [Self; 4] = [Self::Apply, Self::Query, Self::Migrate, Self::Wake];

    fn word(self) -> &'static str {
        match self {
            Self::Apply => "apply",
            Self::Query => "query",
            Self::Migrate => "migrate",
            Self::Wake => "wake",
        }
    }
}

/// The inputs of a call.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Call {
    /// Its kind.
    pub entry: Entry,
    /// Its slot, counted from the keyspace's first.
    pub slot: u32,
    /// The keyspace's number of slots; 0 on a test host.
    pub slots: u32,
    /// The log index of its entry.
    pub index: u64,
    /// Replicated time in milliseconds since 1970-01-01 UTC.
    pub time_ms: u64,
    /// Its position in its entry.
    pub position: u32,
    /// The generation of its shard.
    pub generation: u64,
    /// The random seed.
    pub seed: [u8; 32],
    /// The request.
    pub input: Vec<u8>,
    /// The routing key; empty if it has none.
    pub key: Vec<u8>,
    /// The user who sent it.
    pub caller: Option<String>,
    /// The plugin's configuration.
    pub config: Vec<u8>,
    /// Set if it is a message or a callback.
    pub mail: Option<Mail>,
    /// The seed of the first turn, if a workflow run that the call starts may take that turn within the call.
    pub turn_seed: Option<[u8; 32]>,
}

/// The further inputs of a message or a callback.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mail {
    /// The bytes of the import `origin`.
    pub origin: Vec<u8>,
    /// The hops of the messages that the call sends.
    pub hops: u32,
    /// The cause of the messages that the call sends without a cause.
    pub cause: Vec<u8>,
    /// The token of the workflow's step or turn, if the call is one.
    pub token: Vec<u8>,
}

/// All that one test host did.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transcript {
    /// The type of its state machine.
    pub machine: String,
    /// Its steps, in order.
    pub steps: Vec<Step>,
}

/// A step of a [`Transcript`]. `to_string` gives its lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The test changed a row.
    Row {
        /// The row's slot.
        slot: u32,
        /// The row's key.
        key: Vec<u8>,
        /// `None` if the row was removed.
        value: Option<Vec<u8>>,
    },
    /// The test set the fuel limit of the calls that follow.
    Fuel(u64),
    /// A call and its outcome.
    Run(Box<(Call, Outcome)>),
}
