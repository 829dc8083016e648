//! Commands and queries.

use super::reader::{Reader, check_flags};
use super::{Atomic, Malformed};

const PUT: u8 = 1;
const DELETE: u8 = 2;
const COMPARE_AND_DELETE: u8 = 3;
const INCREMENT: u8 = 4;
const ATOMIC: u8 = 5;
const INCREMENT_WITH_TTL: u8 = 6;
const PUT_KEEPING_TTL: u8 = 7;
pub(super) const GET: u8 = 16;
const SCAN: u8 = 17;
const EXPIRING: u8 = 18;
const SCAN_WITH_TTLS: u8 = 19;

/// Flag of a put: an expected version follows.
const HAS_EXPECTED: u8 = 1;

/// Flag of a put: a time to live follows.
const HAS_TTL: u8 = 2;

/// Flag of a scan: the rest is the key to begin after.
const HAS_AFTER: u8 = 1;

/// A write, replicated through the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command<'a> {
    /// Sets a key.
    Put(Put<'a>),
    /// Removes a key.
    Delete {
        /// The key to remove.
        key: &'a [u8],
        /// The version that the key must have now.
        expected: Option<u64>,
    },
    /// Adds to a key's numeric value.
    Increment {
        /// The key.
        key: &'a [u8],
        /// The amount to add.
        delta: i64,
    },
    /// An atomic batch of operations.
    Atomic(Atomic<'a>),
    /// An increment that gives the key a TTL if it creates the key.
    IncrementWithTtl {
        /// The key.
        key: &'a [u8],
        /// The amount to add.
        delta: i64,
        /// A new key expires this many milliseconds after the replicated time of the increment.
        ttl_ms: u64,
    },
    /// Sets a key. A live key keeps its deadline, and a new one has none.
    PutKeepingTtl {
        /// The key to set.
        key: &'a [u8],
        /// Its new value.
        value: &'a [u8],
        /// As [`Put::expected`].
        expected: Option<u64>,
    },
}

/// Sets a key, unconditionally or only if it has the expected version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Put<'a> {
    /// The key to set.
    pub key: &'a [u8],
    /// Its new value.
    pub value: &'a [u8],
    /// The version that the key must have now; [`NONE`](super::version::NONE): it must have no value.
    pub expected: Option<u64>,
    /// The value expires this many milliseconds after the replicated time of the put.
    pub ttl_ms: Option<u64>,
}

impl<'a> Put<'a> {
    /// The fast path of [`Command::decode`], for a put with neither an expected version nor a TTL.
    /// Returns `None` for any other input.
    #[inline(always)]
    pub(crate) fn decode_plain(bytes: &'a [u8]) -> Option<Self> {
        let [PUT, 0, rest @ ..] = bytes else { return None };
        let (key_len, rest) = rest.split_first_chunk()?;
        let (key, value) = rest.split_at_checked(u32::from_le_bytes(*key_len) as usize)?;
        Some(Self { key, value, expected: None, ttl_ms: None })
    }

    /// Decodes the bytes after the tag.
    #[inline(always)]
    fn decode(mut reader: Reader<'a>, known_flags: u8) -> Result<Self, Malformed> {
        let flags = reader.u8("flags")?;
        check_flags(flags, known_flags)?;
        let expected = match flags & HAS_EXPECTED {
            0 => None,
            _ => Some(reader.u64("expected version")?),
        };
        let ttl_ms = match flags & HAS_TTL {
            0 => None,
            _ => Some(reader.u64("time to live")?),
        };
        let key_len = reader.u32("length of the key")?;
        let key = reader.bytes(key_len, "key")?;
        Ok(Self { key, value: reader.rest(), expected, ttl_ms })
    }
}

/// A read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Query<'a> {
    /// Reads a key's value.
    Get {
        /// The key to read.
        key: &'a [u8],
    },
    /// Reads a page of keys and values.
    Scan(Scan<'a>),
    /// Asks whether a live value may expire by a given time.
    Expiring {
        /// The time, in milliseconds since 1970.
        until_ms: u64,
    },
    /// Reads a page whose rows also have their TTLs.
    ScanWithTtls(Scan<'a>),
}

/// Reads the rows of a prefix in key order, up to the limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scan<'a> {
    /// The key prefix.
    pub prefix: &'a [u8],
    /// The keys come after this one: the last key of the page before.
    pub after: Option<&'a [u8]>,
    /// The maximum number of rows in the page.
    pub max_rows: u32,
    /// The maximum size of the whole response. The first row is returned even if it is larger, so
    /// that every page makes progress.
    pub max_bytes: u32,
}

