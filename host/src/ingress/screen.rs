//! Refuses requests and links that came on the wrong port, in plain text or without the right certificate.
//!
//! Invariants, where TLS is required:
//! - the protocol between nodes is served only to a caller whose [`Identity`] is a node's;
//! - a caller whose certificate is invalid is served nothing but the health probes.
//!
//! A request that passes has the caller's [`Identity`] in its extensions, if there is one. The next request
//! would be refused alike, so an HTTP/1 connection is closed after a refusal.

use std::{net::IpAddr, sync::Arc};

use http::{Request, StatusCode};
use raft_kv_etcd::{Method, Path};
use raft_kv_tls::{Identity, Presented};
use tonic::Status;

use super::{
    NodeTls, TlsMode,
    auth::Gate,
    class::{Class, Kind},
    connection::{EtcdPort, Port},
    refusal::{Reason, Refusal, error::ApiError},
};

/// How a connection arrived.
#[derive(Clone)]
pub(super) struct Arrival {
    pub(super) tls: Arc<NodeTls>,
    pub(super) port: Port,
    pub(super) from: IpAddr,
    /// None in plain text.
    pub(super) presented: Option<Presented>,
}

/// How a call for etcd's members or for health arrived. The URLs in a member list must use the same scheme
/// and port offset.
#[derive(Clone, Copy, Default)]
pub(crate) struct EtcdArrival {
    pub(crate) is_tls: bool,
    /// None on the main port.
    pub(crate) port_distance: Option<u16>,
}

/// Why a client's request is refused.
#[derive(Clone, Copy)]
enum Fault<'a> {
    PeerPort,
    EtcdPort,
    PlainText,
    Certificate(&'a str),
}

impl Arrival {
    pub(super) fn check(
        &self,
        gate: &Gate<'_>,
        class: Class,
        head: &mut Request<()>,
    ) -> Result<(), Refusal> {
        let admitted = match class.kind {
            Kind::Node => self.admit_node().map_err(Reason::Grpc),
            _ => {
                let needs_certificate =
                    self.tls.verifies_clients && !gate.takes_tokens(class, head);
                self.admit_client(class, needs_certificate).map_err(|fault| self.explain(fault))
            }
        };
        admitted.map_err(|reason| Refusal::new(reason).closing())?;
        if let Some(Presented::Valid(identity)) = &self.presented {
            head.extensions_mut().insert(identity.clone());
        }
        if class.etcd.and_then(Path::method) == Some(Method::MemberList) || class.is_grpc_health() {
            let port_distance = self.etcd_port().map(|port| port.distance);
            head.extensions_mut()
                .insert(EtcdArrival { is_tls: self.presented.is_some(), port_distance });
        }
        Ok(())
    }

    pub(super) fn etcd_port(&self) -> Option<&EtcdPort> {
        let Port::Etcd(port) = &self.port else { return None };
        Some(port)
    }

    /// The node that the caller's certificate names.
    pub(super) fn node(&self) -> Option<Arc<str>> {
        match &self.presented {
            Some(Presented::Valid(Identity::Node(node))) => Some(Arc::clone(node)),
            _ => None,
        }
    }

    /// Checks a link, or a call of the protocol between nodes.
    pub(super) fn admit_node(&self) -> Result<(), Status> {
        let is_strict = self.tls.mode == TlsMode::Require;
        let reason = match &self.presented {
            _ if self.etcd_port().is_some() => "this port serves only clients of etcd",
            _ if self.port == Port::Clients && is_strict => {
                "this port serves only clients: give all nodes the same peers.port-offset"
            }
            Some(Presented::Valid(Identity::Node(_))) => return Ok(()),
            Some(Presented::Invalid(reason)) => reason,
            Some(_) => "the protocol between nodes requires a node's certificate",
            None if self.tls.peers.is_some() && is_strict => {
                "the protocol between nodes requires TLS here: set ca, cert and key under [peers]"
            }
            None => return Ok(()),
        };
        self.tls.note_refusal(self.from, reason);
        Err(Status::failed_precondition(reason))
    }

    fn admit_client(&self, class: Class, needs_certificate: bool) -> Result<(), Fault<'_>> {
        let is_of_etcd = class.etcd.is_some() || class.is_grpc_health();
        match &self.presented {
            _ if self.port == Port::Peers => Err(Fault::PeerPort),
            _ if self.etcd_port().is_some() && !is_of_etcd => Err(Fault::EtcdPort),
            None if self.tls.clients.is_some() && self.tls.mode == TlsMode::Require => {
                Err(Fault::PlainText)
            }
            None | Some(Presented::Valid(Identity::Client(_))) => Ok(()),
            Some(_) if class.kind == Kind::Probe => Ok(()),
            Some(Presented::Invalid(reason)) => Err(Fault::Certificate(reason)),
            Some(_) if needs_certificate => Err(Fault::Certificate(
                "this node requires a client's certificate: give one with --cert and --key",
            )),
            Some(_) => Ok(()),
        }
    }

    fn explain(&self, fault: Fault<'_>) -> Reason {
        let (status, code, message) = match fault {
            Fault::PeerPort => (
                StatusCode::NOT_FOUND,
                "unknown_path",
                "this port serves only other nodes: use the port that the node advertises",
            ),
            Fault::EtcdPort => (
                StatusCode::NOT_FOUND,
                "unknown_path",
                "this port serves only etcd's v3 API: use the port that the node advertises",
            ),
            Fault::PlainText => (
                StatusCode::BAD_REQUEST,
                "tls_required",
                "this port requires TLS: connect with https://, and give the cluster's CA (--cacert)",
            ),
            Fault::Certificate(reason) => (StatusCode::UNAUTHORIZED, "unauthenticated", reason),
        };
        self.tls.note_refusal(self.from, message);
        let grpc = match fault {
            Fault::PeerPort | Fault::EtcdPort => Status::unimplemented(message),
            _ => Status::unauthenticated(message),
        };
        Reason::Either(ApiError::new(status, code, message), grpc)
    }
}
