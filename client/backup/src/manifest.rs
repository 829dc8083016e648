//! The manifest lists a backup's contents. It is written last, so a folder without one is not a
//! backup.

use std::{collections::BTreeMap, fmt, path::Path};

use base64::{
    Engine,
    prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD},
};
use raft_kv_client::{EventMode, RaftKVClient};
use raft_kv_proto::{
    FeatureLevel, ResumeToken,
    keyspace::{DEFAULT_KEYSPACE, MAX_CONFIG_BYTES, MAX_KEYSPACE_SLOTS, check_keyspace_name},
    protection::Protection,
    rows::Digest,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use crate::{
    cut::Consistency,
    error::{Error, Result},
    files,
    folder::Folder,
    follow::is_chain,
    outline::Outline,
    series, set,
};

/// The format of a backup of `default` without quotas and configuration. Programs without keyspaces read it.
pub const FORMAT: u32 = 1;
/// The format of any other backup without messages, and of a set.
pub const KEYSPACE_FORMAT: u32 = 2;
/// The format of a backup with rows of messages. Number 3 is taken by the outline of an encrypted backup.
pub const MESSAGES_FORMAT: u32 = 4;
/// The format of a backup that needs [users](Manifest::needs_users) or [credentials](Manifest::needs_credentials),
/// or has [outcomes](Part::outcomes).
pub const USERS_AND_OUTCOMES_FORMAT: u32 = 5;

pub(crate) const FILE: &str = "manifest.json";

/// The digests of the slots that have rows.
pub(crate) type Digests = BTreeMap<u32, Digest>;

/// A 64-bit XXH3 hash. It is shown as 16 hexadecimal digits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Checksum(pub u64);

/// The content of `manifest.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Manifest {
    /// [`FORMAT`], [`KEYSPACE_FORMAT`], [`MESSAGES_FORMAT`] or [`USERS_AND_OUTCOMES_FORMAT`].
    pub format: u32,
    /// The checksum of the rest of the manifest. It names the backup.
    pub id: Checksum,
    /// The source cluster.
    pub cluster_id: String,
    /// That cluster's feature level.
    pub feature_level: u32,
    /// The keyspace's number of slots.
    pub slots: u32,
    /// When it was begun, in milliseconds since 1970 by the client's clock; for a [`Moment`](crate::Moment), its time.
    pub created_unix_ms: u64,
    /// All rows together.
    pub totals: Totals,
    /// The plugins that the shards ran.
    pub plugins: Vec<Module>,
    /// One part for each shard that was read. Each slot is in exactly one.
    pub parts: Vec<Part>,
    /// The source keyspace.
    #[serde(default, skip_serializing_if = "KeyspaceSettings::is_implied")]
    pub keyspace: KeyspaceSettings,
    /// The keyspace's setting `events`, unless that is the default. The id does not cover it, so
    /// programs that do not know it still read the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub events: Option<String>,
    /// Whether it is one moment; none if an earlier release took it. The id does not cover it either.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consistency: Option<Consistency>,
    /// Whether the source checked users. Releases up to 0.3.0 do not record it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_users: bool,
    /// Whether the source checked no users, and served only clients with a certificate.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_credentials: bool,
    /// Whether the keyspace was [paused](crate::Options::paused), so that a restore pauses it too. The id does not
    /// cover it. A backup of a [`Moment`](crate::Moment) does not record it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
    /// Releases up to 0.3.0 do not record it, and the id does not cover it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) origin: Option<Origin>,
}

/// The keyspace as a watch's token names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    pub(crate) keyspace_id: u64,
    pub(crate) first_slot: u32,
}

impl Origin {
    /// The token for the events after some ranges of slots, each with its shard's last shown index.
    pub(crate) fn token(self, cluster_id: &str, ranges: BTreeMap<[u32; 2], u64>) -> String {
        let numbers = |([start, end], index): ([u32; 2], u64)| {
            [u64::from(end.saturating_sub(start)), index.saturating_add(1), 0]
        };
        let token = ResumeToken {
            cluster: ResumeToken::cluster_of(cluster_id),
            keyspace: self.keyspace_id,
            first_slot: self.first_slot,
            parts: ranges.into_iter().flat_map(numbers).collect(),
        };
        BASE64_URL_SAFE_NO_PAD.encode(token.to_bytes())
    }
}

/// A keyspace's name and quotas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeyspaceSettings {
    /// Its name.
    pub name: String,
    /// Operations a second that each node accepts for it; 0 for no limit.
    pub max_rate: u64,
    /// The size above which it refuses writes; 0 for no limit.
    pub max_bytes: u64,
}

