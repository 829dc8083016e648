//! The caller's side of a connection.

use std::{
    fmt, io,
    net::SocketAddr,
    path::Path,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, SystemTime},
};

use hyper_util::rt::TokioIo;
use rustls::{ClientConfig, ClientConnection, pki_types::ServerName};
use tokio::{io::DuplexStream, net::TcpStream, time::timeout};
use tokio_rustls::TlsConnector;
use tonic::transport::{self, Channel, Endpoint, Uri};
use tower::Service;

use crate::{
    accept::PEER_PROTOCOL,
    cas::{Cas, Trusted},
    certificate::Certificate,
    certificates::Certificates,
    dial::dial,
    error::TlsError,
    lookup::{Found, look_up},
    pem::Pem,
    stream::{Stream, buffered},
    trust::Trust,
    verify::provider,
};

/// A client's TLS settings: the CAs that it trusts, and its own certificate if it has one.
///
/// It can also be made from a `rustls::ClientConfig`, for example one that renews its certificate.
#[derive(Clone)]
pub struct ClientTls(Arc<ClientConfig>, Option<Trusted>);

impl ClientTls {
    /// Reads PEM files, once: the CAs, and the client's certificate and key. Without `ca` the system's CAs are
    /// trusted, or those in the file that `SSL_CERT_FILE` names. A server is refused if a revocation list
    /// among the CAs has its certificate.
    ///
    /// # Errors
    /// If a file cannot be read or parsed, or the key does not fit the certificate.
    pub fn from_files(ca: Option<&Path>, own: Option<(&Path, &Path)>) -> Result<Self, TlsError> {
        let cas = ca.map_or_else(Cas::of_system, |path| Cas::of(&Pem::read(path)?))?;
        let own = match own {
            Some((certificate, key)) => Some((Pem::read(certificate)?, Pem::read(key)?)),
            None => None,
        };
        Ok(ClientTls(Self::new(&cas, own)?.0, ca.map(|_| cas.trusted())))
    }

    /// The CAs and revocations of the file that [`ClientTls::from_files`] was given, if any.
    #[doc(hidden)]
    pub fn trusted(&self) -> Option<Trusted> {
        self.1
    }

    /// Takes the CAs, and the client's certificate and key, as PEM.
    ///
    /// # Errors
    /// If one cannot be parsed, or the key does not fit the certificate.
    pub fn from_pem(ca: &str, own: Option<(&str, &str)>) -> Result<Self, TlsError> {
        let pem = |origin: &str, text: &str| Pem::new(origin, text.as_bytes());
        let own = match own {
            Some((chain, key)) => {
                Some((pem("the client's certificate", chain)?, pem("the key", key)?))
            }
            None => None,
        };
        Self::new(&Cas::of(&pem("the CA", ca)?)?, own)
    }

    fn new(ca: &Cas, own: Option<(Pem, Pem)>) -> Result<Self, TlsError> {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("ring supports both versions")
            .with_webpki_verifier(ca.of_servers());
        Ok(Self::from(match own {
            Some((chain, key)) => builder.with_client_cert_resolver(chain.with_key(&key)?),
            None => builder.with_no_client_auth(),
        }))
    }

    /// The same settings for connections that speak HTTP/1.1 instead of gRPC.
    pub fn for_http1(&self) -> Self {
        let mut config = ClientConfig::clone(&self.0);
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        ClientTls(Arc::new(config), self.1)
    }
}

impl From<ClientConfig> for ClientTls {
    fn from(mut config: ClientConfig) -> Self {
        if config.alpn_protocols.is_empty() {
            config.alpn_protocols = vec![b"h2".to_vec()];
        }
        ClientTls(Arc::new(config), None)
    }
}

impl From<&ClientTls> for ClientConfig {
    fn from(tls: &ClientTls) -> Self {
        ClientConfig::clone(&tls.0)
    }
}

impl fmt::Debug for ClientTls {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ClientTls").finish_non_exhaustive()
    }
}

/// The default time for a lookup: with a dead name server, glibc takes 5 s for each of Kubernetes' three search
/// domains and for the name itself.
const LOOKUP_WITHIN: Duration = Duration::from_secs(25);