impl<'a> Command<'a> {
    /// The key that it writes; `None` for an atomic command.
    #[must_use]
    pub const fn key(&self) -> Option<&'a [u8]> {
        match *self {
            Self::Put(Put { key, .. })
            | Self::PutKeepingTtl { key, .. }
            | Self::Delete { key, .. }
            | Self::Increment { key, .. }
            | Self::IncrementWithTtl { key, .. } => Some(key),
            Self::Atomic(_) => None,
        }
    }

    /// Appends the command to `bytes`.
    ///
    /// # Panics
    /// If the key has 4 GiB or more.
    pub fn encode_into(&self, bytes: &mut Vec<u8>) {
        bytes.reserve(self.encoded_len());
        match *self {
            Self::Put(Put { key, value, expected, ttl_ms }) => {
                let expected_flag = if expected.is_some() { HAS_EXPECTED } else { 0 };
                let ttl_flag = if ttl_ms.is_some() { HAS_TTL } else { 0 };
                bytes.extend_from_slice(&[PUT, expected_flag | ttl_flag]);
                for number in [expected, ttl_ms].into_iter().flatten() {
                    bytes.extend_from_slice(&number.to_le_bytes());
                }
                push_with_len(bytes, key);
                bytes.extend_from_slice(value);
            }
            Self::Delete { key, expected: None } => {
                bytes.push(DELETE);
                bytes.extend_from_slice(key);
            }
            Self::Delete { key, expected: Some(version) } => {
                bytes.push(COMPARE_AND_DELETE);
                bytes.extend_from_slice(&version.to_le_bytes());
                bytes.extend_from_slice(key);
            }
            Self::Increment { key, delta } => {
                bytes.push(INCREMENT);
                bytes.extend_from_slice(&delta.to_le_bytes());
                bytes.extend_from_slice(key);
            }
            Self::Atomic(atomic) => {
                bytes.push(ATOMIC);
                atomic.encode_into(bytes);
            }
            Self::IncrementWithTtl { key, delta, ttl_ms } => {
                bytes.push(INCREMENT_WITH_TTL);
                bytes.extend_from_slice(&delta.to_le_bytes());
                bytes.extend_from_slice(&ttl_ms.to_le_bytes());
                bytes.extend_from_slice(key);
            }
            Self::PutKeepingTtl { key, value, expected } => {
                let tag_at = bytes.len();
                Self::Put(Put { key, value, expected, ttl_ms: None }).encode_into(bytes);
                bytes[tag_at] = PUT_KEEPING_TTL;
            }
        }
    }

    /// How many bytes [`encode_into`](Self::encode_into) appends.
    #[must_use]
    pub const fn encoded_len(&self) -> usize {
        match self {
            Self::Put(Put { key, value, expected, ttl_ms }) => {
                let expected_len = if expected.is_some() { 8 } else { 0 };
                let ttl_len = if ttl_ms.is_some() { 8 } else { 0 };
                1 + 1 + expected_len + ttl_len + 4 + key.len() + value.len()
            }
            Self::Delete { key, expected: None } => 1 + key.len(),
            Self::Delete { key, expected: Some(_) } | Self::Increment { key, .. } => {
                1 + 8 + key.len()
            }
            Self::Atomic(atomic) => 1 + atomic.encoded_len(),
            Self::IncrementWithTtl { key, .. } => 1 + 8 + 8 + key.len(),
            &Self::PutKeepingTtl { key, value, expected } => {
                Self::Put(Put { key, value, expected, ttl_ms: None }).encoded_len()
            }
        }
    }

    /// Encodes the command into a new vector.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.encode_into(&mut bytes);
        bytes
    }

    /// Decodes a command.
    #[inline]
    pub fn decode(bytes: &'a [u8]) -> Result<Self, Malformed> {
        match bytes {
            [ATOMIC, rest @ ..] => Atomic::decode(Reader::new(rest)).map(Self::Atomic),
            _ => Self::decode_single(bytes),
        }
    }

    /// Any command but an atomic one. It is inlined, because fuel limits the length of an atomic command.
    #[inline(always)]
    pub(super) fn decode_single(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(bytes);
        match reader.u8("tag")? {
            PUT => Put::decode(reader, HAS_EXPECTED | HAS_TTL).map(Self::Put),
            PUT_KEEPING_TTL => {
                let Put { key, value, expected, .. } = Put::decode(reader, HAS_EXPECTED)?;
                Ok(Self::PutKeepingTtl { key, value, expected })
            }
            DELETE => Ok(Self::Delete { key: reader.rest(), expected: None }),
            COMPARE_AND_DELETE => {
                let expected = Some(reader.u64("expected version")?);
                Ok(Self::Delete { key: reader.rest(), expected })
            }
            INCREMENT => {
                let delta = reader.i64("number to add")?;
                Ok(Self::Increment { key: reader.rest(), delta })
            }
            INCREMENT_WITH_TTL => {
                let delta = reader.i64("number to add")?;
                let ttl_ms = reader.u64("time to live")?;
                Ok(Self::IncrementWithTtl { key: reader.rest(), delta, ttl_ms })
            }
            tag => Err(Malformed::UnknownTag(tag)),
        }
    }
}

