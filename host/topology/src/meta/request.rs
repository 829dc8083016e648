//! Requests for operations. A request names shards and nodes; its check gives it groups. This module
//! has the parts that all requests share; `kinds` has each of them.

use std::fmt;

use prost::Message;

use super::{MetaError, MetaState, OperationKind, Request, StoredOperation, StoredRequest};

/// One kind of [`Request`]. It is displayed as the operation's description.
pub(super) trait RequestKind: fmt::Display + Sized {
    /// The state of the operation that it begins.
    type Running: Into<OperationKind>;

    /// See [`Request::name`].
    fn name(&self) -> &'static str;

    /// See [`Request::shard`].
    fn shard(&self) -> Option<&str> {
        None
    }

    /// Checks its preconditions, and gives the operation at its first step. The caller checks that no
    /// other operation holds its groups.
    fn check(self, state: &MetaState) -> Result<Self::Running, MetaError>;

    fn store(self) -> StoredRequest;

    /// The inverse of `store`, for a request with one of this kind's numbers.
    fn read(stored: StoredRequest) -> Self;

    /// Reads the operation that it began. An unknown step may read as any step: the caller compares
    /// the numbers.
    fn read_running(self, stored: &StoredOperation) -> Option<Self::Running>;
}

/// Defines [`Request`] with a variant for each [`RequestKind`], methods that forward to that variant,
/// and the module `number` with the stored numbers.
macro_rules! request_kinds {
    ($($variant:ident($request:ty): $($name:ident = $number:literal),+;)*) => {
        mod number {
            $($(pub(super) const $name: i32 = $number;)+)*
        }

        /// A request for an operation. It is displayed as the operation's description.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum Request {
            $($variant($request),)*
        }

        impl Request {
            /// The name of its kind, for people and programs.
            pub fn name(&self) -> &'static str {
                match self { $(Self::$variant(request) => request.name(),)* }
            }

            /// The one existing shard that it changes: for a merge, the target.
            pub fn shard(&self) -> Option<&str> {
                match self { $(Self::$variant(request) => request.shard(),)* }
            }

            pub(super) fn check(self, state: &MetaState) -> Result<OperationKind, MetaError> {
                match self { $(Self::$variant(request) => request.check(state).map(Into::into),)* }
            }

            pub(super) fn read_running(self, stored: &StoredOperation) -> Option<OperationKind> {
                match self {
                    $(Self::$variant(request) => request.read_running(stored).map(Into::into),)*
                }
            }
        }

        impl std::fmt::Display for Request {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                match self { $(Self::$variant(request) => request.fmt(f),)* }
            }
        }

        impl From<Request> for StoredRequest {
            fn from(request: Request) -> Self {
                match request { $(Request::$variant(request) => request.store(),)* }
            }
        }

        impl StoredRequest {
            /// `None` if its kind is unknown.
            pub(super) fn read(self) -> Option<Request> {
                match self.kind {
                    $($(number::$name)|+ => Some(Request::$variant(RequestKind::read(self))),)*
                    _ => None,
                }
            }
        }
    };
}

pub(super) use request_kinds;

impl Request {
    /// Its stored bytes. Equal requests give equal bytes, in every build.
    pub fn encode(&self) -> Vec<u8> {
        StoredRequest::from(self.clone()).encode_to_vec()
    }
}
