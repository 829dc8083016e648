//! A node's certificate, key and CA: loaded from files, checked, and replaced while it runs.

use std::{fmt, path::PathBuf, sync::Arc, time::SystemTime};

use arc_swap::ArcSwap;
use rustls::{
    ClientConfig, ServerConfig, SupportedProtocolVersion,
    client::{Resumption, verify_server_name},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{NoClientAuth, ParsedCertificate, WebPkiClientVerifier, danger::ClientCertVerifier},
    version::TLS13,
};

use crate::{
    accept::PEER_PROTOCOL,
    certificate::Certificate,
    error::{TlsError, defect, early, expired},
    pem::Pem,
    verify::{AnyHost, KeyHolder, provider},
};

static PEER_VERSIONS: &[&SupportedProtocolVersion] = &[&TLS13];
const CLIENT_PROTOCOLS: [&[u8]; 3] = [b"h2", b"http/1.1", b"http/1.0"];

/// Where a set of [`Certificates`] is, all in PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Files {
    /// The node's certificate, followed by those of intermediate CAs.
    pub certificate: PathBuf,
    /// Its private key, unencrypted.
    pub key: PathBuf,
    /// The CAs that sign the other side's certificates, and their revocation lists. Without it, callers are not asked for any.
    pub ca: Option<PathBuf>,
}

/// When the certificates in use expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiry {
    /// The earliest end in the node's chain.
    pub certificate: SystemTime,
    /// The latest end among the CAs.
    pub ca: Option<SystemTime>,
}

/// One set of a node's certificates. Each new connection uses the latest that was loaded.
pub struct Certificates {
    files: Files,
    /// The node's id, if the set is for other nodes.
    node: Option<String>,
    loaded: ArcSwap<Loaded>,
}

#[derive(PartialEq, Eq)]
struct Texts {
    certificate: Pem,
    key: Pem,
    ca: Option<Pem>,
}

pub(crate) struct Loaded {
    texts: Texts,
    expiry: Expiry,
    pub(crate) server: Arc<ServerConfig>,
    /// Verifies the chains of callers.
    pub(crate) callers: Option<Arc<dyn ClientCertVerifier>>,
    /// For calls to other nodes.
    pub(crate) client: Option<Arc<ClientConfig>>,
}

impl Certificates {
    /// Loads the set that a node shows to clients.
    ///
    /// # Errors
    /// If a file cannot be read, the key does not fit, or the certificate is not valid now.
    pub fn for_clients(files: Files) -> Result<Self, TlsError> {
        Self::load(files, None)
    }

    /// Loads the set that a node uses with other nodes.
    ///
    /// # Errors
    /// As [`Certificates::for_clients`], and if a node with the same CA would not take the certificate for that
    /// of `node_id`.
    pub fn for_peers(files: Files, node_id: &str) -> Result<Self, TlsError> {
        Self::load(files, Some(node_id.to_owned()))
    }

    fn load(files: Files, node: Option<String>) -> Result<Self, TlsError> {
        let loaded = Loaded::new(Texts::read(&files)?, node.as_deref())?;
        Ok(Certificates { files, node, loaded: ArcSwap::from_pointee(loaded) })
    }

    /// Reads the files again, which blocks. Returns whether they have changed.
    ///
    /// # Errors
    /// As when they were loaded first. The previous certificates then stay in use.
    pub fn reload(&self) -> Result<bool, TlsError> {
        let texts = Texts::read(&self.files)?;
        if texts == self.loaded.load().texts {
            return Ok(false);
        }
        self.loaded.store(Arc::new(Loaded::new(texts, self.node.as_deref())?));
        Ok(true)
    }

    /// Where they are read from.
    pub fn files(&self) -> &Files {
        &self.files
    }

    /// When those in use expire.
    pub fn expiry(&self) -> Expiry {
        self.loaded.load().expiry
    }

    /// Whether clients accept the certificate for this host name or IP address.
    pub fn covers(&self, host: &str) -> bool {
        let Ok(chain) = self.loaded.load().texts.certificate.certificates() else { return false };
        let both = ParsedCertificate::try_from(&chain[0]).ok().zip(ServerName::try_from(host).ok());
        both.is_some_and(|(certificate, host)| verify_server_name(&certificate, &host).is_ok())
    }

    pub(crate) fn current(&self) -> Arc<Loaded> {
        self.loaded.load_full()
    }
}

