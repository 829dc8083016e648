//! A response that is read while it is sent. Protocol buffers put a message's length first, so all its
//! ranges are measured beforehand.
//!
//! Invariant: a piece is a copy of its page, so a client that reads slowly takes nothing of `answer-bytes`.

use std::{collections::VecDeque, mem, slice};

use bytes::Bytes;
use futures::future::BoxFuture;
use prost::{
    Message,
    encoding::{WireType, encode_key, encode_varint},
};
use prost_reflect::{FieldDescriptor, MessageDescriptor};
use raft_kv_plugin_etcd::protocol::{Operation, Step, TxnRequest};
use tonic::Status;

use super::{
    Outcome,
    list::{KEPT_PLACES, List, field_bytes},
    pages::Pages,
};
use crate::{
    Method, api, error, json,
    store::{Held, Store},
};

/// The longest message that etcd sends, and that gRPC's libraries take.
const MAX_RESPONSE_BYTES: usize = i32::MAX as usize;

/// A response that is measured, and whose turn has come.
pub struct LongAnswer {
    root: Node,
    pages: Pages,
    hold: Option<Held>,
}

impl LongAnswer {
    /// `is_single`: the response is that of the transaction's only operation.
    pub(super) async fn plan(
        store: &Store,
        Outcome { txn, reply }: &Outcome,
        is_single: bool,
        hold: Option<Held>,
    ) -> Result<Self, Status> {
        let pages = Pages::in_turn(store).await;
        let (branches, steps) = (reply.branches.iter(), reply.steps.iter());
        let mut planner = Planner { pages: &pages, branches, steps, room: KEPT_PLACES, bytes: 0 };
        let (header, first) = (store.header(reply.revision), txn.branch(true).next());
        let root = match first {
            Some(operation) if is_single => planner.operation(operation, header).await?,
            _ => planner.txn(txn, header).await?,
        };
        check_length(root.length)?;
        Ok(LongAnswer { root, pages, hold })
    }

    /// Its length as a protocol buffer.
    pub fn length(&self) -> u32 {
        self.root.length as u32
    }

    /// Begins to read the response of `method`, as JSON or as a protocol buffer.
    pub fn into_pieces(self, method: Method, is_json: bool) -> Pieces {
        let LongAnswer { root, pages, hold } = self;
        let (lists, tail) = (VecDeque::new(), Vec::new());
        let mut pieces = Pieces { lists, tail, is_json, pages, _hold: hold };
        match is_json {
            true => pieces.add_json(root, &json::response_kind(method)),
            false => pieces.add_binary(root, &json::response_kind(method)),
        }
        pieces
    }
}

fn check_length(bytes: usize) -> Result<(), Status> {
    if bytes <= MAX_RESPONSE_BYTES {
        return Ok(());
    }
    Err(Status::resource_exhausted(format!(
        "the response exceeds the {MAX_RESPONSE_BYTES} bytes of a gRPC message: read it with a limit"
    )))
}

/// A message with one field that may be long.
struct Node {
    /// The other fields, encoded.
    short: Vec<u8>,
    field: &'static str,
    items: Items,
    length: usize,
}

enum Items {
    Messages(Vec<Node>),
    Pairs(Box<List>),
}

impl Node {
    fn new(short: &impl Message, field: &'static str, items: Items) -> Self {
        let long = match &items {
            Items::Messages(nodes) => nodes.iter().map(|node| field_bytes(node.length)).sum(),
            Items::Pairs(list) => list.bytes,
        };
        Node { short: short.encode_to_vec(), field, items, length: short.encoded_len() + long }
    }

    fn field_in(&self, kind: &MessageDescriptor) -> FieldDescriptor {
        kind.get_field_by_name(self.field).expect("etcd.proto has the field")
    }
}

fn item_kind(field: &FieldDescriptor) -> MessageDescriptor {
    field.kind().as_message().expect("a long field has messages").clone()
}

/// Follows the plugin's reply through the transaction.
struct Planner<'a> {
    pages: &'a Pages,
    branches: slice::Iter<'a, bool>,
    steps: slice::Iter<'a, Step>,
    /// The places that further lists may keep.
    room: usize,
    /// The length of the lists so far.
    bytes: usize,
}

