//! A message's row: `{"deliveries":1,"last":false,"body":"…"}`. Rows of 0.1.2 have no `last`.
//!
//! The body is escaped once, when it is sent. From then on its JSON text is only copied: parsing and
//! escaping it again would cost up to a hundred times the fuel.

use raft_kv_sdk::{Buffer, Context, Decode, Encode, Failure, Json};
use serde::{Deserialize, Serialize};

use crate::protocol::failure;
use crate::rows::{Row, Rows, unreadable};

const BODY: &[u8] = br#","body":"#;

#[derive(Deserialize, Serialize)]
pub(crate) struct Header {
    pub deliveries: u32,
    /// Whether the latest delivery was the last that the limit allowed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last: Option<bool>,
}

impl Header {
    /// It has `last` from the start, so that the last delivery needs no room in a full keyspace.
    pub const NEW: Self = Self { deliveries: 0, last: Some(false) };
}

pub(crate) struct Stored {
    pub header: Header,
    /// From `body_at` on: [`BODY`], the body as a JSON string, and a closing brace.
    text: Buffer,
    body_at: usize,
}

impl Stored {
    pub fn new(body: &str) -> Self {
        let mut text = Buffer::new();
        text.extend_from_slice(BODY);
        write_json(&body, &mut text);
        text.push(b'}');
        Self { header: Header::NEW, text, body_at: 0 }
    }

    pub fn message(rows: &Rows<'_, '_>, id: u64) -> Result<Self, Failure> {
        Self::parse(rows.bytes(Row::Message(id)).ok_or_else(|| missing("message", id))?)
    }

    pub fn dead_letter(rows: &Rows<'_, '_>, id: u64) -> Result<Self, Failure> {
        Self::parse(rows.bytes(Row::Dead(id)).ok_or_else(|| missing("dead letter", id))?)
    }

    fn parse(text: Buffer) -> Result<Self, Failure> {
        let body_at = text.windows(BODY.len()).position(|window| window == BODY);
        let body_at = body_at.ok_or_else(|| unreadable("it has no body"))?;
        let header = <Json>::decode(&[&text[..body_at], b"}"].concat());
        Ok(Self { header: header.map_err(|problem| unreadable(&problem))?, text, body_at })
    }

    pub fn save(&self, context: &Context<'_>, rows: &Rows<'_, '_>, row: Row) {
        let mut value = Buffer::new();
        self.write_with(&self.header, &mut value);
        rows.put_bytes(context, row, &value);
    }

    /// Appends a JSON object with the fields of a struct and the body, after a comma if it follows another.
    pub fn write_with(&self, fields: &impl Serialize, text: &mut Vec<u8>) {
        if text.ends_with(b"}") {
            text.push(b',');
        }
        write_json(fields, text);
        text.pop();
        text.extend_from_slice(&self.text[self.body_at..]);
    }
}

pub(crate) fn write_json(value: &impl Serialize, text: &mut Vec<u8>) {
    <Json>::encode(value, text).expect("numbers, strings and structs of them are valid JSON");
}

fn missing(what: &str, id: u64) -> Failure {
    Failure::new(failure::NO_MESSAGE, format!("there is no {what} {id}"))
}
