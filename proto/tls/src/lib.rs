//! TLS for nodes and clients.

/// What a verified certificate says about the other end of a connection.
///
/// The server puts it into the extensions of each request on that connection. Requests without one came in plain
/// text, or without a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Identity {
    /// A node's id, from a certificate of the peers' CA.
    Node(std::sync::Arc<str>),
    /// A client's common name, from a certificate of the clients' CA.
    Client(std::sync::Arc<str>),
}
