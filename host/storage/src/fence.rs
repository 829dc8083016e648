//! The record of a replica that was taken out of service for good.
//!
//! The value is the replica's id, the index at which its state differed or 0, both as 8 bytes in little
//! endian, and the reason. No state has the index 0.

use raft_lite::{GroupId, Index, ReplicaId};

use super::{Storage, StorageError, WriteSet, keys};

/// Why a replica is out of service for good.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fence {
    pub replica: ReplicaId,
    /// A human-readable explanation.
    pub reason: String,
    /// The index at which its state differed from the majority's, if that is the reason.
    pub differed_at: Option<Index>,
}

impl Fence {
    fn encode(&self) -> Vec<u8> {
        let index = self.differed_at.map_or(0, |index| index.0);
        [&self.replica.0.to_le_bytes()[..], &index.to_le_bytes(), self.reason.as_bytes()].concat()
    }

    fn decode(value: &[u8]) -> Option<Self> {
        let (replica, rest) = value.split_first_chunk()?;
        let (index, reason) = rest.split_first_chunk()?;
        let index = u64::from_le_bytes(*index);
        Some(Fence {
            replica: ReplicaId(u64::from_le_bytes(*replica)),
            reason: String::from_utf8_lossy(reason).into_owned(),
            differed_at: (index != 0).then_some(Index(index)),
        })
    }
}

impl Storage {
    /// A replica's fence, if it has one.
    pub fn fence(&self, group: GroupId, replica: ReplicaId) -> Result<Option<Fence>, StorageError> {
        let fence = self.get(&keys::fence_key(group), |value| Fence::decode(value?))?;
        Ok(fence.filter(|fence| fence.replica == replica))
    }
}

impl WriteSet {
    /// Stores the fence of a group's replica.
    pub fn put_fence(&mut self, group: GroupId, fence: &Fence) {
        self.put(&keys::fence_key(group), &fence.encode());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fence_is_stored_as_replica_index_and_reason() {
        for (differed_at, stored) in [(None, 0), (Some(Index(64)), 64)] {
            let fence = Fence { replica: ReplicaId(2), reason: "a".to_owned(), differed_at };
            let value = [2, 0, 0, 0, 0, 0, 0, 0, stored, 0, 0, 0, 0, 0, 0, 0, b'a'];
            assert_eq!(fence.encode(), value);
            assert_eq!(Fence::decode(&value), Some(fence));
        }
    }
}
