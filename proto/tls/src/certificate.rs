//! The names and dates in a certificate.

use std::{sync::Arc, time::SystemTime};

use x509_cert::{
    der::{self, Decode},
    ext::pkix::{SubjectAltName, name::GeneralName},
};

/// Precedes a node's id in a URI among the subject's alternative names.
pub(crate) const NODE_URI: &str = "raftkv://node/";
/// Precedes a node's id in the common name, for CAs that cannot issue URIs.
pub(crate) const NODE_NAME: &str = "node:";

/// What a verified certificate says about the other end of a connection.
///
/// The server puts it into the extensions of each request on that connection. Requests without one came in plain
/// text, or without a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Identity {
    /// A node's id, from a certificate of the peers' CA.
    Node(Arc<str>),
    /// A client's common name, from a certificate of the clients' CA.
    Client(Arc<str>),
}

/// A certificate's claims. Parsing verifies nothing.
#[derive(Debug)]
pub(crate) struct Certificate {
    pub(crate) common_name: Option<String>,
    /// The ids of the nodes that it names.
    nodes: Vec<String>,
    pub(crate) not_before: SystemTime,
    pub(crate) not_after: SystemTime,
}

impl Certificate {
    /// The error completes the sentence "The certificate ...", as do those below.
    pub(crate) fn parse(encoded: &[u8]) -> Result<Self, String> {
        Self::decode(encoded).map_err(|error| format!("cannot be parsed: {error}"))
    }

    fn decode(encoded: &[u8]) -> der::Result<Self> {
        let certificate = x509_cert::Certificate::from_der(encoded)?;
        let signed = certificate.tbs_certificate();
        let common_name = signed.subject().common_name()?.map(String::from);
        let names = signed.get_extension::<SubjectAltName>()?.map(|(_, names)| names.0);
        let node_in = |name: &GeneralName| match name {
            GeneralName::UniformResourceIdentifier(uri) => {
                uri.to_string().strip_prefix(NODE_URI).map(str::to_owned)
            }
            _ => None,
        };
        let mut nodes: Vec<String> = names.iter().flatten().filter_map(node_in).collect();
        if nodes.is_empty() {
            let named = common_name.as_deref().and_then(|name| name.strip_prefix(NODE_NAME));
            nodes.extend(named.map(str::to_owned));
        }
        let validity = signed.validity();
        let (not_before, not_after) =
            (validity.not_before.to_system_time(), validity.not_after.to_system_time());
        Ok(Certificate { common_name, nodes, not_before, not_after })
    }

    /// The id of the node that it belongs to.
    pub(crate) fn node(&self) -> Result<&str, String> {
        match self.nodes.as_slice() {
            [node] => Ok(node),
            [] => Err(format!(
                "is not a node's: that needs the URI {NODE_URI}ID or the common name {NODE_NAME}ID"
            )),
            _ => Err("names more than one node".to_owned()),
        }
    }

    /// The name of the client that it belongs to. A node's certificate is no client's, so that it is worth
    /// nothing once the node is removed.
    pub(crate) fn client(&self) -> Result<&str, String> {
        if !self.nodes.is_empty() {
            return Err("is a node's: use a client's (`raft-kv-client certs client`)".to_owned());
        }
        self.common_name.as_deref().ok_or_else(|| "has no common name".to_owned())
    }
}
