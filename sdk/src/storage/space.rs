//! A collection's key range: the keys that begin with its kind and its name.

use super::{Key, KeyBytes, Value};
use crate::{Buffer, Context, Failure, MAX_KEY_LEN, MAX_VALUE_LEN, QueryContext, Row, codes};

/// The first byte of a collection's keys.
#[derive(Clone, Copy, Debug)]
#[repr(u8)]
pub(super) enum Kind {
    Map = 1,
    Counter = 2,
    Index = 3,
    Queue = 4,
    Agenda = 5,
}

/// The first byte of all keys of `per_key` collections.
const PER_KEY: u8 = 6;

/// Appends the bytes that come before a collection's kind.
type Scope = fn(&QueryContext<'_>, &mut Vec<u8>);

fn routing_key_scope(context: &QueryContext<'_>, prefix: &mut Vec<u8>) {
    prefix.push(PER_KEY);
    context.key().as_slice().encode_key(prefix);
}

/// The routing keys that have rows in `per_key` collections of this slot, in byte order. It scans all
/// those rows, and is meant for migrations: visit each key with [`with_key`](QueryContext::with_key).
///
/// # Errors
/// [`codes::UNREADABLE`] if a stored key is not in the layout of [`storage`](crate::storage).
pub fn routing_keys(context: &QueryContext<'_>) -> Result<Vec<Vec<u8>>, Failure> {
    let unreadable = || Failure::new(codes::UNREADABLE, "a stored routing key cannot be read");
    let mut keys = Vec::new();
    let mut rows = context.scan().prefix(&[PER_KEY]).rows();
    while let Some(row) = rows.next_row() {
        let key = Vec::<u8>::decode_key(&mut &row.key[1..]).ok_or_else(unreadable)?;
        if keys.last() != Some(&key) {
            keys.push(key);
        }
    }
    Ok(keys)
}

/// Whether a routing key is among the [`routing_keys`].
pub(crate) fn has_rows(context: &QueryContext<'_>, key: &[u8]) -> bool {
    let mut prefix = vec![PER_KEY];
    key.encode_key(&mut prefix);
    context.scan().prefix(&prefix).rows().next_row().is_some()
}

/// The keys of one collection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Space {
    kind: Kind,
    name: &'static str,
    /// A function and not a flag, so that a module imports `key` only if it has such a collection.
    scope: Option<Scope>,
}

impl Space {
    pub(super) const fn new(kind: Kind, name: &'static str) -> Self {
        Self { kind, name, scope: None }
    }

    pub(super) const fn per_key(kind: Kind, name: &'static str) -> Self {
        Self { kind, name, scope: Some(routing_key_scope) }
    }

    /// The beginning of all keys of the collection. It may be too long to be a key.
    pub(super) fn prefix(&self, context: &QueryContext<'_>) -> Buffer {
        let mut prefix = Buffer::new();
        if let Some(scope) = self.scope {
            scope(context, &mut prefix);
        }
        prefix.push(self.kind as u8);
        self.name.encode_key(&mut prefix);
        prefix
    }

    /// The stored key of the collection's own row: its prefix alone.
    pub(super) fn head(&self, context: &QueryContext<'_>) -> Result<Buffer, Failure> {
        let prefix = self.prefix(context);
        self.check(&prefix)?;
        Ok(prefix)
    }

    /// The stored key of `key`.
    pub(super) fn key(
        &self,
        context: &QueryContext<'_>,
        key: &(impl KeyBytes + ?Sized),
    ) -> Result<Buffer, Failure> {
        let mut bytes = self.prefix(context);
        key.encode_key(&mut bytes);
        self.check(&bytes)?;
        Ok(bytes)
    }

    /// Checks the length of a stored key.
    pub(super) fn check(&self, key: &[u8]) -> Result<(), Failure> {
        if key.len() <= MAX_KEY_LEN {
            return Ok(());
        }
        let message = format!("a key of `{}` has {} bytes, too many", self.name, key.len());
        Err(Failure::new(codes::TOO_LONG, message))
    }

    pub(super) fn get<V: Value>(
        &self,
        context: &QueryContext<'_>,
        key: &[u8],
    ) -> Result<Option<V>, Failure> {
        let stored = context.get(key);
        stored.map(|bytes| self.read_value(&bytes)).transpose()
    }

    pub(super) fn put(
        &self,
        context: &Context<'_>,
        key: &[u8],
        value: &impl Value,
    ) -> Result<(), Failure> {
        context.put(key, &self.write_value(value)?);
        Ok(())
    }

    /// The rest of a stored key after the collection's prefix, for any routing key.
    pub(super) fn strip_prefix<'k>(&self, mut key: &'k [u8]) -> Option<&'k [u8]> {
        if self.scope.is_some() {
            key = key.strip_prefix(&[PER_KEY])?;
            Vec::<u8>::decode_key(&mut key)?;
        }
        key = key.strip_prefix(&[self.kind as u8])?;
        (Vec::<u8>::decode_key(&mut key)? == self.name.as_bytes()).then_some(key)
    }

    /// The changed value of a stored row, if it is one of the collection.
    pub(super) fn convert<A: Value, B: Value>(
        &self,
        row: Row<'_>,
        change: impl FnOnce(A) -> Result<B, Failure>,
    ) -> Result<Option<Vec<u8>>, Failure> {
        if self.strip_prefix(row.key).is_none() {
            return Ok(None);
        }
        Ok(Some(self.write_value(&change(self.read_value(row.value)?)?)?.to_vec()))
    }

    #[inline]
    fn write_value(&self, value: &impl Value) -> Result<Buffer, Failure> {
        let mut bytes = Buffer::new();
        value.encode_value(&mut bytes).map_err(|problem| {
            Failure::new(codes::UNWRITABLE, format!("a value of `{}`: {problem}", self.name))
        })?;
        if bytes.len() > MAX_VALUE_LEN {
            let message = format!("a value of `{}` has {} bytes, too many", self.name, bytes.len());
            return Err(Failure::new(codes::TOO_LONG, message));
        }
        Ok(bytes)
    }

    /// Reads what follows the prefix in a stored key.
    pub(super) fn read_key<K: Key>(&self, mut bytes: &[u8]) -> Result<K, Failure> {
        let key = K::decode_key(&mut bytes);
        key.filter(|_| bytes.is_empty()).ok_or_else(|| self.unreadable("a key", "another type"))
    }

    pub(super) fn read_value<V: Value>(&self, bytes: &[u8]) -> Result<V, Failure> {
        V::decode_value(bytes).map_err(|problem| self.unreadable("a value", &problem))
    }

    pub(super) fn unreadable(&self, what: &str, problem: &str) -> Failure {
        let message = format!("{what} stored in `{}` cannot be read: {problem}", self.name);
        Failure::new(codes::UNREADABLE, message)
    }
}
