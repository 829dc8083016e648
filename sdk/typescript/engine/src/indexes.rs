//! The SDK's indexes for `../src/indexes.ts`.

use std::ops::Bound;

use raft_kv_sdk::object::__private::{IndexDefinition, IndexMember, IndexReader, json_members};
use serde::Deserialize;
use serde_json::Value;

use crate::js::{Js, Result};
use crate::object::{Json, TableKey, table};
use crate::program;
use crate::tables::Table;

/// `IndexDescription` in the library.
#[derive(Clone, Deserialize)]
pub struct Declared {
    name: String,
    members: Vec<Member>,
}

#[derive(Clone, Deserialize)]
struct Member {
    name: String,
    time: bool,
    reversed: bool,
}

/// The indexes of a type.
pub fn definitions(tables: &[program::Table], of: &str) -> Vec<IndexDefinition> {
    let member = |Member { name, time, reversed }| IndexMember {
        name: name.leak(),
        is_time: time,
        is_reversed: reversed,
    };
    let mut all = Vec::new();
    for table in tables.iter().filter(|table| table.of == of) {
        for Declared { name, members } in table.indexes.clone() {
            let members = Vec::from_iter(members.into_iter().map(member)).leak();
            all.push(IndexDefinition::new(
                (table.name.clone().leak(), name.leak()),
                members,
                json_members,
            ));
        }
    }
    all
}

type Bounds = [Bound<Vec<Value>>; 2];

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Request {
    /// A key's JSON.
    Rank(String),
    Count(Bounds),
    Rows {
        bounds: Bounds,
        reverse: bool,
        offset: usize,
        limit: usize,
    },
}

/// Answers a request, with `undefined` if it is wrong or the SDK has failed the call.
pub fn read([place, name, request]: &[Js; 3]) -> Result {
    answer(place, &name.text(), &request.text()).unwrap_or(Ok(Js::UNDEFINED))
}

fn answer(place: &Js, name: &str, request: &str) -> Option<Result> {
    let (rows, place) = (Table::at(place), place.place());
    // This selects the type of the keys.
    table(place);
    let mut index = IndexReader::open(&program::get().tables[place].name, name)?;
    Some(match serde_json::from_str(request).ok()? {
        Request::Rank(key) => Ok(index
            .rank(&TableKey::new(place, &key)?)
            .map_or(Js::NULL, |rank| Js::number(rank as f64))),
        Request::Count(bounds) => {
            Ok(index.span(bounds).map(|span| Js::number((span.end - span.start) as f64))?)
        }
        Request::Rows { bounds, reverse, offset, limit } => {
            let (span, scan) = (index.span(bounds)?, crate::tables::new_scan());
            let entries = (0..span.end - span.start).skip(offset).take(limit).map(|at| {
                let at = if reverse { span.end - 1 - at } else { span.start + at };
                let (key, Json(row)) = index.row::<TableKey, Json>(at)?;
                rows.entry(key.bytes(), row.get().as_bytes(), scan).transpose()
            });
            entries.collect::<Option<Result<Vec<_>>>>()?.map(|entries| Js::array(&entries))
        }
    })
}
