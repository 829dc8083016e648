//! The names and dates in a certificate.

use std::{net::IpAddr, sync::Arc, time::SystemTime};

use x509_cert::{
    der::{self, Decode, oid::db::rfc4519::COMMON_NAME},
    ext::pkix::{
        SubjectAltName,
        name::{DirectoryString, GeneralName},
    },
    name::Name,
};

use crate::error::DAMAGED;

/// Precedes a node's id in a URI among the subject's alternative names.
pub(crate) const NODE_URI: &str = "raftkv://node/";
/// Precedes a node's id in the common name, for CAs that cannot issue URIs.
pub(crate) const NODE_NAME: &str = "node:";

/// The remote side's identity, from its verified certificate.
///
/// The server puts it into the extensions of each request on that connection. Requests without one came in plain
/// text, or without a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Identity {
    /// A node's id, from a certificate of the peers' CA.
    Node(Arc<str>),
    /// A client's common name, from a certificate of the clients' CA. Several are joined with `/`.
    Client(Arc<str>),
}

/// A certificate's claims. Parsing verifies nothing.
#[derive(Debug)]
pub(crate) struct Certificate {
    pub(crate) subject: Name,
    pub(crate) issuer: Name,
    /// All common names, joined with `/`. Directories put their containers there, so one alone may be shared.
    pub(crate) common_name: Option<String>,
    /// The host names and IP addresses among its alternative names.
    pub(crate) hosts: Vec<String>,
    /// The ids of the nodes that it names.
    nodes: Vec<String>,
    pub(crate) not_before: SystemTime,
    pub(crate) not_after: SystemTime,
}

impl Certificate {
    /// The error completes the sentence "The certificate ...", as do those below.
    pub(crate) fn parse(encoded: &[u8]) -> Result<Self, String> {
        Self::decode(encoded).map_err(|_| DAMAGED.to_owned())
    }

    fn decode(encoded: &[u8]) -> der::Result<Self> {
        let certificate = x509_cert::Certificate::from_der(encoded)?;
        let signed = certificate.tbs_certificate();
        let (subject, issuer) = (signed.subject().clone(), signed.issuer().clone());
        let common_names = subject.iter().filter(|part| part.oid == COMMON_NAME);
        let common_names = common_names
            .map(|part| DirectoryString::try_from(&part.value).map(String::from))
            .collect::<der::Result<Vec<_>>>()?;
        let names = signed.get_extension::<SubjectAltName>()?.map(|(_, names)| names.0);
        let node_in = |name: &GeneralName| match name {
            GeneralName::UniformResourceIdentifier(uri) => {
                uri.to_string().strip_prefix(NODE_URI).map(str::to_owned)
            }
            _ => None,
        };
        let mut nodes: Vec<String> = names.iter().flatten().filter_map(node_in).collect();
        if nodes.is_empty() {
            let named = common_names.first().and_then(|name| name.strip_prefix(NODE_NAME));
            nodes.extend(named.map(str::to_owned));
        }
        let validity = signed.validity();
        let (not_before, not_after) =
            (validity.not_before.to_system_time(), validity.not_after.to_system_time());
        let common_name = (!common_names.is_empty()).then(|| common_names.join("/"));
        let hosts = names.iter().flatten().filter_map(host_in).collect();
        Ok(Certificate { subject, issuer, common_name, hosts, nodes, not_before, not_after })
    }

    /// Whether it names itself as its issuer.
    pub(crate) fn is_root(&self) -> bool {
        self.subject == self.issuer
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

fn host_in(name: &GeneralName) -> Option<String> {
    match name {
        GeneralName::DnsName(host) => Some(host.to_string()),
        GeneralName::IpAddress(address) => {
            let v4 = <[u8; 4]>::try_from(address.as_bytes()).map(IpAddr::from);
            let either = v4.or_else(|_| <[u8; 16]>::try_from(address.as_bytes()).map(IpAddr::from));
            either.ok().map(|address| address.to_string())
        }
        _ => None,
    }
}
