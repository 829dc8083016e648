//! Puts the keys of a file into the key-value store.
//!
//! `json` and `csv` split the text of a `source` into fields, `detect` identifies the JSON format,
//! and `record` decodes the fields. These run on a separate thread (`reading`), while `sending`
//! puts the records.
//!
//! *Invariant:* a [`Stopped`] names every record that was written, and every one that may have been.

mod ambiguity;
mod csv;
mod detect;
mod json;
mod reading;
mod record;
mod report;
mod sending;
mod source;

use std::{io::SeekFrom, time::Duration};

use raft_kv_client::{Error as ClientError, RaftKVClient};
use tokio::io::{AsyncBufRead, AsyncRead, AsyncSeek, AsyncSeekExt};

use self::{reading::Reading, sending::Sender, source::unreadable};
use crate::{
    error::{Error, Result},
    options::Options,
};
pub use ambiguity::Ambiguity;
pub use report::{Cause, ImportFormat, Imported, Place, Span, Stopped};

/// A batch ends at this many keys, or at this many bytes of keys and values.
const BATCH_KEYS: usize = 1000;
const BATCH_BYTES: usize = 1 << 20;

/// How to read the input of an import: UTF-8, or UTF-16 with a byte-order mark, in one of the [formats](ImportFormat).
///
/// The input may be larger than memory. One record may have 64 MiB of text.
#[derive(Clone, Copy, Debug, Default)]
#[must_use = "an import does nothing until it is run"]
pub struct Import {
    format: Option<ImportFormat>,
    lease_ttl: Option<Duration>,
    if_absent: bool,
}

impl Import {
    /// Detects the format, and refuses input that fits two formats.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the format.
    pub fn format(mut self, format: ImportFormat) -> Self {
        self.format = Some(format);
        self
    }

    /// Gives this TTL to keys that have a lease in etcd. Otherwise such a key is refused.
    pub fn lease_ttl(mut self, ttl: Duration) -> Self {
        self.lease_ttl = Some(ttl);
        self
    }

    /// Sets whether keys that exist are kept. The first record of a key then wins, and one whose deadline has
    /// passed changes nothing.
    pub fn if_absent(mut self, if_absent: bool) -> Self {
        self.if_absent = if_absent;
        self
    }

    /// Puts the records in their order, and replaces keys that exist. A TTL counts from the put,
    /// unless the record has a deadline. If that has passed, the key is removed.
    ///
    /// # Errors
    /// At the first record that is invalid, or after the first batch in which the cluster refuses one. An
    /// export that was cut off fails at its end, so give a file to [`Import::run_file`]. An import is not atomic;
    /// running it again is safe.
    pub async fn run(
        self,
        client: &RaftKVClient,
        input: impl AsyncRead + Unpin,
        options: &Options,
    ) -> Result<Imported, Box<Stopped>> {
        let mut sender = Sender::new(client, self.if_absent, options);
        let mut reading = Reading::start(input, self);
        while let Some(batch) = reading.next_batch().await {
            sender.send(&batch).await?;
        }
        let imported = reading.finish().await.map_err(|fault| sender.stop(fault))?;
        Ok(Imported { kept_keys: sender.kept_keys, ..imported })
    }

    /// [`Import::run`] for an input that can be read twice, from its present position. It is checked first.
    ///
    /// # Errors
    /// As [`Import::run`], but nothing is written if a record is invalid or lines of an export are missing.
    pub async fn run_file(
        self,
        client: &RaftKVClient,
        mut input: impl AsyncRead + AsyncSeek + Unpin,
        options: &Options,
    ) -> Result<Imported, Box<Stopped>> {
        let failed = |error| Stopped::before_writing(Place::of_line(1).fault(unreadable(error)));
        let start = input.stream_position().await.map_err(failed)?;
        self.check(&mut input).await?;
        input.seek(SeekFrom::Start(start)).await.map_err(failed)?;
        self.run(client, input, options).await
    }

    /// Reads the whole input as [`Import::run`] would, without a cluster.
    ///
    /// # Errors
    /// At the first record that is invalid.
    pub async fn check(self, input: impl AsyncRead + Unpin) -> Result<Imported, Box<Stopped>> {
        let mut reading = Reading::start(input, self);
        while reading.next_batch().await.is_some() {}
        reading.finish().await.map_err(Stopped::before_writing)
    }
}

/// [`Import::run`] with the defaults, which gives only the number of stored keys.
///
/// # Errors
/// [`Error::Line`] for a record that cannot be read, or whose key or value the cluster refuses.
pub async fn import(
    client: &RaftKVClient,
    input: impl AsyncBufRead + Unpin,
    options: &Options,
) -> Result<u64> {
    let stopped = match Import::new().run(client, input, options).await {
        Ok(imported) => return Ok(imported.stored_keys()),
        Err(stopped) => *stopped,
    };
    let problem = format!("{}; {}", stopped.cause, stopped.outcome());
    Err(match (stopped.place, stopped.cause) {
        (
            Some(Place { line, .. }),
            Cause::Cluster(ClientError::InvalidArgument { .. } | ClientError::Plugin { .. }),
        ) => Error::Line { line, problem },
        (_, Cause::Cluster(error)) => error.into(),
        (place, Cause::Input(_)) => {
            Error::Line { line: place.map_or(1, |place| place.line), problem }
        }
    })
}