impl<'a> Query<'a> {
    /// Appends the query to `bytes`.
    ///
    /// # Panics
    /// If the prefix has 4 GiB or more.
    pub fn encode_into(&self, bytes: &mut Vec<u8>) {
        bytes.reserve(self.encoded_len());
        match *self {
            Self::Get { key } => {
                bytes.push(GET);
                bytes.extend_from_slice(key);
            }
            Self::Scan(scan) | Self::ScanWithTtls(scan) => {
                let Scan { prefix, after, max_rows, max_bytes } = scan;
                bytes.push(if matches!(self, Self::Scan(_)) { SCAN } else { SCAN_WITH_TTLS });
                bytes.push(if after.is_some() { HAS_AFTER } else { 0 });
                bytes.extend_from_slice(&max_rows.to_le_bytes());
                bytes.extend_from_slice(&max_bytes.to_le_bytes());
                push_with_len(bytes, prefix);
                bytes.extend_from_slice(after.unwrap_or_default());
            }
            Self::Expiring { until_ms } => {
                bytes.push(EXPIRING);
                bytes.extend_from_slice(&until_ms.to_le_bytes());
            }
        }
    }

    /// How many bytes [`encode_into`](Self::encode_into) appends.
    #[must_use]
    pub const fn encoded_len(&self) -> usize {
        match self {
            Self::Get { key } => 1 + key.len(),
            Self::Scan(scan) | Self::ScanWithTtls(scan) => {
                let Scan { prefix, after, .. } = scan;
                let after_len = match after {
                    Some(after) => after.len(),
                    None => 0,
                };
                1 + 1 + 4 + 4 + 4 + prefix.len() + after_len
            }
            Self::Expiring { .. } => 1 + 8,
        }
    }

    /// Encodes the query into a new vector.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.encode_into(&mut bytes);
        bytes
    }

    /// Decodes a query.
    #[inline(always)]
    pub fn decode(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(bytes);
        match reader.u8("tag")? {
            GET => Ok(Self::Get { key: reader.rest() }),
            tag @ (SCAN | SCAN_WITH_TTLS) => {
                let flags = reader.u8("flags")?;
                check_flags(flags, HAS_AFTER)?;
                let max_rows = reader.u32("limit of rows")?;
                let max_bytes = reader.u32("limit of bytes")?;
                let prefix_len = reader.u32("length of the prefix")?;
                let prefix = reader.bytes(prefix_len, "prefix")?;
                let rest = reader.rest();
                if flags & HAS_AFTER == 0 && !rest.is_empty() {
                    return Err(Malformed::Trailing("prefix"));
                }
                let after = (flags & HAS_AFTER != 0).then_some(rest);
                let scan = Scan { prefix, after, max_rows, max_bytes };
                Ok(if tag == SCAN { Self::Scan(scan) } else { Self::ScanWithTtls(scan) })
            }
            EXPIRING => {
                let until_ms = reader.u64("time")?;
                match reader.is_empty() {
                    true => Ok(Self::Expiring { until_ms }),
                    false => Err(Malformed::Trailing("time")),
                }
            }
            tag => Err(Malformed::UnknownTag(tag)),
        }
    }
}

pub(super) fn push_with_len(bytes: &mut Vec<u8>, part: &[u8]) {
    let len = u32::try_from(part.len()).expect("keys are far shorter than 4 GiB");
    bytes.extend_from_slice(&len.to_le_bytes());
    bytes.extend_from_slice(part);
}
