//! The content of a chain's link. Everything here blocks.
//!
//! A file is a sequence of [`Record`]s, each behind its length (4 bytes) and its XXH3 (8 bytes), little endian. Each
//! hash is seeded with the one before, and the first with a hash of the file's name. The first record has the state,
//! and an empty one ends the file.

use std::{
    io::{Read, Write},
    path::PathBuf,
};

use bytes::Bytes;
use prost::Message;
use raft_kv_proto::v1::{FollowedMark, RowChange};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::chain::{Chain, Link, changes_in};
use crate::{
    error::{Error, Result},
    folder::{Folder, Output},
    keys::Recipients,
};

/// Above the longest message of a node.
const MOST_RECORD_BYTES: u32 = 128 << 20;

/// All that a backup says of a keyspace but its rows and modules.
#[derive(Clone, PartialEq, Message)]
pub(super) struct State {
    #[prost(message, required, tag = "1")]
    pub mark: FollowedMark,
    #[prost(bool, tag = "2")]
    pub needs_users: bool,
    #[prost(bool, tag = "3")]
    pub needs_credentials: bool,
}

impl State {
    /// The part of it that stays the same in an idle keyspace, whose logs may still grow.
    pub(super) fn setup(&self) -> State {
        let mut setup = self.clone();
        (setup.mark.id, setup.mark.unix_ms, setup.mark.is_continued) = (0, 0, false);
        for shard in &mut setup.mark.shards {
            (shard.applied_index, shard.state_hash, shard.time_unix_ms) = (0, 0, 0);
        }
        setup
    }
}

/// A state, some changes, or a module that the chain lacked.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Record {
    #[prost(message, optional, tag = "1")]
    pub state: Option<State>,
    #[prost(message, repeated, tag = "2")]
    pub changes: Vec<RowChange>,
    #[prost(string, tag = "3")]
    pub sha256: String,
    #[prost(bytes = "bytes", tag = "4")]
    pub module: Bytes,
}

pub(super) struct RecordWriter {
    folder: Folder,
    path: PathBuf,
    file: Output,
    hash: u64,
}

impl RecordWriter {
    pub(super) fn create(folder: &Folder, link: Link, state: State) -> Result<Self> {
        let name = link.name();
        let (path, file, hash) =
            (folder.path_of(&name), folder.create(&name)?, xxh3_64(name.as_bytes()));
        let mut writer = RecordWriter { folder: folder.clone(), path, file, hash };
        writer.push(&Record { state: Some(state), ..Record::default() })?;
        Ok(writer)
    }

    pub(super) fn push(&mut self, record: &Record) -> Result<()> {
        let content = record.encode_to_vec();
        self.hash = xxh3_64_with_seed(&content, self.hash);
        let (length, hash) = ((content.len() as u32).to_le_bytes(), self.hash.to_le_bytes());
        for piece in [&length[..], &hash[..], &content[..]] {
            self.file.write_all(piece).map_err(Error::at(&self.path))?;
        }
        Ok(())
    }

    /// Ends the file, makes it durable, and returns its stored length.
    pub(super) fn finish(mut self) -> Result<u64> {
        self.push(&Record::default())?;
        let sum = self.file.finish().map_err(Error::at(&self.path))?;
        match self.folder.recipients() {
            Some(_) => Ok(self.folder.encrypted_sum(&sum.name)?.bytes),
            None => Ok(sum.bytes),
        }
    }
}

pub(super) struct RecordReader {
    path: PathBuf,
    file: Box<dyn Read + Send>,
    hash: u64,
}

impl RecordReader {
    /// Opens a link, and reads its state.
    pub(super) fn open(chain: &Chain, link: &Link) -> Result<(State, Self)> {
        let (name, keys) = (link.name(), Recipients(chain.head.recipients.clone()));
        let (path, file) = changes_in(&chain.folder).open_unlisted(&name, link.bytes, keys)?;
        let mut reader = RecordReader { path, file, hash: xxh3_64(name.as_bytes()) };
        match reader.read()?.and_then(|first| first.state) {
            Some(state) => Ok((state, reader)),
            None => Err(Error::damaged(&reader.path, "does not begin with a state")),
        }
    }

    /// The next record; none after the last.
    pub(super) fn read(&mut self) -> Result<Option<Record>> {
        let (mut length, mut hash) = ([0; 4], [0; 8]);
        self.fill(&mut length)?;
        self.fill(&mut hash)?;
        let length = u32::from_le_bytes(length);
        if length > MOST_RECORD_BYTES {
            return Err(Error::mismatch(&self.path));
        }
        let mut content = vec![0; length as usize];
        self.fill(&mut content)?;
        self.hash = xxh3_64_with_seed(&content, self.hash);
        if self.hash != u64::from_le_bytes(hash) {
            return Err(Error::mismatch(&self.path));
        }
        let record = (length > 0).then(|| Record::decode(Bytes::from(content))).transpose();
        record.map_err(|error| Error::damaged(&self.path, format!("is malformed ({error})")))
    }

    fn fill(&mut self, bytes: &mut [u8]) -> Result<()> {
        self.file.read_exact(bytes).map_err(Error::reading(&self.path))
    }
}
