//! The inventory of a surviving data folder: all that a recovery's plan is made of. Survivors on
//! different machines exchange it as a file. It holds no keys and no values.

use std::{collections::BTreeSet, fs, path::Path};

use base64::{Engine, prelude::BASE64_STANDARD};
use prost::Message;
use raft_kv_storage::{ShardDescriptor, ShardRecord};
use raft_kv_topology::{
    MAX_KEYSPACE_SLOTS,
    meta::{MetaState, PluginDescription},
};
use raft_lite::{GroupId, LogPosition};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

use super::OfflineError;

/// A data folder after all its logs were applied.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Survivor {
    /// Survivors make the same plan only if they run the same program.
    pub(super) program: String,
    pub(super) cluster_id: String,
    pub(super) node_id: String,
    pub(super) address: String,
    pub(super) folder: u64,
    /// Number of slots of the keyspace `default`.
    pub(super) slots: u32,
    /// The feature level that the folder may hold, by its format.
    pub(super) level: u32,
    /// Random, so that two recoveries from the same folders make different clusters.
    pub(super) nonce: u64,
    /// The machine's clock when the inventory was made, in milliseconds since 1970.
    #[serde(default)]
    pub(super) clock_ms: u64,
    /// The latest replicated time of its replicas.
    #[serde(default)]
    pub(super) time_ms: u64,
    /// The newest state of the cluster that the folder holds.
    pub(super) meta: Option<Encoded<MetaState>>,
    /// That state before the entries that are not known to be committed, if they changed it.
    pub(super) committed_meta: Option<Encoded<MetaState>>,
    /// The modules that it holds and can run.
    pub(super) plugins: Vec<Encoded<PluginDescription>>,
    pub(super) replicas: Vec<Replica>,
    /// Its replicas before the entries that are not known to be committed.
    pub(super) committed: Vec<Claim>,
}

/// A replica after its log was applied.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Replica {
    pub(super) record: Encoded<ShardRecord>,
    /// The group whose log made it: its own, or its parent's if it was split off in that log.
    pub(super) log_of: u64,
    /// The index up to which its state was on disk.
    pub(super) applied: u64,
    /// The highest index that it knew to be committed.
    pub(super) committed: u64,
    /// The end of its log.
    pub(super) last: Position,
    /// How far the log could be applied.
    pub(super) reached: Position,
    /// Each set of voters that the group had from `applied` on, by the replicas' ids.
    pub(super) voters: BTreeSet<BTreeSet<u64>>,
    /// Why its log could not be applied to the end.
    pub(super) fault: Option<String>,
    /// Why it may lack entries that its node acknowledged.
    pub(super) doubt: Option<String>,
    /// The consistency check found that its state differs from the other replicas'.
    pub(super) has_diverged: bool,
}

/// A replica's slots and epoch at a position of its log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Claim {
    pub(super) shard: Encoded<ShardDescriptor>,
    pub(super) reached: Position,
}

/// A place in a log. The greater of two ends is that of the more up-to-date log (Raft, §5.4.1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Position {
    pub(super) term: u64,
    pub(super) index: u64,
}

impl From<LogPosition> for Position {
    fn from(position: LogPosition) -> Self {
        Position { term: position.term.0, index: position.index.0 }
    }
}

impl Replica {
    /// A replica without entries to apply.
    pub(super) fn at(record: ShardRecord, applied: Position) -> Self {
        let mut replica = Replica {
            log_of: record.group.0,
            record: Encoded(record.clone()),
            applied: applied.index,
            committed: applied.index,
            last: applied,
            reached: applied,
            voters: BTreeSet::new(),
            fault: None,
            doubt: None,
            has_diverged: false,
        };
        replica.set_record(record);
        replica
    }

    pub(super) fn set_record(&mut self, record: ShardRecord) {
        let halves = record.membership.halves();
        self.voters.extend(halves.map(|half| half.keys().map(|replica| replica.0).collect()));
        self.record = Encoded(record);
    }

    pub(super) fn group(&self) -> GroupId {
        self.record.0.group
    }

    /// Whether it holds every entry that it ever acknowledged.
    pub(super) fn is_intact(&self) -> bool {
        self.fault.is_none() && self.doubt.is_none()
    }

    pub(super) fn claim(&self) -> Claim {
        Claim { shard: Encoded(self.record.0.shard.clone()), reached: self.reached }
    }
}

impl Survivor {
    pub(super) fn read(file: &Path) -> Result<Self, OfflineError> {
        let refused = |reason: String| {
            OfflineError::Refused(format!(
                "--survivors {}: {reason}; give the files that `raft-kv recover --export` wrote",
                file.display()
            ))
        };
        let text = fs::read(file).and_then(|bytes| raft_kv_text::decode(&bytes));
        let text = text.map_err(|error| refused(error.to_string()))?;
        let survivor: Survivor =
            serde_json::from_str(&text).map_err(|error| refused(error.to_string()))?;
        match (1..=MAX_KEYSPACE_SLOTS).contains(&survivor.slots) {
            true => Ok(survivor),
            false => Err(refused(format!("it names {} slots", survivor.slots))),
        }
    }

    pub(super) fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec_pretty(self).expect("an inventory has no maps")
    }

    /// Whether both describe the same folder with the same content.
    pub(super) fn is_same(&self, other: &Survivor) -> bool {
        let Survivor { nonce, clock_ms, .. } = *other;
        Survivor { nonce, clock_ms, ..self.clone() }.to_json() == other.to_json()
    }

    /// The newest state of the cluster that it knows to be committed.
    pub(super) fn committed_state(&self) -> Option<&MetaState> {
        self.committed_meta.as_ref().or(self.meta.as_ref()).map(|meta| &meta.0)
    }

    /// Its replica of a group.
    pub(super) fn replica(&self, group: GroupId) -> Option<&Replica> {
        let place = self.replicas.binary_search_by_key(&group, Replica::group);
        place.ok().map(|place| &self.replicas[place])
    }
}

/// A value that is written in its stored encoding, as Base64.
#[derive(Clone, Debug)]
pub(super) struct Encoded<T>(pub(super) T);

pub(super) trait Stored: Sized {
    fn to_bytes(&self) -> Vec<u8>;
    fn from_bytes(bytes: &[u8]) -> Result<Self, String>;
}

macro_rules! stored {
    ($($name:ident),*) => {$(
        impl Stored for $name {
            fn to_bytes(&self) -> Vec<u8> {
                self.encode()
            }

            fn from_bytes(bytes: &[u8]) -> Result<Self, String> {
                Self::decode(bytes)
            }
        }
    )*};
}

stored!(MetaState, ShardDescriptor, ShardRecord);

impl Stored for PluginDescription {
    fn to_bytes(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, String> {
        Self::decode(bytes).map_err(|error| error.to_string())
    }
}

impl<T: Stored> Serialize for Encoded<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64_STANDARD.encode(self.0.to_bytes()))
    }
}

impl<'de, T: Stored> Deserialize<'de> for Encoded<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let bytes = BASE64_STANDARD.decode(text).map_err(D::Error::custom)?;
        T::from_bytes(&bytes).map(Encoded).map_err(D::Error::custom)
    }
}