/// Makes connections, with or without TLS.
///
/// A name is looked up for each connection. While DNS is slow or down, its last known addresses are used.
#[derive(Clone, Debug)]
pub struct Connector {
    security: Security,
    /// The timeout for connecting and the handshake together.
    within: Duration,
    /// The timeout for the DNS lookup.
    lookup_within: Duration,
    /// The only address to dial, whatever the name resolves to.
    pinned: Option<SocketAddr>,
    tunnel: Option<Arc<dyn Tunnel>>,
    pipe: Option<Arc<dyn Pipe>>,
}

/// Opens connections to a server in this process.
#[doc(hidden)]
pub trait Pipe: fmt::Debug + Send + Sync {
    /// The caller's end of a new connection.
    fn open(&self) -> DuplexStream;
}

/// Opens sockets that reach a server through another machine. TLS runs from end to end over them.
#[doc(hidden)]
pub trait Tunnel: fmt::Debug + Send + Sync {
    /// A socket on which nothing was sent to the server yet.
    fn open(&self) -> Pin<Box<dyn Future<Output = io::Result<TcpStream>> + Send + '_>>;
}

#[derive(Clone, Debug)]
enum Security {
    Plain,
    Client(ClientTls),
    Peer { own: Arc<Certificates>, callee: Option<Arc<str>> },
}

impl Connector {
    /// For a client. With TLS, the server's certificate must name the host that is dialled.
    pub fn new(tls: Option<ClientTls>, within: Duration) -> Self {
        Self::with(tls.map_or(Security::Plain, Security::Client), within)
    }

    /// For a node. The server must have the certificate of `callee`, or of any node if that is
    /// `None`.
    pub fn to_node(own: Arc<Certificates>, callee: Option<&str>, within: Duration) -> Self {
        Self::with(Security::Peer { own, callee: callee.map(Arc::from) }, within)
    }

    fn with(security: Security, within: Duration) -> Self {
        let lookup_within = LOOKUP_WITHIN;
        Connector { security, within, lookup_within, pinned: None, tunnel: None, pipe: None }
    }

    /// A connector that opens a pipe, whatever the address.
    #[doc(hidden)]
    pub fn in_process(pipe: Arc<dyn Pipe>) -> Self {
        Connector { pipe: Some(pipe), ..Self::with(Security::Plain, Duration::ZERO) }
    }

    /// The same connector, with the sockets of a tunnel.
    #[doc(hidden)]
    #[must_use]
    pub fn through(&self, tunnel: Arc<dyn Tunnel>) -> Self {
        Connector { tunnel: Some(tunnel), ..self.clone() }
    }

    /// Sets how long the lookup of a name may take, besides the time for the connection; 25 s unless set.
    #[must_use]
    pub fn lookup_timeout(self, lookup_within: Duration) -> Self {
        Connector { lookup_within, ..self }
    }

    /// Each address of `host:port`, with a connector that dials only that address.
    ///
    /// # Errors
    /// If the lookup fails.
    pub async fn each_address(&self, address: &str) -> Result<Vec<(SocketAddr, Self)>, TlsError> {
        let found = look_up(address, self.lookup_within).await?;
        let pin = |at| (at, Connector { pinned: Some(at), ..self.clone() });
        Ok(found.addresses.into_iter().map(pin).collect())
    }

    /// Connects to `host:port`.
    ///
    /// # Errors
    /// If the lookup, the connection or its handshake fails, or takes too long. Nothing was sent then.
    pub async fn stream(&self, address: &str) -> Result<Stream, TlsError> {
        if let Some(pipe) = &self.pipe {
            return Ok(Stream::piped(pipe.open()));
        }
        let found = match self.pinned {
            _ if self.tunnel.is_some() => Found { addresses: Vec::new(), is_old: false },
            Some(pinned) => Found { addresses: vec![pinned], is_old: false },
            None => look_up(address, self.lookup_within).await?,
        };
        let opened = timeout(self.within, self.open(address, &found.addresses)).await;
        match opened.unwrap_or_else(|late| Err(io::Error::from(late).into())) {
            Err(TlsError::Io(error)) if found.is_old => {
                let message = format!("{error}, at the last known address: DNS is slow or down");
                Err(io::Error::new(error.kind(), message).into())
            }
            opened => opened,
        }
    }

