//! The row that lists an object's stored indexes: its layout, and then each [`Record`], all encoded as keys.
//!
//! Its key and those of the trees begin like those of the object's tables, so every version deletes them with the
//! object. They go on with a byte that begins no table's name. The catalog comes last, so a rollback, which converts
//! from the last key to the first, reaches it before the tables.

use super::build::{TIMER, is_sweep};
use super::{IndexDefinition, tree::Tree};
use crate::object::rows::{self, Address};
use crate::storage::{Key, KeyBytes};
use crate::{Buffer, Context, ConvertFn, Failure, MAX_KEY_LEN, QueryContext, Row, codes};

/// Ends the keys of catalogs and of sweeps. The host's check before a switch skips these rows.
pub(super) const SUFFIX: &[u8] = b"\xffraftkv:indexes";
const TREES: u8 = 0xfe;
/// A step is asked whether it converts a table by a row of the table that has this before its name.
pub(in crate::object) const PROBE: char = '$';

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Ready = 0,
    /// It has the rows before the cursor.
    Building = 1,
    /// Its nodes from the cursor on are still to be deleted.
    Discarded = 2,
}

/// One stored index.
pub(super) struct Record {
    id: u32,
    table: String,
    signature: Vec<u8>,
    pub(super) stage: Stage,
    pub(super) cursor: Vec<u8>,
}

impl Record {
    pub(super) fn is_of(&self, index: &IndexDefinition) -> bool {
        self.stage != Stage::Discarded
            && self.table == index.table
            && self.signature == index.signature()
    }

    /// Whether a write of this key has to update it.
    pub(super) fn covers(&self, key: &[u8]) -> bool {
        self.stage == Stage::Ready || key < &self.cursor[..]
    }

    pub(super) fn discard(&mut self) {
        if self.stage != Stage::Discarded {
            (self.stage, self.cursor) = (Stage::Discarded, Vec::new());
        }
    }

    pub(super) fn tree(&self, object: Address<'_>) -> Result<Tree, Failure> {
        let mut prefix = object.tables()?;
        (TREES, self.id).encode_key(&mut prefix);
        Ok(Tree { prefix })
    }
}

#[derive(Default)]
pub(super) struct Catalog {
    pub(super) records: Vec<Record>,
    /// Empty if there is no row.
    stored: Vec<u8>,
}

impl Catalog {
    /// Reads it, and discards each index that this version cannot trust or does not keep.
    pub(super) fn load(
        context: &QueryContext<'_>,
        object: Address<'_>,
        declared: &[IndexDefinition],
        is_sealed: bool,
    ) -> Result<Self, Failure> {
        let Some(row) = context.get(&key(object)?) else { return Ok(Self::default()) };
        let keeps = |record: &Record| is_sealed && declared.iter().any(|index| record.is_of(index));
        Self::decode(&row, context.layout, &keeps).ok_or_else(|| {
            Failure::new(codes::UNREADABLE, "the list of the object's indexes cannot be read")
        })
    }

    pub(super) fn find(&mut self, index: &IndexDefinition) -> Option<&mut Record> {
        self.records.iter_mut().find(|record| record.is_of(index))
    }

    /// Begins the declared indexes that it lacks, unless a rollback would discard them again.
    pub(super) fn add_missing(
        &mut self,
        context: &QueryContext<'_>,
        object: Address<'_>,
        declared: &[IndexDefinition],
    ) -> Result<(), Failure> {
        for index in declared {
            if self.find(index).is_some() || context.view().is_some_and(|view| view.is_retreating())
            {
                continue;
            }
            let is_empty = !crate::gradual::has_rows(context, &object.table(index.table)?);
            self.records.push(Record {
                id: self.records.last().map_or(0, |last| last.id + 1),
                table: index.table.to_owned(),
                signature: index.signature(),
                stage: if is_empty { Stage::Ready } else { Stage::Building },
                cursor: Vec::new(),
            });
        }
        Ok(())
    }

    /// Writes it if it has changed, and sets the timer if work is left.
    pub(super) fn store(
        &mut self,
        context: &Context<'_>,
        object: Address<'_>,
    ) -> Result<(), Failure> {
        let row = if self.records.is_empty() { Vec::new() } else { self.encode(context.layout) };
        if row != self.stored {
            match row.is_empty() {
                true => context.delete(&key(object)?),
                false => rows::put(context, &key(object)?, &row)?,
            }
            self.stored = row;
        }
        // A sweep follows each conversion.
        if self.records.iter().any(|record| record.stage != Stage::Ready)
            && context.view().is_none()
            && object.scope.due(context, TIMER)?.is_none()
        {
            object.scope.set(context, TIMER, context.time_ms())?;
        }
        Ok(())
    }

    fn decode(row: &[u8], layout: u32, keeps: &dyn Fn(&Record) -> bool) -> Option<Self> {
        let (bytes, mut records) = (&mut &row[..], Vec::new());
        // The steps of an SDK without indexes leave the number as it was.
        let is_current = u32::decode_key(bytes)? == layout;
        while !bytes.is_empty() {
            let (id, table, signature, cursor) = Key::decode_key(bytes)?;
            let stages = [Stage::Ready, Stage::Building, Stage::Discarded];
            let stage = *stages.get(usize::from(u8::decode_key(bytes)?))?;
            let mut record = Record { id, table, signature, stage, cursor };
            if !is_current || !keeps(&record) {
                record.discard();
            }
            records.push(record);
        }
        Some(Self { records, stored: row.to_vec() })
    }

    fn encode(&self, layout: u32) -> Vec<u8> {
        let mut row = layout.to_be_bytes().to_vec();
        for Record { id, table, signature, stage, cursor } in &self.records {
            (id, table, signature, cursor).encode_key(&mut row);
            row.push(*stage as u8);
        }
        row
    }
}

/// The keys of nodes are shorter, so this checks them too.
fn key(object: Address<'_>) -> Result<Buffer, Failure> {
    let mut key = object.tables()?;
    key.extend_from_slice(SUFFIX);
    if key.len() > MAX_KEY_LEN {
        return Err(Failure::new(codes::TOO_LONG, "the object's key is too long for its indexes"));
    }
    Ok(key)
}

/// The value of a catalog or a sweep after a step. None for any other row.
pub(crate) fn convert(row: Row<'_>, step: ConvertFn, [from, to]: [u32; 2]) -> Option<Vec<u8>> {
    let tables = row.key.strip_suffix(SUFFIX)?;
    if is_sweep(row.key) {
        return Some(Vec::new());
    }
    let key_of = |table: &str| {
        let mut key = tables.to_vec();
        format!("{PROBE}{table}").encode_key(&mut key);
        key
    };
    // The key of a table's row may have the same end.
    let (key, added) = (key_of(""), String::decode_key(&mut tables.get(1..)?)?);
    rows::split("", &key)
        .or_else(|| rows::split(&added, &key))
        .filter(|(.., rest)| rest.is_empty())?;
    let keeps = |record: &Record| {
        matches!(step(Row { key: &key_of(&record.table), value: b"false" }), Ok(None))
    };
    Some(Catalog::decode(row.value, from, &keeps)?.encode(to))
}
