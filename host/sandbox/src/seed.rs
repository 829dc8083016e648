//! Random seeds of commands.

use sha2::{Digest, Sha256};
use xxhash_rust::xxh3::xxh3_128_with_seed;

/// Where a command's random seed comes from: the same on every replica, different for every command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seed {
    /// An explicit seed.
    Given([u8; 32]),
    /// Derived from the command's log position. Computed on demand, since few commands use it.
    At {
        /// The shard's group.
        group: u64,
        /// The log index of its entry.
        index: u64,
        /// Its position in the entry.
        position: u32,
    },
    /// It follows from the entropy that the leader put into the command's entry. A caller who learns
    /// one seed cannot compute another.
    Drawn {
        /// The entry's entropy.
        entropy: [u8; 16],
        /// The command's position in the entry.
        position: u32,
    },
}

impl Seed {
    /// The seed of the same position in an entry with this entropy, if the entry has any.
    #[must_use]
    #[inline]
    pub fn with_entropy(self, entropy: Option<[u8; 16]>) -> Seed {
        match (self, entropy) {
            (Seed::At { position, .. }, Some(entropy)) => Seed::Drawn { entropy, position },
            _ => self,
        }
    }

    /// The seed itself.
    pub fn bytes(&self) -> [u8; 32] {
        let (group, index, position) = match *self {
            Seed::Given(seed) => return seed,
            Seed::Drawn { entropy, position } => {
                let hash = Sha256::new_with_prefix(entropy).chain_update(position.to_le_bytes());
                return hash.finalize().into();
            }
            Seed::At { group, index, position } => (group, index, position),
        };
        let mut place = [0; 20];
        place[..8].copy_from_slice(&group.to_le_bytes());
        place[8..16].copy_from_slice(&index.to_le_bytes());
        place[16..].copy_from_slice(&position.to_le_bytes());
        let mut seed = [0; 32];
        seed[..16].copy_from_slice(&xxh3_128_with_seed(&place, 0).to_le_bytes());
        seed[16..].copy_from_slice(&xxh3_128_with_seed(&place, 1).to_le_bytes());
        seed
    }
}
