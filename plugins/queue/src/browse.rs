//! The queries for operators: a slot's queues, and a queue's next messages.

use std::{cmp::Reverse, collections::BinaryHeap};

use raft_kv_sdk::storage::Key;
use raft_kv_sdk::{Buffer, Failure, MAX_KEY_LEN, QueryContext, Response};
use serde::Serialize;

use crate::machine::status;
use crate::protocol::{Name, Status};
use crate::rows::{Row, Rows, prefix_of, unreadable};
use crate::stored::Stored;

/// A page of queues ends after this many, or after names of this size.
const PAGE_QUEUES: usize = 50;
const PAGE_BYTES: usize = 16 << 10;
/// Upper bounds on the fuel for listing a queue, and for each byte of its name.
const QUEUE_FUEL: usize = 100_000;
const NAME_BYTE_FUEL: usize = 1_000;

#[derive(Serialize)]
struct Listed {
    name: Name,
    status: Status,
}

#[derive(Serialize)]
pub(crate) struct Page {
    queues: Vec<Listed>,
    after: Option<Name>,
}

/// Lists from the last name down. A queue's last rows are its counters, while its first may be many tombstones.
pub(crate) fn queues(
    context: &QueryContext<'_>,
    prefix: &[u8],
    mut after: Option<Name>,
) -> Result<Page, Failure> {
    let mut start = prefix_of(prefix);
    // Without the two bytes that end a name, it begins all longer ones.
    start.truncate(MAX_KEY_LEN.min(start.len() - 2));
    let (mut queues, mut bytes) = (Vec::new(), 0);
    loop {
        let mut scan = context.scan().prefix(&start).reverse().expect_rows(1);
        if let Some(last) = &after {
            let end = prefix_of(last.as_bytes());
            scan = scan.end(&end[..end.len().min(MAX_KEY_LEN)]);
        }
        let mut found = scan.rows();
        let Some(row) = found.next_row() else { return Ok(Page { queues, after: None }) };
        let fuel = (queues.len() * QUEUE_FUEL + bytes * NAME_BYTE_FUEL) as u64;
        if queues.len() == PAGE_QUEUES || bytes >= PAGE_BYTES || fuel > context.fuel_limit() / 2 {
            return Ok(Page { queues, after });
        }
        let name = Vec::<u8>::decode_key(&mut &row.key[1..]);
        let name = name.ok_or_else(|| unreadable("it has no name"))?;
        bytes += name.len();
        let status = status(context, &Rows::of(context, &name)?)?;
        let name =
            String::from_utf8(name).map_or_else(|not| Name::Bytes(not.into_bytes()), Name::Text);
        after = Some(name.clone());
        queues.push(Listed { name, status });
    }
}

/// A message in a list, without its body.
#[derive(Serialize)]
struct Waiting {
    id: u64,
    deliveries: u32,
    visible_ms: u64,
}

/// The next message is always a child in the heap of one that has been listed.
pub(crate) fn peek(rows: &Rows<'_, '_>, max: usize) -> Result<Response, Failure> {
    let (mut candidates, mut positions, mut page) = (BinaryHeap::new(), 1..2, Buffer::new());
    page.extend_from_slice(br#"{"messages":["#);
    for _ in (0..max).take_while(|listed| rows.has_budget(*listed)) {
        for position in positions {
            let entry = rows.get::<(u64, u64)>(Row::Heap(position))?;
            candidates.extend(entry.map(|entry| Reverse((entry, position))));
        }
        let Some(Reverse(((visible_ms, id), position))) = candidates.pop() else { break };
        let message = Stored::message(rows, id)?;
        let deliveries = message.header.deliveries;
        message.write_with(&Waiting { id, deliveries, visible_ms }, &mut page);
        positions = 2 * position..2 * position + 2;
    }
    page.extend_from_slice(b"]}");
    Ok(page.into())
}
