//! The messages and errors of a plugin's objects, as commands and failures carry them.

use bytes::Bytes;

/// An error of a method has this code plus its HTTP status.
const FIRST_CODE: u32 = 1_000_000;

/// The gRPC metadata with the object type of a list, a state or a watch. The response repeats it, unless
/// the node's release ignores it.
pub const TYPE_METADATA: &str = "raftkv-type";

/// The first byte of an added type's topics. No UTF-8 has it, so no key of the main type does.
pub const TYPE_MARK: u8 = 0xFF;

/// The topic of an object of an added type.
pub fn typed_key(object_type: &str, key: &[u8]) -> Bytes {
    [&[TYPE_MARK][..], object_type.as_bytes(), b"/", key].concat().into()
}

/// The command or query that calls a method, given a JSON object with its arguments.
pub fn method_call(method: &str, arguments: &[u8]) -> Bytes {
    [method.as_bytes(), b" ", arguments].concat().into()
}

/// An error that a method has returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ObjectError<'a> {
    /// Its HTTP status: 400, 403, 404, 409, 412 or 500; or 429 for `outbox_full`.
    pub status: u16,
    /// Its name for programs, such as `not_found` or one of the plugin's own.
    pub name: &'a str,
    /// Its text for people.
    pub message: &'a str,
}

impl<'a> ObjectError<'a> {
    /// The error in a plugin's refusal, if it is one of a method.
    pub fn of(code: u32, message: &'a str) -> Option<Self> {
        let status = u16::try_from(code.checked_sub(FIRST_CODE)?).ok()?;
        let (name, message) = message.split_once(": ")?;
        matches!((status, name), (400 | 403 | 404 | 409 | 412 | 500, _) | (429, "outbox_full"))
            .then_some(Self { status, name, message })
    }
}