impl fmt::Debug for Certificates {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.files.fmt(formatter)
    }
}

impl Texts {
    fn read(files: &Files) -> Result<Self, TlsError> {
        Ok(Texts {
            certificate: Pem::read(&files.certificate)?,
            key: Pem::read(&files.key)?,
            ca: files.ca.as_deref().map(Pem::read).transpose()?,
        })
    }

    fn refuse(&self, defect: String) -> TlsError {
        self.certificate.error(format!("the certificate {defect}"))
    }

    /// Fails unless the certificate and one of the CAs are valid now.
    fn expiry(&self, chain: &[CertificateDer<'_>]) -> Result<Expiry, TlsError> {
        let own = Certificate::parse(&chain[0]).map_err(|defect| self.refuse(defect))?;
        let now = SystemTime::now();
        if now < own.not_before {
            return Err(self.refuse(early(own.not_before)));
        }
        if now > own.not_after {
            return Err(self.refuse(expired(own.not_after)));
        }
        let end = |encoded: &CertificateDer<'_>| Some(Certificate::parse(encoded).ok()?.not_after);
        let certificate = chain.iter().filter_map(end).fold(own.not_after, SystemTime::min);
        let Some(cas) = &self.ca else { return Ok(Expiry { certificate, ca: None }) };
        match cas.certificates()?.iter().filter_map(end).max() {
            Some(end) if now > end => Err(cas.error(format!("the CA {}", expired(end)))),
            ca => Ok(Expiry { certificate, ca }),
        }
    }
}

impl Loaded {
    fn new(texts: Texts, node: Option<&str>) -> Result<Self, TlsError> {
        let own = texts.certificate.with_key(&texts.key)?;
        let chain = texts.certificate.certificates()?;
        let expiry = texts.expiry(&chain)?;
        let callers = texts.ca.as_ref().map(verifier_of).transpose()?;
        let in_handshake: Arc<dyn ClientCertVerifier> = match &callers {
            Some(callers) => Arc::new(KeyHolder(Arc::clone(callers))),
            None => Arc::new(NoClientAuth),
        };
        let versions = if node.is_some() { PEER_VERSIONS } else { rustls::ALL_VERSIONS };
        let mut server = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(versions)
            .expect("ring supports both versions")
            .with_client_cert_verifier(in_handshake)
            .with_cert_resolver(Arc::clone(&own) as _);
        server.ignore_client_order = true;
        let Some(node) = node else {
            server.alpn_protocols = CLIENT_PROTOCOLS.map(<[u8]>::to_vec).into();
            return Ok(Loaded { texts, expiry, server: Arc::new(server), callers, client: None });
        };
        server.alpn_protocols = vec![PEER_PROTOCOL.to_vec()];
        server.send_tls13_tickets = 0;
        let Some((ca, verifier)) = texts.ca.as_ref().zip(callers.as_ref()) else {
            return Err(texts.refuse("of a node requires the file of the CA".to_owned()));
        };
        let callees = AnyHost { roots: ca.roots()?, as_caller: Arc::clone(verifier) };
        check_own(&chain, node, &callees).map_err(|defect| texts.refuse(defect))?;
        let mut client = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(versions)
            .expect("ring supports both versions")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(callees))
            .with_client_cert_resolver(own);
        client.alpn_protocols = vec![PEER_PROTOCOL.to_vec()];
        // A resumed session would skip the verification.
        client.resumption = Resumption::disabled();
        let (server, client) = (Arc::new(server), Some(Arc::new(client)));
        Ok(Loaded { texts, expiry, server, callers, client })
    }
}

fn verifier_of(ca: &Pem) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let builder = WebPkiClientVerifier::builder_with_provider(ca.roots()?, provider());
    let builder = builder.with_crls(ca.revocations()?).allow_unknown_revocation_status();
    builder.build().map_err(|error| ca.error(error))
}

/// Checks a node's own chain as the other nodes will, when it calls and when it is called.
fn check_own(chain: &[CertificateDer<'_>], node: &str, callees: &AnyHost) -> Result<(), String> {
    let own = Certificate::parse(&chain[0])?;
    let named = own.node()?;
    if named != node {
        return Err(format!("belongs to node {named}, but this is node {node}"));
    }
    callees.verify(&chain[0], &chain[1..], UnixTime::now()).map_err(|error| defect(&error))
}