/// A summary of all rows of a keyspace. It does not depend on its nodes or shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// The rows of plugins and messages. This is no count of keys: the key-value store has further rows for TTLs.
    pub rows: u64,
    /// Their keys and values, and 8 bytes for each row.
    pub bytes: u64,
    /// XXH3 over the numbers and digests of the slots that have rows, in order.
    pub checksum: Checksum,
}

/// A plugin's module.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Module {
    /// The plugin's name.
    pub name: String,
    /// Its version.
    pub version: String,
    /// SHA-256 of the module, in hex.
    pub sha256: String,
    /// The module's file.
    pub file: FileSum,
}

/// Slots of one shard at one position of its log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Part {
    /// The shard's name.
    pub shard: String,
    /// Its Raft group.
    pub group: u64,
    /// The first slot and the slot after the last of each range, in order. These are all of the shard's
    /// slots, unless it had absorbed a shard that an earlier part holds.
    pub slots: Vec<[u32; 2]>,
    /// The last entry of its log that the rows reflect.
    pub applied_index: u64,
    /// Its state hash there.
    pub state_hash: Checksum,
    /// The offset that is added to the log indexes that its plugin sees.
    pub index_base: u64,
    /// Its replicated time, in milliseconds since 1970.
    pub time_unix_ms: u64,
    /// SHA-256 of its plugin, in hex.
    pub plugin: String,
    /// Fuel for each command; 0 for the default.
    pub fuel: u64,
    /// Bytes of memory of an instance; 0 for the default.
    pub memory_bytes: u64,
    /// Whether each command ran on an instance of its own.
    pub fresh_instances: bool,
    /// Whether the file was taken from the base of an incremental backup.
    pub unchanged: bool,
    /// The file of its rows.
    pub file: FileSum,
    /// The slots that have rows, in order.
    pub digests: Vec<SlotSum>,
    /// Its plugin's configuration.
    #[serde(rename = "config_base64", default, skip_serializing_if = "Vec::is_empty")]
    #[serde(serialize_with = "to_base64", deserialize_with = "from_base64")]
    pub config: Vec<u8>,
    /// Whether it has rows of messages: waiting ones, dead letters, or the record of those that ran.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_messages: bool,
    /// The file of the outcomes that it kept for retries, if there were any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcomes: Option<FileSum>,
}

/// A file of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileSum {
    /// Its name in the backup's folder.
    pub name: String,
    /// Its length.
    pub bytes: u64,
    /// XXH3 of its content.
    pub xxh3: Checksum,
}

/// A summary of the rows of one slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotSum {
    /// The slot.
    pub slot: u32,
    /// The number of rows.
    pub rows: u64,
    /// Their keys and values, and 8 bytes for each row.
    pub bytes: u64,
    /// XXH3 over the keys and values in order, each seeded with the hash so far.
    pub hash: Checksum,
}

impl Manifest {
    /// Reads and checks the manifest in the local folder of a backup that is not encrypted. It does not
    /// look at the other files.
    ///
    /// # Errors
    /// [`Error::Damaged`] if it is missing, altered, or of another format; [`Error::Refused`] for a set;
    /// [`Error::Invalid`] for the folder of a series or of a continuous backup.
    pub fn read(folder: &Path) -> Result<Self> {
        Ok(Self::load(&Folder::local(folder))?.1)
    }

    /// Reads and checks any manifest. The other files are read through the folder that it returns.
    pub(crate) fn load(folder: &Folder) -> Result<(Folder, Self)> {
        let text = Self::text_in(folder)?;
        let Some(outline) = Outline::parse(folder, &text)? else {
            return Ok((folder.clone(), Self::parse(folder, &text)?));
        };
        let (id, folder) = (outline.id, folder.decrypting(outline));
        let path = folder.path_of(FILE);
        let text = raft_kv_text::read_from(folder.decrypt(FILE)?).map_err(Error::reading(&path))?;
        let manifest = Self::parse(&folder, &text)?;
        if manifest.id != id {
            return Err(Error::damaged(&path, "belongs to another backup"));
        }
        Ok((folder, manifest))
    }

