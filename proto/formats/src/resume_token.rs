//! The bytes of a watch's resume token. Its text is their URL-safe base64, without padding.

use prost::Message;
use xxhash_rust::xxh3::xxh3_64;

/// A position for each slot of a contiguous range.
#[derive(Message)]
pub struct ResumeToken {
    /// See [`ResumeToken::cluster_of`].
    #[prost(fixed64, tag = 1)]
    pub cluster: u64,
    /// The keyspace's id.
    #[prost(uint64, tag = 2)]
    pub keyspace: u64,
    /// The first slot, as the nodes number them.
    #[prost(uint32, tag = 3)]
    pub first_slot: u32,
    /// For each range of slots in turn: its length, and the index and place of its next command.
    #[prost(uint64, repeated, tag = 4)]
    pub parts: Vec<u64>,
}

impl ResumeToken {
    /// The number that stands for a cluster's id.
    pub fn cluster_of(cluster_id: &str) -> u64 {
        xxh3_64(cluster_id.as_bytes())
    }

    /// Its encoding, followed by a checksum.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = self.encode_to_vec();
        bytes.extend(checksum(&bytes));
        bytes
    }

    /// Reads the result of [`ResumeToken::to_bytes`]; none if it is damaged.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (body, sum) = bytes.split_last_chunk()?;
        Self::decode(body).ok().filter(|_| checksum(body) == *sum)
    }
}

fn checksum(body: &[u8]) -> [u8; 4] {
    (xxh3_64(body) as u32).to_le_bytes()
}
