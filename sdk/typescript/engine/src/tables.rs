//! The rows of `../src/table.ts`. Keys arrive as checked JSON, and values as they are.
//!
//! Nothing here stays borrowed while JavaScript runs, since a value's getter may use the table.

mod cursor;
mod held;

use std::cell::{Cell, RefCell};

use raft_kv_sdk::object::__private as sdk;
use raft_kv_sdk::{Failure, codes};
use serde_json::value::RawValue;

pub use self::cursor::rows;
pub use self::held::new_scan;
use self::held::{Held, Row, Scan};
use crate::codec::{Codec, Loss, Marks};
use crate::js::{Js, Result, Thrown};
use crate::object::{self, TableKey};
use crate::unknown::{self, MAY_HAVE_DROPPED, Owner};
use crate::{key, program, script};

thread_local! {
    static TABLES: RefCell<Vec<&'static Table>> = const { RefCell::new(Vec::new()) };
}

pub struct Table {
    place: usize,
    declared: &'static program::Table,
    key: Codec,
    value: Codec,
    held: RefCell<Held>,
    /// Counts writes, so that a cursor can tell that its page is out of date.
    writes: Cell<u64>,
}

impl Table {
    pub fn at(place: &Js) -> &'static Self {
        TABLES.with_borrow(|tables| tables[place.place()])
    }

    fn parse_key(&self, json: &str) -> Result<TableKey> {
        TableKey::new(self.place, json)
            .ok_or_else(|| Thrown::type_error(&format!("{json:.100} cannot be a table's key")))
    }

    /// Checks a stored key. `None` if the call has failed. An unwanted key may come as `undefined`.
    #[inline(always)]
    fn read_key(&self, bytes: &[u8], is_wanted: bool) -> Result<Option<Js>> {
        let mut rest = bytes;
        if let Some(key) = key::read(self.key.plan, &mut rest, is_wanted)
            && rest.is_empty()
        {
            return Ok(Some(key));
        }
        rest = bytes;
        let Some(key) = key::decode(&self.declared.key, &mut rest).filter(|_| rest.is_empty())
        else {
            let message = format!("a key of the table {} has another type", self.declared.name);
            sdk::fail(Failure::new(codes::UNREADABLE, message));
            return Ok(None);
        };
        self.key.decode(key.to_string().as_bytes(), Loss::Refused).map(Some)
    }

    /// Each read of a row gives the same object.
    #[inline(always)]
    fn shared(&self, key: &[u8], scan: Scan) -> Option<Js> {
        self.held.borrow_mut().value(key, scan)
    }

    /// Decodes a row that is not `shared`. `None` if the call has failed.
    fn read(&self, key: &[u8], json: &[u8], scan: Scan) -> Result<Option<Js>> {
        let mut marks = Marks::new();
        let (marks, value) = match self.value.plan.read(json, Loss::Allowed, Some(&mut marks)) {
            Some(value) => (marks, value),
            None if serde_json::from_slice::<&RawValue>(json).is_err() => {
                // The SDK fails the call in its own words.
                object::table(self.place).get(&TableKey::stored(key));
                return Ok(None);
            }
            None => {
                let value = self.value.read.call(&[Js::string(json)])?;
                MAY_HAVE_DROPPED.set(true);
                (Marks::of(&value), value)
            }
        };
        if MAY_HAVE_DROPPED.take() {
            unknown::note(&value, json, (Owner::Table(self.place), key))?;
        }
        if value.is_object() {
            self.held.borrow_mut().add(Row::new(key, json, value.clone(), marks), scan);
        }
        Ok(Some(value))
    }

    #[inline(always)]
    fn value(&self, key: &[u8], json: &[u8], scan: Scan) -> Result<Option<Js>> {
        self.shared(key, scan).map_or_else(|| self.read(key, json, scan), |value| Ok(Some(value)))
    }

    /// The pair of a key and its value.
    pub fn entry(&self, key: &[u8], json: &[u8], scan: Scan) -> Result<Option<Js>> {
        let Some(first) = self.read_key(key, true)? else { return Ok(None) };
        Ok(self.value(key, json, scan)?.map(|value| Js::array(&[first, value])))
    }

    fn write(&self, key: &TableKey, value: &Js) -> Result {
        let mut marks = Marks::new();
        let (json, marks) = match self.value.plan.write(value, Some(&mut marks)) {
            Some(json) => (json, marks),
            None => (self.value.encode_slowly(value)?, Marks::of(value)),
        };
        let rewrite = |json: &str| script::hook("rewriteRow", (self.place, json));
        let merged = unknown::keep(value, &json, (Owner::Table(self.place), key.bytes()), &rewrite);
        sdk::insert(&self.declared.name, key, merged.as_ref().unwrap_or(&json));
        let row =
            value.is_object().then(|| Row::new(key.bytes(), json.as_bytes(), value.clone(), marks));
        self.change().replace(key.bytes(), row);
        Ok(Js::UNDEFINED)
    }

    fn change(&self) -> std::cell::RefMut<'_, Held> {
        self.writes.set(self.writes.get() + 1);
        self.held.borrow_mut()
    }

    /// Compares only the members that would be stored. A value that is not of its type counts as edited.
    fn is_edited(&self, value: &Js, stored: &[u8]) -> Result<bool> {
        let Ok(json) = self.value.encode(value).map_err(Thrown::catch) else { return Ok(true) };
        Ok(json.as_bytes() != stored
            && json != self.value.encode(&self.value.decode(stored, Loss::Allowed)?)?)
    }
}

