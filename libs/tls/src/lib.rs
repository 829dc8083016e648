//! TLS for nodes and clients, by rustls.
//!
//! A node has up to two sets of [`Certificates`]: one that it shows to clients, and one for other nodes. Both
//! can be used on one port, because nodes announce themselves in the handshake ([`PEER_PROTOCOL`]).
//! [`accept`] is the server's side of a connection and [`Connector`] the caller's. An [`Authority`] issues
//! certificates.
//!
//! Invariants:
//! - a certificate belongs to a node only if it says so, by the URI `raftkv://node/ID` or the common name
//!   `node:ID`. A client's certificate therefore never passes as a node's, even if one CA signs both;
//! - an [`Identity`] is made only from a chain that was verified, and whose key signed the handshake;
//! - a node's open connection fails once the other side's chain is no longer valid
//!   ([`Certificates::review_connections`]);
//! - a file is used in full or refused: no certificate or revocation list in it is skipped;
//! - a connector with TLS never falls back to plain text.

#![warn(missing_docs)]

mod accept;
mod authority;
mod cas;
mod certificate;
mod certificates;
mod connect;
mod dial;
mod error;
mod halves;
mod lookup;
mod pem;
mod served;
mod signed;
mod stream;
#[cfg(test)]
mod tests;
mod trust;
mod verify;

pub use accept::{Accepted, HANDSHAKE_BYTE, PEER_PROTOCOL, Presented, accept};
pub use authority::{Authority, Holder, Issued, Validity};
#[doc(hidden)]
pub use cas::Trusted;
pub use certificate::Identity;
pub use certificates::{Certificates, Expiry, Files, Summary};
pub use connect::{ClientTls, Connector};
#[doc(hidden)]
pub use connect::{Pipe, Tunnel};
pub use error::TlsError;
pub use halves::{Decryptor, Encryptor};
#[doc(hidden)]
pub use pem::read_certificates;
pub use stream::Stream;
