//! The messages of etcd's API that the plugin executes or stores. Their numbers are those on etcd's wire.

use std::borrow::Cow;

use prost::{Enumeration, Message, Oneof, bytes::Bytes};

use super::{Position, Read};

/// The `range_end` that stands for no upper bound.
pub const NO_END: &[u8] = &[0];

/// Whether a key is in a range. Without an end, the range is the one key `start`.
pub fn is_in_range(key: &[u8], start: &[u8], end: &[u8]) -> bool {
    if end.is_empty() { key == start } else { key >= start && (end == NO_END || key < end) }
}

/// One version of a key. That of a deletion has only `key` and `mod_revision`.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct KeyValue {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(int64, tag = "2")]
    pub create_revision: i64,
    #[prost(int64, tag = "3")]
    pub mod_revision: i64,
    #[prost(int64, tag = "4")]
    pub version: i64,
    #[prost(bytes = "bytes", tag = "5")]
    pub value: Bytes,
    #[prost(int64, tag = "6")]
    pub lease: i64,
}

#[derive(Clone, PartialEq, Message)]
pub struct Event {
    /// On the wire, this is the type: `PUT` is 0 and `DELETE` 1.
    #[prost(bool, tag = "1")]
    pub is_delete: bool,
    #[prost(message, required, tag = "2")]
    pub kv: KeyValue,
    #[prost(message, optional, tag = "3")]
    pub prev_kv: Option<KeyValue>,
}