/// Adds the next table of the declaration.
pub fn add([key, value]: &[Js; 2]) -> Result {
    let place = TABLES.with_borrow(Vec::len);
    let table = Table {
        place,
        declared: &program::get().tables[place],
        key: Codec::new(key.clone())?,
        value: Codec::new(value.clone())?,
        held: RefCell::default(),
        writes: Cell::new(0),
    };
    TABLES.with_borrow_mut(|tables| tables.push(Box::leak(Box::new(table))));
    Ok(Js::number(place as f64))
}

fn locate(table: &Js, key: &Js) -> Result<(&'static Table, TableKey)> {
    let table = Table::at(table);
    Ok((table, table.parse_key(&key.text())?))
}

pub fn get([table, key]: &[Js; 2]) -> Result {
    let (table, key) = locate(table, key)?;
    if let Some(value) = table.shared(key.bytes(), None) {
        return Ok(value);
    }
    let Some(json) = sdk::row(&table.declared.name, &key) else { return Ok(Js::UNDEFINED) };
    Ok(table.read(key.bytes(), &json, None)?.unwrap_or(Js::UNDEFINED))
}

pub fn has([table, key]: &[Js; 2]) -> Result {
    let (table, key) = locate(table, key)?;
    Ok(Js::boolean(object::table(table.place).contains(&key)))
}

pub fn set([table, key, value]: &[Js; 3]) -> Result {
    let (table, key) = locate(table, key)?;
    table.write(&key, value)
}

pub fn delete([table, key]: &[Js; 2]) -> Result {
    let (table, key) = locate(table, key)?;
    table.change().replace(key.bytes(), None);
    Ok(Js::boolean(object::table(table.place).remove(&key)))
}

pub fn clear([table]: &[Js; 1]) -> Result {
    let table = Table::at(table);
    *table.change() = Held::default();
    object::table(table.place).clear();
    Ok(Js::UNDEFINED)
}

pub fn count([table]: &[Js; 1]) -> Result {
    let mut count = 0.0;
    sdk::scan::<TableKey>(&Table::at(table).declared.name, .., (false, 0), |_, _| {
        count += 1.0;
        true
    });
    Ok(Js::number(count))
}

/// Stores the rows that the call has edited. Before each, `check` throws if the call may not write.
pub fn store_edits([table, check]: &[Js; 2]) -> Result {
    let (table, mut next) = (Table::at(table), 0);
    loop {
        let Some(row) = table.held.borrow().next_touched(&mut next) else { break };
        if table.is_edited(&row.value, row.json())? {
            check.call(&[])?;
            table.write(&TableKey::stored(row.key()), &row.value)?;
        }
    }
    Ok(Js::UNDEFINED)
}
