//! Detects whether JSON input comes from RaftKV, etcd or Consul.
//!
//! All three formats have the fields `key` and `value`, but differ in which of them are base64. Records are
//! held back until one of them shows the format. If none of the first batch does, the user has to name it.

use super::{
    BATCH_BYTES, BATCH_KEYS,
    record::{Cell, Emit, FLAGS, Fields, NAMESPACE, PARTITION, VALUE},
    report::{
        Fault, ImportFormat,
        ImportFormat::{Consul, Etcd, Json},
    },
};

/// A record's container.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Within {
    Nothing,
    Array,
    /// The list `kvs` of etcd's answer.
    EtcdAnswer,
}

pub(super) struct Detector<'a> {
    format: Option<ImportFormat>,
    is_given: bool,
    held: Vec<(Fields, Within)>,
    held_bytes: usize,
    /// The Consul namespace and partition of the first record.
    scope: Option<[Option<Cell>; 2]>,
    emit: Emit<'a>,
}

impl<'a> Detector<'a> {
    pub(super) fn new(format: Option<ImportFormat>, emit: Emit<'a>) -> Self {
        let is_given = format.is_some();
        Detector { format, is_given, held: Vec::new(), held_bytes: 0, scope: None, emit }
    }

    pub(super) fn push(&mut self, fields: Fields, within: Within) -> Result<(), Fault> {
        self.format = self.format.or_else(|| evidence(&fields, within));
        self.held_bytes += fields.bytes();
        self.held.push((fields, within));
        match self.format {
            Some(format) => self.release(format),
            None if self.held.len() < BATCH_KEYS && self.held_bytes < BATCH_BYTES => Ok(()),
            None => Err(self.ambiguity()),
        }
    }

    /// Ends the input, and returns its format if known.
    pub(super) fn finish(mut self) -> Result<Option<ImportFormat>, Fault> {
        // An empty string is the same in base64.
        let is_empty = |fields: &Fields| fields.get(VALUE) == Some(&Cell::Text(String::new()));
        if !self.held.iter().all(|(fields, _)| is_empty(fields)) {
            return Err(self.ambiguity());
        }
        self.release(Json)?;
        Ok(self.format)
    }

    fn release(&mut self, format: ImportFormat) -> Result<(), Fault> {
        self.held_bytes = 0;
        for (fields, within) in self.held.drain(..) {
            let own = match within {
                Within::EtcdAnswer => Etcd,
                Within::Nothing if !self.is_given && fields.owner().is_none() => Json,
                _ => format,
            };
            if own != format {
                let problem = format!("it has the format {own}, but the input is read as {format}");
                return Err(fields.place.fault(problem));
            }
            let scope = [NAMESPACE, PARTITION].map(|name| fields.get(name).cloned());
            if format == Consul && *self.scope.get_or_insert_with(|| scope.clone()) != scope {
                return Err(fields.place.fault(
                    "its namespace or partition is not that of the first record, so keys could \
                     replace each other: export one at a time",
                ));
            }
            (self.emit)(fields.decode(format)?)?;
        }
        Ok(())
    }

    /// The error for an ambiguous format. Requires at least one held record.
    fn ambiguity(&self) -> Fault {
        let (first, _) = &self.held[0];
        first.place.fault(match first.get(VALUE) {
            None => {
                "the keys have no values, as after `etcdctl get --keys-only`: export them again, or \
                 add `--format etcd` to store empty values"
            }
            Some(_) => {
                "the values may be text or base64: add `--format json` to store them as they are, or \
                 `--format consul` to decode them (`--format etcd` decodes the keys too)"
            }
        })
    }
}

/// The format that a record identifies, if any.
fn evidence(fields: &Fields, within: Within) -> Option<ImportFormat> {
    let owner = if within == Within::EtcdAnswer { Some(Etcd) } else { fields.owner() };
    match owner {
        Some(Etcd) if fields.get(VALUE).is_none() => None,
        // Consul always writes flags. Its other fields have names that anyone might use.
        Some(Consul) if fields.get(FLAGS).is_none() && fields.has_base64_value() => None,
        // Consul also takes an array without flags.
        None if within == Within::Array && fields.has_base64_value() => None,
        owner => Some(owner.unwrap_or(Json)),
    }
}