    pub(crate) fn text_in(folder: &Folder) -> Result<String> {
        let (entries, shown) = (folder.existing_entries()?, folder.path().display());
        if let Some(text) = folder.text(FILE)? {
            return Ok(text);
        }
        if entries.files.contains_key(set::INDEX) {
            return Err(Error::Refused(format!(
                "{shown} has a backup of each keyspace: for one keyspace, name its sub-folder"
            )));
        }
        let is_kept = |name: &&String| {
            let mark = format!("{name}{}", series::UNFINISHED);
            series::time_of(name).is_some() && !entries.files.contains_key(&mark)
        };
        if let Some(newest) = entries.folders.iter().rfind(is_kept) {
            let problem = format!(
                "this folder has several backups, so name a sub-folder (the newest is {newest}), \
                 or use `restore FOLDER --before now`"
            );
            return Err(Error::invalid(folder.path(), problem));
        }
        if entries.folders.iter().any(|name| is_chain(name)) {
            let problem =
                "this is a continuous backup, so use `restore FOLDER --before now`, or a time";
            return Err(Error::invalid(folder.path(), problem));
        }
        let problem = "is missing: the backup did not finish, or this is another folder";
        Err(Error::damaged(&folder.path().join(FILE), problem))
    }

    pub(crate) fn parse(folder: &Folder, text: &str) -> Result<Self> {
        let path = folder.path_of(FILE);
        let manifest: Manifest = parse_json(&path, text)?;
        manifest.check().map_err(|problem| Error::damaged(&path, problem))?;
        Ok(manifest)
    }

    /// Fills in the format, the totals and the id, and writes the manifest durably and atomically.
    pub(crate) fn write(mut self, folder: &Folder) -> Result<Self> {
        self.format = self.least_format();
        self.totals = Totals::of(&self.digests());
        self.id = self.own_checksum();
        let path = folder.path_of(FILE);
        self.check().map_err(|problem| Error::damaged(&path, problem))?;
        let text = serde_json::to_vec_pretty(&self).expect("a manifest has only plain fields");
        if folder.recipients().is_some() {
            files::write_whole(folder, FILE, &text)?;
            Outline::write(folder, &self)?;
        } else {
            folder.publish(FILE, &text)?;
        }
        Ok(self)
    }

    /// The keyspace that a client names, or else the one that the backup was taken of.
    pub fn destination<'a>(&'a self, client: &'a RaftKVClient) -> &'a str {
        client.keyspace_name().unwrap_or(&self.keyspace.name)
    }

    /// The token from which a watch of the source keyspace gets exactly the events that the backup lacks. None if the
    /// keyspace kept no events, or if the backup was taken offline or by a release up to 0.3.0.
    pub fn resume_token(&self) -> Option<String> {
        let origin = self.origin.filter(|_| self.event_mode() != Some(EventMode::Off))?;
        let mut ranges = BTreeMap::new();
        for part in &self.parts {
            let index = part.index_base.saturating_add(part.applied_index);
            ranges.extend(part.slots.iter().map(|range| (*range, index)));
        }
        Some(origin.token(&self.cluster_id, ranges))
    }

    pub(crate) fn event_mode(&self) -> Option<EventMode> {
        self.events.as_ref()?.parse().ok()
    }

    pub(crate) fn protection(&self) -> Option<Protection> {
        Protection::of(self.needs_users, self.needs_credentials)
    }

    pub(crate) fn has_messages(&self) -> bool {
        self.parts.iter().any(|part| part.has_messages)
    }

    /// A client of an earlier release leaves out the marks of delivered messages.
    pub(crate) fn may_lack_mail(&self) -> bool {
        self.consistency.is_none()
            && FeatureLevel::from_wire(self.feature_level) >= FeatureLevel::APPLICATIONS
    }

    fn least_format(&self) -> u32 {
        if self.protection().is_some() || self.parts.iter().any(|part| part.outcomes.is_some()) {
            return USERS_AND_OUTCOMES_FORMAT;
        }
        if self.has_messages() {
            return MESSAGES_FORMAT;
        }
        match self.keyspace.is_implied() && self.parts.iter().all(|part| part.config.is_empty()) {
            true => FORMAT,
            false => KEYSPACE_FORMAT,
        }
    }

    pub(crate) fn digests(&self) -> Digests {
        self.parts.iter().flat_map(Part::digests).collect()
    }

    pub(crate) fn files(&self) -> impl Iterator<Item = &FileSum> {
        let modules = self.plugins.iter().map(|module| &module.file);
        self.parts.iter().flat_map(Part::files).chain(modules)
    }

    fn own_checksum(&self) -> Checksum {
        let unnamed = Manifest {
            id: Checksum(0),
            events: None,
            consistency: None,
            paused: false,
            origin: None,
            ..self.clone()
        };
        Checksum(xxh3_64(&serde_json::to_vec(&unnamed).expect("a manifest has only plain fields")))
    }