#[derive(Clone, PartialEq, Message)]
pub struct RangeRequest {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub range_end: Bytes,
    #[prost(int64, tag = "3")]
    pub limit: i64,
    #[prost(int64, tag = "4")]
    pub revision: i64,
    #[prost(enumeration = "SortOrder", tag = "5")]
    pub sort_order: i32,
    #[prost(enumeration = "SortTarget", tag = "6")]
    pub sort_target: i32,
    #[prost(bool, tag = "7")]
    pub serializable: bool,
    #[prost(bool, tag = "8")]
    pub keys_only: bool,
    #[prost(bool, tag = "9")]
    pub count_only: bool,
    #[prost(int64, tag = "10")]
    pub min_mod_revision: i64,
    #[prost(int64, tag = "11")]
    pub max_mod_revision: i64,
    #[prost(int64, tag = "12")]
    pub min_create_revision: i64,
    #[prost(int64, tag = "13")]
    pub max_create_revision: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
pub enum SortOrder {
    None = 0,
    Ascend = 1,
    Descend = 2,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
pub enum SortTarget {
    Key = 0,
    Version = 1,
    Create = 2,
    Mod = 3,
    Value = 4,
}

impl RangeRequest {
    /// The pairs that have to be read before filters, order and limit are applied.
    pub fn read(&self, at: Position) -> Read {
        let filters = self.min_mod_revision
            | self.max_mod_revision
            | self.min_create_revision
            | self.max_create_revision;
        // Like etcd, this sorts only the first keys if a target comes without an order.
        let takes_first_keys = matches!(
            (self.sort_order(), self.sort_target()),
            (SortOrder::None, _) | (SortOrder::Ascend, SortTarget::Key)
        );
        let take = match self.limit {
            _ if self.count_only => 0,
            1.. if takes_first_keys && filters == 0 => self.limit.unsigned_abs() + 1,
            _ => u64::MAX,
        };
        let with_values = !self.keys_only || self.sort_target() == SortTarget::Value;
        Read { key: self.key.clone(), range_end: self.range_end.clone(), at, take, with_values }
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct PutRequest {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
    #[prost(int64, tag = "3")]
    pub lease: i64,
    #[prost(bool, tag = "4")]
    pub prev_kv: bool,
    #[prost(bool, tag = "5")]
    pub ignore_value: bool,
    #[prost(bool, tag = "6")]
    pub ignore_lease: bool,
}

#[derive(Clone, PartialEq, Message)]
pub struct DeleteRangeRequest {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub range_end: Bytes,
    #[prost(bool, tag = "3")]
    pub prev_kv: bool,
}

#[derive(Clone, PartialEq, Message)]
pub struct Compare {
    #[prost(enumeration = "CompareResult", tag = "1")]
    pub result: i32,
    #[prost(enumeration = "CompareTarget", tag = "2")]
    pub target: i32,
    #[prost(bytes = "bytes", tag = "3")]
    pub key: Bytes,
    #[prost(int64, tag = "4")]
    pub version: i64,
    #[prost(int64, tag = "5")]
    pub create_revision: i64,
    #[prost(int64, tag = "6")]
    pub mod_revision: i64,
    #[prost(bytes = "bytes", tag = "7")]
    pub value: Bytes,
    #[prost(int64, tag = "8")]
    pub lease: i64,
    #[prost(bytes = "bytes", tag = "64")]
    pub range_end: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
pub enum CompareResult {
    Equal = 0,
    Greater = 1,
    Less = 2,
    NotEqual = 3,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
pub enum CompareTarget {
    Version = 0,
    Create = 1,
    Mod = 2,
    Value = 3,
    Lease = 4,
}

#[derive(Clone, PartialEq, Message)]
pub struct TxnRequest {
    #[prost(message, repeated, tag = "1")]
    pub compare: Vec<Compare>,
    #[prost(message, repeated, tag = "2")]
    pub success: Vec<RequestOp>,
    #[prost(message, repeated, tag = "3")]
    pub failure: Vec<RequestOp>,
}

#[derive(Clone, PartialEq, Message)]
pub struct RequestOp {
    #[prost(oneof = "Operation", tags = "1, 2, 3, 4")]
    pub request: Option<Operation>,
}

#[derive(Clone, PartialEq, Oneof)]
pub enum Operation {
    #[prost(message, tag = "1")]
    Range(RangeRequest),
    #[prost(message, tag = "2")]
    Put(PutRequest),
    #[prost(message, tag = "3")]
    Delete(DeleteRangeRequest),
    #[prost(message, tag = "4")]
    Txn(TxnRequest),
}

impl TxnRequest {
    /// A transaction without compares.
    pub fn of(operations: impl IntoIterator<Item = Operation>) -> Self {
        let success = operations.into_iter().map(|one| RequestOp { request: Some(one) });
        TxnRequest { success: success.collect(), ..Self::default() }
    }

    /// The operations of one branch.
    pub fn branch(&self, succeeded: bool) -> impl Iterator<Item = &Operation> {
        let branch = if succeeded { &self.success } else { &self.failure };
        branch.iter().filter_map(|operation| operation.request.as_ref())
    }

    /// Whether `test` holds for an operation of any branch, at any depth.
    pub fn any(&self, test: &mut impl FnMut(&Operation) -> bool) -> bool {
        self.branch(true).chain(self.branch(false)).any(|operation| {
            test(operation) || matches!(operation, Operation::Txn(inner) if inner.any(test))
        })
    }

    /// Whether any branch has a put or a delete.
    pub fn may_write(&self) -> bool {
        self.any(&mut |operation| matches!(operation, Operation::Put(_) | Operation::Delete(_)))
    }
}

impl Operation {
    /// The range that its response shows: for a write, the previous pairs if it asks for them.
    pub fn range(&self) -> Option<Cow<'_, RangeRequest>> {
        let (key, range_end) = match self {
            Operation::Range(range) => return Some(Cow::Borrowed(range)),
            Operation::Put(put) if put.prev_kv => (put.key.clone(), Bytes::new()),
            Operation::Delete(one) if one.prev_kv => (one.key.clone(), one.range_end.clone()),
            _ => return None,
        };
        Some(Cow::Owned(RangeRequest { key, range_end, ..RangeRequest::default() }))
    }
}
