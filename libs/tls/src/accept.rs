//! The server's side of a handshake.

use std::time::SystemTime;

use rustls::{
    pki_types::{CertificateDer, UnixTime},
    server::{Acceptor, danger::ClientCertVerifier},
};
use tokio::{io::AsyncWriteExt, net::TcpStream};
use tokio_rustls::LazyConfigAcceptor;

use crate::{
    certificate::{Certificate, Identity},
    certificates::Certificates,
    error::{TlsError, defect},
    stream::{Stream, buffered},
    trust::Trust,
};

/// The first byte of a TLS connection (RFC 8446, 5.1).
pub const HANDSHAKE_BYTE: u8 = 22;
/// The application protocol (ALPN) by which a node says that it calls as a node.
pub const PEER_PROTOCOL: &[u8] = b"raftkv-peer";

/// The answer to a handshake for which there are no certificates. Callers recognise it as plain text.
const NO_TLS: &[u8] = b"HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";

/// A connection after its handshake.
#[derive(Debug)]
pub struct Accepted {
    /// The connection.
    pub stream: Stream,
    /// The caller's certificate. The server must refuse a caller whose certificate is invalid.
    pub presented: Presented,
}

/// The certificate that a caller presented.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Presented {
    /// A client has none, or was not asked for one.
    Nothing,
    /// It was verified.
    Valid(Identity),
    /// It is not accepted, and why. A node without a certificate counts as this too.
    Invalid(String),
}

/// Does the handshake with a client or with a node. The caller of this function limits its time.
///
/// # Errors
/// If the handshake fails, or there are no certificates for that kind of caller.
pub async fn accept(
    stream: TcpStream,
    for_clients: Option<&Certificates>,
    for_peers: Option<&Certificates>,
) -> Result<Accepted, TlsError> {
    let hello = LazyConfigAcceptor::new(Acceptor::default(), buffered(stream)).await;
    let mut start = hello.map_err(TlsError::of_handshake)?;
    let is_node =
        start.client_hello().alpn().is_some_and(|mut all| all.any(|one| one == PEER_PROTOCOL));
    let Some(certificates) = (if is_node { for_peers } else { for_clients }) else {
        start.io.write_all(NO_TLS).await?;
        let kind = if is_node { "nodes" } else { "clients" };
        return Err(TlsError::Handshake(format!("this port has no certificate for {kind}")));
    };
    let (loaded, began) = (certificates.current(), SystemTime::now());
    let stream = start.into_stream(loaded.server.clone()).await.map_err(TlsError::of_handshake)?;
    let chain = stream.get_ref().1.peer_certificates().and_then(<[_]>::split_first);
    let presented = match chain.zip(loaded.callers.as_deref()) {
        Some(((own, intermediates), verifier)) => identify(own, intermediates, verifier, is_node)
            .map_or_else(
                |defect| Presented::Invalid(format!("the caller's certificate {defect}")),
                Presented::Valid,
            ),
        None if is_node => Presented::Invalid("the calling node has no certificate".to_owned()),
        None => Presented::Nothing,
    };
    let trust = match (&presented, stream.get_ref().1.peer_certificates()) {
        (Presented::Valid(_), Some(chain)) => certificates.open.watch(chain, loaded, began),
        _ => Trust::Unwatched,
    };
    Ok(Accepted { stream: Stream::encrypted(stream.into(), trust), presented })
}

fn identify(
    own: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    verifier: &dyn ClientCertVerifier,
    is_node: bool,
) -> Result<Identity, String> {
    let verified = verifier.verify_client_cert(own, intermediates, UnixTime::now());
    verified.map_err(|error| defect(&error))?;
    let certificate = Certificate::parse(own)?;
    Ok(match is_node {
        true => Identity::Node(certificate.node()?.into()),
        false => Identity::Client(certificate.client()?.into()),
    })
}