    /// Validates the manifest. The error is phrased to follow the file's name.
    fn check(&self) -> Result<(), String> {
        if self.events.is_some() && self.event_mode().is_none() {
            return Err("has an unknown value of events".to_owned());
        }
        if self.id != self.own_checksum() {
            return Err("does not match its own checksum".to_owned());
        }
        let mut ranges: Vec<[u32; 2]> =
            self.parts.iter().flat_map(|part| part.slots.iter().copied()).collect();
        ranges.sort_unstable();
        let follows =
            |next: u32, [start, end]: &[u32; 2]| (*start == next && start < end).then_some(*end);
        let is_covered = ranges.iter().try_fold(0, follows) == Some(self.slots);
        if !is_covered || !(1..=MAX_KEYSPACE_SLOTS).contains(&self.slots) {
            return Err(format!("does not have each of {} slots exactly once", self.slots));
        }
        check_keyspace_name(&self.keyspace.name).map_err(|rule| format!("names {rule}"))?;
        for part in &self.parts {
            if part.config.len() > MAX_CONFIG_BYTES {
                return Err(format!("has a configuration of more than {MAX_CONFIG_BYTES} bytes"));
            }
            if !self.plugins.iter().any(|module| module.sha256 == part.plugin) {
                return Err(format!("lacks the plugin of shard {}", part.shard));
            }
            if !part.digests.iter().all(|sum| part.holds(sum.slot)) {
                return Err(format!("has rows outside the slots of shard {}", part.shard));
            }
        }
        if let Some(file) = self.files().find(|file| !files::is_plain_name(&file.name)) {
            return Err(format!("names the file {:?}, which is not in its folder", file.name));
        }
        match self.totals == Totals::of(&self.digests()) {
            true => Ok(()),
            false => Err("has totals that are not those of its slots".to_owned()),
        }
    }
}

/// Reads a manifest or the index of a set, if this program knows its format.
pub(crate) fn parse_json<T: de::DeserializeOwned>(path: &Path, text: &str) -> Result<T> {
    #[derive(Deserialize)]
    struct Format {
        format: u32,
    }
    let malformed = |error| Error::damaged(path, format!("is malformed ({error})"));
    let Format { format } = serde_json::from_str(text).map_err(malformed)?;
    if ![FORMAT, KEYSPACE_FORMAT, MESSAGES_FORMAT, USERS_AND_OUTCOMES_FORMAT].contains(&format) {
        let problem = format!(
            "has format {format}, and this program reads {FORMAT} to {USERS_AND_OUTCOMES_FORMAT}: use a newer one"
        );
        return Err(Error::damaged(path, problem));
    }
    serde_json::from_str(text).map_err(malformed)
}

fn to_base64<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&BASE64_STANDARD.encode(bytes))
}

fn from_base64<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    BASE64_STANDARD.decode(String::deserialize(deserializer)?).map_err(de::Error::custom)
}

impl KeyspaceSettings {
    /// Whether a manifest without a keyspace means this one.
    fn is_implied(&self) -> bool {
        *self == Self::default()
    }
}

impl Default for KeyspaceSettings {
    fn default() -> Self {
        KeyspaceSettings { name: DEFAULT_KEYSPACE.to_owned(), max_rate: 0, max_bytes: 0 }
    }
}

impl Part {
    pub(crate) fn files(&self) -> impl Iterator<Item = &FileSum> {
        [&self.file].into_iter().chain(&self.outcomes)
    }

    pub(crate) fn holds(&self, slot: u32) -> bool {
        self.slots.iter().any(|[start, end]| (*start..*end).contains(&slot))
    }

    pub(crate) fn digests(&self) -> Digests {
        let digest = |sum: &SlotSum| Digest { rows: sum.rows, bytes: sum.bytes, hash: sum.hash.0 };
        self.digests.iter().map(|sum| (sum.slot, digest(sum))).collect()
    }
}

impl SlotSum {
    pub(crate) fn of((slot, Digest { rows, bytes, hash }): (u32, Digest)) -> Self {
        SlotSum { slot, rows, bytes, hash: Checksum(hash) }
    }
}

impl Totals {
    pub(crate) fn of(digests: &Digests) -> Self {
        let (mut totals, mut hasher) = (Totals::default(), Xxh3::new());
        for (slot, digest) in digests {
            totals.rows = totals.rows.saturating_add(digest.rows);
            totals.bytes = totals.bytes.saturating_add(digest.bytes);
            for number in [u64::from(*slot), digest.rows, digest.bytes, digest.hash] {
                hasher.update(&number.to_le_bytes());
            }
        }
        Totals { checksum: Checksum(hasher.digest()), ..totals }
    }
}

impl fmt::Display for Checksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl From<Checksum> for String {
    fn from(checksum: Checksum) -> Self {
        checksum.to_string()
    }
}

impl TryFrom<String> for Checksum {
    type Error = std::num::ParseIntError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        u64::from_str_radix(&text, 16).map(Checksum)
    }
}

#[cfg(test)]
mod tests;