    async fn open(&self, address: &str, found: &[SocketAddr]) -> Result<Stream, TlsError> {
        let stream = match &self.tunnel {
            Some(tunnel) => tunnel.open().await?,
            None => dial(found).await?,
        };
        stream.set_nodelay(true)?;
        let handshake = |config: Arc<ClientConfig>, stream: TcpStream| {
            host_of(address).map(|host| TlsConnector::from(config).connect(host, buffered(stream)))
        };
        let (own, callee) = match &self.security {
            Security::Plain => return Ok(stream.into()),
            Security::Client(tls) => {
                let connecting = handshake(Arc::clone(&tls.0), stream)?;
                let stream = connecting.await.map_err(TlsError::of_handshake)?;
                return Ok(Stream::encrypted(stream.into(), Trust::Unwatched));
            }
            Security::Peer { own, callee } => (own, callee),
        };
        let (loaded, began) = (own.current(), SystemTime::now());
        let config = loaded.client.clone().ok_or_else(|| {
            TlsError::Handshake("this node's certificates are for clients".to_owned())
        })?;
        let connecting = handshake(config, stream)?;
        let stream = connecting.await.map_err(TlsError::of_handshake)?;
        let session = stream.get_ref().1;
        check_callee(session, callee.as_deref()).map_err(TlsError::Handshake)?;
        let trust = own.open.watch(session.peer_certificates().unwrap_or_default(), loaded, began);
        Ok(Stream::encrypted(stream.into(), trust))
    }

    /// Connects for gRPC. `endpoint` has the scheme `http` in any case, and no connect timeout.
    ///
    /// # Errors
    /// As [`Connector::stream`]; see [`TlsError::handshake_behind`].
    pub async fn channel(&self, endpoint: Endpoint) -> Result<Channel, transport::Error> {
        self.with_scheme(endpoint).connect_with_connector(self.clone()).await
    }

    /// Like [`Connector::channel`], but connects when the channel is used.
    pub fn lazy_channel(&self, endpoint: Endpoint) -> Channel {
        self.with_scheme(endpoint).connect_with_connector_lazy(self.clone())
    }

    /// Prepares an endpoint for a connector that wraps this one.
    pub fn with_scheme(&self, endpoint: Endpoint) -> Endpoint {
        match self.security {
            Security::Plain => endpoint,
            _ => as_https(endpoint),
        }
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = TlsError;
    type Future = Pin<Box<dyn Future<Output = Result<TokioIo<Stream>, TlsError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), TlsError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move {
            let address = uri.authority().map_or("", |authority| authority.as_str());
            connector.stream(address).await.map(TokioIo::new)
        })
    }
}

/// Only requests get the scheme `https`. In the endpoint's own URI it would make tonic add its TLS too, in
/// programs that have enabled that.
fn as_https(endpoint: Endpoint) -> Endpoint {
    let origin = endpoint.uri().authority().and_then(|at| format!("https://{at}").parse().ok());
    match origin {
        Some(origin) => endpoint.origin(origin),
        None => endpoint,
    }
}

fn host_of(address: &str) -> Result<ServerName<'static>, TlsError> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let host = host.split_once('%').map_or(host, |(ip, _zone)| ip);
    ServerName::try_from(host.to_owned())
        .map_err(|_| TlsError::Handshake(format!("{host:?} cannot be the name in a certificate")))
}

/// Checks that a server, whose chain was verified, is the node that was dialled.
fn check_callee(session: &ClientConnection, expected: Option<&str>) -> Result<(), String> {
    let certificate = session.peer_certificates().and_then(<[_]>::first);
    let certificate = certificate.filter(|_| session.alpn_protocol() == Some(PEER_PROTOCOL));
    let certificate = certificate.ok_or("it does not speak the protocol between nodes")?;
    let its = |defect: String| format!("its certificate {defect}");
    let certificate = Certificate::parse(certificate).map_err(its)?;
    let found = certificate.node().map_err(its)?;
    match expected {
        Some(expected) if expected != found => {
            Err(its(format!("belongs to node {found}, not to {expected}: is the address right?")))
        }
        _ => Ok(()),
    }
}
