//! Nodes, keyspaces, shards and operations, as admin calls and their errors report them. Their
//! fields are defined in `raft_kv_proto::cluster_views!`.

use std::fmt;

use bytes::Bytes;
use raft_kv_proto::v1::{self, FailedReplica, PluginInfo, SlotRange};

macro_rules! first_type {
    ($first:ty $(, $second:ty)?) => {
        $first
    };
}

/// Defines the structs, and reads them from the messages of the same names.
macro_rules! views {
    ($(
        $(#[$attribute:meta])*
        pub struct $in_node:ident as $name:ident {$(
            $(#[doc = $doc:literal])*
            $(#[serde $json:tt])?
            pub $field:ident: $type:ty $(as $own:ty)?,
        )*}
    )*) => {$(
        $(#[$attribute])*
        #[derive(PartialEq)]
        #[cfg_attr(feature = "serde", derive(serde::Serialize))]
        #[allow(unused_attributes, reason = "a view may be non-exhaustive in the node too")]
        #[non_exhaustive]
        pub struct $name {$(
            $(#[doc = $doc])*
            $(#[cfg_attr(feature = "serde", serde $json)])?
            pub $field: first_type!($($own,)? $type),
        )*}

        impl FromWire<v1::$name> for $name {
            fn from_wire(message: v1::$name) -> Result<Self, UnknownState> {
                Ok(Self { $($field: FromWire::from_wire(message.$field)?,)* })
            }
        }
    )*};
}

raft_kv_proto::cluster_views!(views);

impl Eq for ClusterOperation {}

#[cfg(feature = "serde")]
fn is_zero(id: &u64) -> bool {
    *id == 0
}

#[cfg(feature = "serde")]
fn as_text<S: serde::Serializer>(bytes: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&String::from_utf8_lossy(bytes))
}

/// A name that no [`OperationState`] has.
#[derive(Debug)]
pub(crate) struct UnknownState(pub String);

/// Reads a message, or one of its fields.
pub(crate) trait FromWire<T>: Sized {
    fn from_wire(wire: T) -> Result<Self, UnknownState>;
}

impl<T> FromWire<T> for T {
    fn from_wire(field: T) -> Result<Self, UnknownState> {
        Ok(field)
    }
}

/// A field that is not `optional` is empty or 0 for none.
impl<T: Default + PartialEq> FromWire<T> for Option<T> {
    fn from_wire(field: T) -> Result<Self, UnknownState> {
        Ok((field != T::default()).then_some(field))
    }
}

impl FromWire<String> for OperationState {
    fn from_wire(name: String) -> Result<Self, UnknownState> {
        let states = [Self::Running, Self::Done, Self::RolledBack];
        states.into_iter().find(|state| state.name() == name).ok_or(UnknownState(name))
    }
}

/// Whether an operation is running, or how it ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum OperationState {
    /// It is in progress.
    Running,
    /// It is done.
    Done,
    /// It was rolled back.
    RolledBack,
}

impl OperationState {
    /// Its name on the wire.
    pub fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Done => "done",
            Self::RolledBack => "rolled_back",
        }
    }
}

/// The human-readable form.
impl fmt::Display for OperationState {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Self::RolledBack => "rolled back",
            other => other.name(),
        })
    }
}
