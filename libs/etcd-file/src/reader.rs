//! Checks a file, and gives out its history and its [`Contents`].

use std::{
    fs::File,
    io::{self, BufReader, Read, Seek},
};

use digest_io::IoWrapper;
use prost::{Message, bytes::Bytes};
use raft_kv_plugin_etcd::protocol::{KeyValue, Position};
use sha2::{Digest, Sha256};

use crate::{
    Error,
    bolt::{Database, Rows},
    error::damaged,
    schema::*,
};

/// Every page size is a multiple of this, so a file's length tells whether it has a checksum.
const SECTOR_BYTES: u64 = 512;
/// etcd has about ten.
const MAX_BUCKETS: usize = 64;

/// A snapshot, or the `member/snap/db` of a stopped etcd, that has passed all checks.
pub struct Reader {
    /// All but the changes.
    pub contents: Contents,
    /// The hash of the database, also if the file does not have it.
    pub sha256: [u8; 32],
    /// Without one, damage within a key or a value does not show.
    pub has_checksum: bool,
    /// The number of changes.
    pub change_count: u64,
    /// The encoded length of their pairs.
    pub change_bytes: u64,
    database: Database,
    history: Bytes,
}

impl Reader {
    /// Checks the checksum, each page and row, and that no change after the compaction is missing.
    pub fn open(file: File) -> Result<Self, Error> {
        let length = file.metadata()?.len();
        let database = Database::open(file, length)?;
        let sha256 = check_sum(&database.file, length)?;
        let buckets: Vec<_> = database.buckets().take(MAX_BUCKETS + 1).collect::<Result<_, _>>()?;
        let find = |wanted: &str| {
            let found = buckets.iter().find(|(name, _)| name == wanted.as_bytes());
            found.map(|(_, bucket)| bucket.clone())
        };
        let history =
            find(HISTORY).filter(|_| buckets.len() <= MAX_BUCKETS).ok_or(Error::Foreign)?;
        let mut contents = Contents { compacted: -1, ..Contents::default() };
        for name in [META, LEASES, AUTH, USERS, ROLES] {
            let bucket = find(name).ok_or_else(|| damaged(format!("it has no bucket {name}")))?;
            for row in database.rows(bucket) {
                let malformed = || damaged(format!("a row of the bucket {name} is malformed"));
                add_row(&mut contents, name, row?).ok_or_else(malformed)?;
            }
        }
        let (mut change_count, mut change_bytes) = (0, 0);
        let mut last = Position::start_of(contents.compacted.max(1));
        for change in changes(database.rows(history.clone()), contents.compacted) {
            let (position, pair) = change?;
            if position.revision > contents.compacted {
                let next = Position { ordinal: last.ordinal.saturating_add(1), ..last };
                if position != next && position != Position::after(last.revision) {
                    let revision = position.revision;
                    return Err(damaged(format!("changes are missing up to revision {revision}")));
                }
                last = position;
            }
            change_count += 1;
            change_bytes += pair.encoded_len() as u64;
        }
        contents.revision = last.revision;
        let has_checksum = length % SECTOR_BYTES == CHECKSUM_BYTES;
        Ok(Reader { contents, sha256, has_checksum, change_count, change_bytes, database, history })
    }

    /// The changes in order. A deletion has only its key and `mod_revision`.
    ///
    /// Those up to the compaction have gaps. They can include replaced versions, and deletions of absent keys.
    pub fn changes(&self) -> impl Iterator<Item = Result<(Position, KeyValue), Error>> + Send {
        changes(self.database.rows(self.history.clone()), self.contents.compacted)
    }
}

fn check_sum(mut file: &File, length: u64) -> Result<[u8; 32], Error> {
    let (mut hasher, mut stored) =
        (IoWrapper(Sha256::new()), vec![0; (length % SECTOR_BYTES) as usize]);
    file.rewind()?;
    let database = file.take(length - stored.len() as u64);
    io::copy(&mut BufReader::with_capacity(1 << 20, database), &mut hasher)?;
    file.read_exact(&mut stored)?;
    let sum: [u8; 32] = hasher.0.finalize().into();
    if stored.is_empty() || stored == sum {
        Ok(sum)
    } else {
        Err(damaged("its SHA-256 checksum does not match"))
    }
}

fn add_row(contents: &mut Contents, bucket: &str, (key, value): (Bytes, Bytes)) -> Option<()> {
    match (bucket, &key[..]) {
        (META, COMPACTION_BEGUN | COMPACTION_DONE) => {
            contents.compacted = contents.compacted.max(position_of(&value)?.revision);
        }
        (AUTH, AUTH_ENABLED) => {
            matches!(value[..], [0 | 1]).then_some(())?;
            contents.is_auth_enabled = value[0] == 1;
        }
        (AUTH, AUTH_REVISION) => {
            contents.auth_revision = u64::from_be_bytes(value[..].try_into().ok()?);
        }
        (LEASES, id) => {
            let lease = Lease::decode(value).ok().filter(|lease| lease.id.to_be_bytes() == id)?;
            contents.leases.insert(lease.id, lease.ttl);
        }
        (USERS | ROLES, name) => {
            Named::decode(&value[..]).ok().filter(|named| named.name == name)?;
            let rows = if bucket == USERS { &mut contents.users } else { &mut contents.roles };
            rows.push(Bytes::copy_from_slice(&value));
        }
        _ => {}
    }
    Some(())
}

fn changes(
    rows: Rows<'_>,
    compacted: i64,
) -> impl Iterator<Item = Result<(Position, KeyValue), Error>> {
    let decode = move |(key, value): (Bytes, Bytes)| {
        let position = position_of(&key).ok_or_else(|| damaged("a revision is malformed"))?;
        // `etcdutl snapshot restore --bump-revision` leaves an empty row at the new revision.
        if value.is_empty() && position.revision <= compacted {
            return Ok(None);
        }
        let malformed =
            || damaged(format!("a change of revision {} is malformed", position.revision));
        change_of(&key, value).ok_or_else(malformed).map(Some)
    };
    rows.filter_map(move |row| row.and_then(decode).transpose())
}
