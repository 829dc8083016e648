//! The authenticated caller of a request.

/// A user whose token or certificate the node has accepted.
///
/// It is one pointer, and travels in [`CallOptions`](super::CallOptions). All requests of a batch or
/// pipeline share it. Callers are equal if their names are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Caller(&'static Account);

#[derive(Debug, PartialEq, Eq, Hash)]
struct Account {
    name: Box<str>,
}

impl Caller {
    /// Longest name of a user, in bytes.
    pub const MAX_NAME_BYTES: usize = 64;

    /// A caller of this name. Its memory is never freed, so make one for each name, not for each request.
    pub fn new(name: &str) -> Self {
        Caller(Box::leak(Box::new(Account { name: name.into() })))
    }

    /// The user's name: 1 to [`Caller::MAX_NAME_BYTES`] ASCII characters, the same on every node.
    pub fn name(self) -> &'static str {
        &self.0.name
    }
}
