//! The SDK's indexes for `../src/indexes.ts`.

use std::ops::Bound;

use raft_kv_sdk::object::__private::{IndexDefinition, IndexMember, IndexReader, json_members};
use serde::Deserialize;
use serde_json::Value;

use crate::object::{Json, TableKey, table};
use crate::program;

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

/// Answers a request with JSON, or with nothing if it is wrong or the SDK has failed the call.
pub fn read(place: usize, name: String, request: String) -> Option<String> {
    // This selects the type of the keys.
    table(place);
    let mut index = IndexReader::open(&program::get().tables[place].name, &name)?;
    match serde_json::from_str(&request).ok()? {
        Request::Rank(key) => serde_json::to_string(&index.rank(&TableKey::new(place, &key)?)).ok(),
        Request::Count(bounds) => {
            index.span(bounds).map(|span| (span.end - span.start).to_string())
        }
        Request::Rows { bounds, reverse, offset, limit } => {
            let span = index.span(bounds)?;
            let rows = (0..span.end - span.start).skip(offset).take(limit).map(|at| {
                index.row::<TableKey, Json>(if reverse {
                    span.end - 1 - at
                } else {
                    span.start + at
                })
            });
            serde_json::to_string(&rows.collect::<Option<Vec<_>>>()?).ok()
        }
    }
}