impl Planner<'_> {
    fn txn<'a>(
        &'a mut self,
        txn: &'a TxnRequest,
        header: Option<api::ResponseHeader>,
    ) -> BoxFuture<'a, Result<Node, Status>> {
        Box::pin(async move {
            let succeeded = *self.branches.next().ok_or_else(error::foreign_reply)?;
            let mut responses = Vec::new();
            for operation in txn.branch(succeeded) {
                let field = match operation {
                    Operation::Range(_) => "response_range",
                    Operation::Put(_) => "response_put",
                    Operation::Delete(_) => "response_delete_range",
                    Operation::Txn(_) => "response_txn",
                };
                let response = self.operation(operation, None).await?;
                responses.push(Node::new(&(), field, Items::Messages(vec![response])));
            }
            let short = api::TxnResponse { header, succeeded, responses: Vec::new() };
            Ok(Node::new(&short, "responses", Items::Messages(responses)))
        })
    }

    /// Without a `header`, it gets that of an operation within a transaction.
    async fn operation(
        &mut self,
        operation: &Operation,
        header: Option<api::ResponseHeader>,
    ) -> Result<Node, Status> {
        if let Operation::Txn(inner) = operation {
            return self.txn(inner, Some(api::ResponseHeader::default())).await;
        }
        let &Step { revision, deleted, at, .. } =
            self.steps.next().ok_or_else(error::foreign_reply)?;
        let header = header.or(Some(api::ResponseHeader { revision, ..Default::default() }));
        // A range without a key is empty.
        let range = operation.range().unwrap_or_default();
        let list = List::measure(self.pages, &range, at, &mut self.room).await?;
        self.bytes += list.bytes;
        check_length(self.bytes)?;
        let (count, more, pairs) = (list.count, list.more, Items::Pairs(Box::new(list)));
        Ok(match operation {
            Operation::Put(_) => {
                Node::new(&api::PutResponse { header, prev_kv: None }, "prev_kv", pairs)
            }
            Operation::Delete(_) => {
                let short = api::DeleteRangeResponse { header, deleted, prev_kvs: Vec::new() };
                Node::new(&short, "prev_kvs", pairs)
            }
            _ => Node::new(
                &api::RangeResponse { header, kvs: Vec::new(), more, count },
                "kvs",
                pairs,
            ),
        })
    }
}

/// The unsent rest of a long response.
pub struct Pieces {
    lists: VecDeque<Pending>,
    /// The bytes after the last list.
    tail: Vec<u8>,
    is_json: bool,
    pages: Pages,
    _hold: Option<Held>,
}

struct Pending {
    /// The bytes between the list before and this one.
    before: Vec<u8>,
    field: FieldDescriptor,
    list: Box<List>,
}

impl Pieces {
    /// About a page, or none at the end.
    pub async fn next_piece(&mut self) -> Result<Option<Vec<u8>>, Status> {
        let Some(Pending { before, field, list }) = self.lists.front_mut() else {
            return Ok(Some(mem::take(&mut self.tail)).filter(|tail| !tail.is_empty()));
        };
        let pairs = list.next_pairs(&self.pages).await?;
        let (mut piece, field, is_last) = (mem::take(before), field.clone(), list.bytes == 0);
        if is_last {
            self.lists.pop_front();
        }
        if self.is_json {
            let convert = move || append_json(piece, &item_kind(&field), pairs, is_last);
            return self.pages.compute(convert).await?.map(Some);
        }
        piece.reserve_exact(pairs.iter().map(|pair| field_bytes(pair.len())).sum());
        for pair in pairs {
            begin_field(&field, pair.len(), &mut piece);
            piece.extend_from_slice(&pair);
        }
        Ok(Some(piece))
    }

    fn add_list(&mut self, list: Box<List>, field: FieldDescriptor) {
        if list.bytes > 0 {
            self.lists.push_back(Pending { before: mem::take(&mut self.tail), field, list });
        }
    }

    fn add_binary(&mut self, node: Node, kind: &MessageDescriptor) {
        let field = node.field_in(kind);
        self.tail.extend(node.short);
        match node.items {
            Items::Pairs(list) => self.add_list(list, field),
            Items::Messages(items) => {
                for item in items {
                    begin_field(&field, item.length, &mut self.tail);
                    self.add_binary(item, &item_kind(&field));
                }
            }
        }
    }

    fn add_json(&mut self, node: Node, kind: &MessageDescriptor) {
        let (field, short_bytes) = (node.field_in(kind), node.short.len());
        json::write(kind.clone(), node.short.into(), &mut self.tail).expect("it was just encoded");
        if node.length == short_bytes {
            return;
        }
        // The long field goes before the closing brace.
        self.tail.pop();
        let comma = if short_bytes > 0 { "," } else { "" };
        let (open, close) = if field.is_list() { ("[", "]}") } else { ("", "}") };
        self.tail.extend(format!("{comma}\"{}\":{open}", node.field).bytes());
        match node.items {
            Items::Pairs(list) => self.add_list(list, field),
            Items::Messages(items) => {
                for (number, item) in items.into_iter().enumerate() {
                    self.tail.extend((number > 0).then_some(b','));
                    self.add_json(item, &item_kind(&field));
                }
            }
        }
        self.tail.extend(close.bytes());
    }
}

fn begin_field(field: &FieldDescriptor, length: usize, bytes: &mut Vec<u8>) {
    encode_key(field.number(), WireType::LengthDelimited, bytes);
    encode_varint(length as u64, bytes);
}

fn append_json(
    mut text: Vec<u8>,
    kind: &MessageDescriptor,
    pairs: Vec<Bytes>,
    is_last: bool,
) -> Result<Vec<u8>, Status> {
    for pair in pairs {
        json::write(kind.clone(), pair, &mut text)?;
        text.push(b',');
    }
    if is_last {
        text.pop();
    }
    Ok(text)
}
