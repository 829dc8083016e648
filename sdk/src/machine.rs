//! A plugin is a [`StateMachine`] that turns commands into [`Response`]s or [`Failure`]s.

use crate::{Buffer, Context, QueryContext};

/// A replicated state machine.
///
/// There is no `self`: all state is in the host's storage, reached through the context, so that an
/// instance can be thrown away, and a shard moved, at any time.
///
/// - **Deterministic.** The same stored data, context and command give the same writes and the same
///   response on every replica. The host sees to that: each call starts from the module's clean image,
///   so a `static` forgets what a command put into it.
/// - **All or nothing.** The writes of a command that fails or panics are dropped; the failure is its
///   recorded result, and the log goes on.
/// - **One slot.** A command sees the keys of its own slot only: those written by commands whose
///   routing key falls into the same slot. Many routing keys share a slot;
///   [`key`](QueryContext::key) tells them apart.
pub trait StateMachine {
    /// Executes one command of the log.
    fn apply(context: &Context<'_>, command: &[u8]) -> Result<Response, Failure>;

    /// Answers a read. It cannot write: [`QueryContext`] has no way to.
    fn query(context: &QueryContext<'_>, request: &[u8]) -> Result<Response, Failure>;
}

/// A migration without layout numbers. Prefer a [`Layout`](crate::Layout), whose steps run once.
///
/// With `plugin!(Machine, migrate)` this runs, slot by slot, at **every** switch between this version
/// and an older one, in both directions. It must therefore check the versions in the [`Migration`]. It
/// also runs when an activation is forced on the data of another plugin.
///
/// All slots of a shard migrate atomically with the switch, at one log index. There is a limit on
/// the rows, bytes and fuel of one switch (see the ABI).
///
/// ```
/// use raft_kv_sdk::{Context, Failure, Migrate, Migration};
/// # struct Counter;
///
/// impl Migrate for Counter {
///     fn migrate(context: &Context<'_>, migration: &Migration<'_>) -> Result<(), Failure> {
///         if ![migration.from_version, migration.to_version].contains(&"0.1.0") {
///             return Ok(());
///         }
///         let (old, new) = (&b"count"[..], &b"total"[..]);
///         let (from, to) = if migration.is_upgrade { (old, new) } else { (new, old) };
///         if let Some(value) = context.get(from) {
///             context.put(to, &value);
///             context.delete(from);
///         }
///         Ok(())
///     }
/// }
/// ```
pub trait Migrate {
    /// Migrates one slot.
    ///
    /// # Errors
    /// On a failure, the whole shard keeps its current version.
    fn migrate(context: &Context<'_>, migration: &Migration<'_>) -> Result<(), Failure>;
}

/// The source and target of a migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Migration<'a> {
    /// Whether the state migrates to this version, rather than back to an older one.
    pub is_upgrade: bool,
    /// The name of the source plugin.
    pub from_name: &'a str,
    /// Its version.
    pub from_version: &'a str,
    /// The name of the target plugin.
    pub to_name: &'a str,
    /// Its version.
    pub to_version: &'a str,
}

impl<'a> Migration<'a> {
    /// The command that the host gives to `migrate`: lines `key=value`.
    #[cfg(not(target_arch = "wasm32"))]
    pub(crate) fn request(&self) -> String {
        let direction = if self.is_upgrade { "up" } else { "down" };
        format!(
            "direction={direction}\nfrom-name={}\nfrom-version={}\nto-name={}\nto-version={}\n",
            self.from_name, self.from_version, self.to_name, self.to_version
        )
    }

    /// Reads the command that the host gives to `migrate`.
    #[doc(hidden)]
    #[must_use]
    pub fn parse(command: &'a [u8]) -> Option<Self> {
        let value = |key| request_value(command, key);
        Some(Self {
            is_upgrade: match value("direction")? {
                "up" => true,
                "down" => false,
                _ => return None,
            },
            from_name: value("from-name")?,
            from_version: value("from-version")?,
            to_name: value("to-name")?,
            to_version: value("to-version")?,
        })
    }
}

/// The value of a line of the host's request to `migrate`.
pub(crate) fn request_value<'a>(request: &'a [u8], key: &str) -> Option<&'a str> {
    let mut lines = std::str::from_utf8(request).ok()?.lines();
    lines.find_map(|line| line.strip_prefix(key)?.strip_prefix('='))
}

/// The response to a command or query: arbitrary bytes, created with `into()`.
///
/// A [`Buffer`] that came from the context becomes the response without a copy.
#[derive(Debug)]
pub struct Response(Bytes);

/// The longest response that is stored inline: enough for a few numbers.
const SHORT_LEN: usize = 24;

#[derive(Debug)]
enum Bytes {
    Short { bytes: [u8; SHORT_LEN], len: usize },
    Long(Buffer),
}

impl Response {
    /// A response of no bytes.
    #[must_use]
    pub const fn empty() -> Self {
        Self(Bytes::Short { bytes: [0; SHORT_LEN], len: 0 })
    }

    /// The bytes of the response.
    #[must_use]
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        match &self.0 {
            Bytes::Short { bytes, len } => bytes.get(..*len).unwrap_or_default(),
            Bytes::Long(buffer) => buffer,
        }
    }

    /// The bytes of the response, as a vector that the caller keeps.
    #[must_use]
    pub fn into_vec(self) -> Vec<u8> {
        match self.0 {
            Bytes::Short { .. } => self.as_bytes().to_vec(),
            Bytes::Long(buffer) => buffer.into_vec(),
        }
    }
}

impl From<Buffer> for Response {
    fn from(buffer: Buffer) -> Self {
        Self(Bytes::Long(buffer))
    }
}

impl From<Vec<u8>> for Response {
    fn from(bytes: Vec<u8>) -> Self {
        Buffer::from(bytes).into()
    }
}

impl From<String> for Response {
    fn from(text: String) -> Self {
        text.into_bytes().into()
    }
}

impl From<&[u8]> for Response {
    #[inline]
    fn from(bytes: &[u8]) -> Self {
        let mut short = [0; SHORT_LEN];
        match short.get_mut(..bytes.len()) {
            Some(place) => {
                place.copy_from_slice(bytes);
                Self(Bytes::Short { bytes: short, len: bytes.len() })
            }
            None => Buffer::from(bytes).into(),
        }
    }
}

impl<const N: usize> From<[u8; N]> for Response {
    #[inline]
    fn from(bytes: [u8; N]) -> Self {
        bytes[..].into()
    }
}

impl<const N: usize> From<&[u8; N]> for Response {
    fn from(bytes: &[u8; N]) -> Self {
        bytes[..].into()
    }
}

impl From<&str> for Response {
    fn from(text: &str) -> Self {
        text.as_bytes().into()
    }
}

/// Why a command or a query was refused. It reaches the caller as it is; the command's writes are
/// dropped.
///
/// A failure is an ordinary outcome, recorded on every replica. Panic on a broken invariant: the
/// panic's message reaches the caller too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The plugin's own code, for programs.
    pub code: u32,
    /// A human-readable description.
    pub message: String,
}

impl Failure {
    /// A failure with the plugin's own `code` and a message for people.
    #[must_use]
    pub fn new(code: u32, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} (code {})", self.message, self.code)
    }
}

impl std::error::Error for Failure {}
