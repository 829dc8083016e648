//! A node's certificate, key and CA: loaded from files, checked, and replaced while it runs.

use std::{fmt, path::PathBuf, sync::Arc, time::SystemTime};

use arc_swap::ArcSwap;
use rustls::{
    CertificateError, ClientConfig, ServerConfig, SupportedProtocolVersion,
    client::{Resumption, verify_server_name},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{NoClientAuth, ParsedCertificate, danger::ClientCertVerifier},
    version::TLS13,
};

use crate::{
    accept::PEER_PROTOCOL,
    cas::{Cas, Trusted},
    certificate::Certificate,
    error::{TlsError, defect_of_own, early, expired},
    pem::Pem,
    served::Served,
    trust::OpenConnections,
    verify::{AnyHost, KeyHolder, provider},
};

static PEER_VERSIONS: &[&SupportedProtocolVersion] = &[&TLS13];
const CLIENT_PROTOCOLS: [&[u8]; 3] = [b"h2", b"http/1.1", b"http/1.0"];

/// The paths of a set of [`Certificates`], all in PEM.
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
    /// The earliest expiry in the node's chain.
    pub certificate: SystemTime,
    /// The latest expiry among the CAs.
    pub ca: Option<SystemTime>,
}

/// A summary of the files in use, for operators.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// The numbers of CAs, revocation lists and their entries, if there is a CA file.
    pub cas: Option<String>,
    /// Likely mistakes, each with its file.
    pub warnings: Vec<String>,
}

/// One set of a node's certificates. Each new connection uses the latest that was loaded.
pub struct Certificates {
    files: Files,
    /// The node's id, if the set is for other nodes.
    node: Option<String>,
    /// A host that a reload must not drop.
    host: Option<String>,
    loaded: ArcSwap<Loaded>,
    pub(crate) open: OpenConnections,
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
    is_revoked: bool,
    /// None if the set is for other nodes.
    served: Option<Served>,
    summary: Summary,
    trusted: Option<Trusted>,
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
    /// If a file cannot be read, the key does not fit, a revocation list cannot be applied, or no client
    /// would accept the chain now.
    pub fn for_clients(files: Files) -> Result<Self, TlsError> {
        Self::load(files, None)
    }

    /// Makes reloads refuse a certificate that lacks this host, if the one in use has it.
    pub fn keeping_host(self, host: &str) -> Self {
        Certificates { host: Some(host.to_owned()), ..self }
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
        let loaded = Loaded::new(Texts::read(&files)?, node.as_deref(), false)?;
        let (loaded, open) = (ArcSwap::from_pointee(loaded), OpenConnections::default());
        Ok(Certificates { files, node, host: None, loaded, open })
    }

    /// Reads the files again, which blocks. Returns whether they have changed.
    ///
    /// New files apply to open connections too ([`Certificates::review_connections`]).
    ///
    /// # Errors
    /// As when they were loaded first, and if clients would refuse a new chain but not the previous one. The
    /// previous files then stay in use. But the certificate that is in use may have expired or been revoked,
    /// so that newer revocation lists still take effect.
    pub fn reload(&self) -> Result<bool, TlsError> {
        let texts = Texts::read(&self.files)?;
        let current = self.current();
        if texts == current.texts {
            return Ok(false);
        }
        let is_in_use = texts.certificate == current.texts.certificate;
        let next = Loaded::new(texts, self.node.as_deref(), is_in_use)?;
        if !is_in_use {
            next.check_after(&current, self.host.as_deref())
                .map_err(|defect| next.texts.refuse(defect))?;
        }
        self.loaded.store(Arc::new(next));
        self.review_connections();
        Ok(true)
    }

    /// Closes each connection whose remote certificate has expired, was revoked or no longer has a trusted CA.
    /// Call it regularly: it also frees the records of closed connections. It can be slow, because it may
    /// verify the certificate chain of every connection.
    pub fn review_connections(&self) {
        self.open.review(&self.current(), SystemTime::now());
    }

    /// The paths that they are read from.
    pub fn files(&self) -> &Files {
        &self.files
    }

    /// When those in use expire.
    pub fn expiry(&self) -> Expiry {
        self.loaded.load().expiry
    }

    /// Describes those in use, for the log.
    pub fn summary(&self) -> Summary {
        self.loaded.load().summary.clone()
    }

    /// The CAs and revocations in force, if there is a CA file.
    #[doc(hidden)]
    pub fn trusted(&self) -> Option<Trusted> {
        self.loaded.load().trusted
    }

    /// Whether the CA's file revokes the node's certificate.
    pub fn is_revoked(&self) -> bool {
        self.loaded.load().is_revoked
    }

    /// Whether clients accept the certificate for this host name or IP address.
    pub fn covers(&self, host: &str) -> bool {
        self.loaded.load().texts.covers(host)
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

    fn covers(&self, host: &str) -> bool {
        let Ok(chain) = self.certificate.certificates() else { return false };
        let both = ParsedCertificate::try_from(&chain[0]).ok().zip(ServerName::try_from(host).ok());
        both.is_some_and(|(certificate, host)| verify_server_name(&certificate, &host).is_ok())
    }

    /// Warns of revocation lists that may have no effect.
    fn summary(&self, cas: Option<&Cas>) -> Result<Summary, TlsError> {
        let (lists, mut warnings) = (cas.map_or(&[][..], |cas| &cas.lists), Vec::new());
        if let Some(file) = &self.ca {
            for list in lists.iter().filter(|list| !list.has_ca) {
                let words = format!(
                    "the revocation list is of {}, which is not in this file: it applies only if \
                     that is an intermediate CA",
                    list.fields.issuer
                );
                warnings.push(file.error_at(&list.encoded.span, &words).to_string());
            }
        }
        for stray in self.certificate.lists()? {
            if !lists.iter().any(|list| list.encoded.bytes == stray.bytes) {
                let words = "a revocation list has no effect here: it belongs in the CA file";
                warnings.push(self.certificate.error_at(&stray.span, words).to_string());
            }
        }
        Ok(Summary { cas: cas.map(Cas::to_string), warnings })
    }

    /// Fails unless the certificate and one of the CAs are valid now. A certificate in use may have expired.
    fn expiry(&self, chain: &[CertificateDer<'_>], is_in_use: bool) -> Result<Expiry, TlsError> {
        let own = Certificate::parse(&chain[0]).map_err(|defect| self.refuse(defect))?;
        let now = SystemTime::now();
        if now < own.not_before {
            return Err(self.refuse(early(own.not_before)));
        }
        if now > own.not_after && !is_in_use {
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
    /// `is_in_use` says that the node already shows this certificate.
    fn new(texts: Texts, node: Option<&str>, is_in_use: bool) -> Result<Self, TlsError> {
        let own = texts.certificate.with_key(&texts.key)?;
        let chain = texts.certificate.certificates()?;
        let expiry = texts.expiry(&chain, is_in_use)?;
        let cas = texts.ca.as_ref().map(Cas::of).transpose()?;
        let (callers, trusted) = cas.as_ref().map(|cas| (cas.of_callers(), cas.trusted())).unzip();
        let mut summary = texts.summary(cas.as_ref())?;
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
            let (served, is_revoked) = check_served(&texts, cas.as_ref(), is_in_use)?;
            summary.warnings.extend(served.warning().map(|flaw| texts.refuse(flaw).to_string()));
            let (served, server, client) = (Some(served), Arc::new(server), None);
            return Ok(Loaded {
                texts,
                expiry,
                is_revoked,
                served,
                summary,
                trusted,
                server,
                callers,
                client,
            });
        };
        server.alpn_protocols = vec![PEER_PROTOCOL.to_vec()];
        server.send_tls13_tickets = 0;
        let Some((cas, verifier)) = cas.zip(callers.as_ref()) else {
            return Err(texts.refuse("of a node requires the file of the CA".to_owned()));
        };
        let callees = AnyHost { roots: cas.roots, as_caller: Arc::clone(verifier) };
        let in_use_until = is_in_use.then_some(expiry.certificate);
        let is_revoked = check_own(&chain, node, &callees, in_use_until)
            .map_err(|defect| texts.refuse(defect))?;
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
        let served = None;
        Ok(Loaded { texts, expiry, is_revoked, served, summary, trusted, server, callers, client })
    }

    /// Fails if clients that accept the `previous` certificate are likely to refuse this one.
    fn check_after(&self, previous: &Loaded, host: Option<&str>) -> Result<(), String> {
        if let Some(host) = host
            && previous.texts.covers(host)
            && !self.texts.covers(host)
        {
            return Err(format!(
                "does not name {host}, which this node advertises: issue one with that name"
            ));
        }
        let both = self.served.as_ref().zip(previous.served.as_ref());
        both.map_or(Ok(()), |(served, previous)| served.check_after(previous))
    }
}

/// Checks the chain for clients, unless it is in use. Also returns whether it is revoked.
fn check_served(
    texts: &Texts,
    cas: Option<&Cas>,
    is_in_use: bool,
) -> Result<(Served, bool), TlsError> {
    let chain = texts.certificate.certificates()?;
    let known = texts.ca.as_ref().map(Pem::certificates).transpose()?.unwrap_or_default();
    let served = Served::examine(&chain, &known).map_err(|defect| texts.refuse(defect))?;
    let is_revoked = cas.is_some_and(|cas| chain.iter().any(|one| cas.has_revoked(one)));
    if !is_in_use {
        served.check().map_err(|defect| texts.refuse(defect))?;
        if is_revoked {
            return Err(texts.refuse("was revoked".to_owned()));
        }
    }
    Ok((served, is_revoked))
}

/// Checks a node's own chain as the other nodes will, when it calls and when it is called. A chain in use
/// is checked as of its end at the latest, and may be revoked. Returns whether it is.
fn check_own(
    chain: &[CertificateDer<'_>],
    node: &str,
    callees: &AnyHost,
    in_use_until: Option<SystemTime>,
) -> Result<bool, String> {
    let own = Certificate::parse(&chain[0])?;
    let named = own.node()?;
    if named != node {
        return Err(format!("belongs to node {named}, but this is node {node}"));
    }
    let now = SystemTime::now();
    let at = in_use_until.map_or(now, |end| end.min(now));
    let at =
        UnixTime::since_unix_epoch(at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default());
    match callees.verify(&chain[0], &chain[1..], at) {
        Ok(()) => Ok(false),
        Err(rustls::Error::InvalidCertificate(CertificateError::Revoked))
            if in_use_until.is_some() =>
        {
            Ok(true)
        }
        Err(error) => Err(defect_of_own(&error)),
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, time::Duration};

    use super::*;
    use crate::{Authority, Validity};

    #[test]
    fn an_expired_or_revoked_node_takes_newer_revocation_lists_but_no_foreign_ca() {
        let (folder, day) = (tempfile::tempdir().unwrap(), Duration::from_secs(86_400));
        let write = |name: &str, text: &str| {
            let path = folder.path().join(name);
            fs::write(&path, text).unwrap();
            path
        };
        let now = SystemTime::now();
        for until in [now + day, now - day] {
            let (authority, ca) = Authority::create(Validity::lasting(day)).unwrap();
            let own = authority.node("a", &[], Validity { from: now - 2 * day, until }).unwrap();
            let other = authority.node("b", &[], Validity::lasting(day)).unwrap();
            let (certificate, key) = (write("a.crt", &own.certificate), write("a.key", &own.key));
            let (ca, other) =
                (write("ca.crt", &ca.certificate), write("b.crt", &other.certificate));
            let files = Files { certificate: certificate.clone(), key, ca: Some(ca.clone()) };
            let loaded = Loaded::new(Texts::read(&files).unwrap(), Some("a"), true).unwrap();
            let (node, loaded) = (Some("a".to_owned()), ArcSwap::from_pointee(loaded));
            let certificates =
                Certificates { files, node, host: None, loaded, open: OpenConnections::default() };
            assert!(!certificates.is_revoked());
            for revoked in [&certificate, &other] {
                write("ca.crt", &authority.revoke(&ca, revoked).unwrap());
                assert!(certificates.reload().unwrap() && certificates.is_revoked());
            }
            write("ca.crt", &Authority::create(Validity::lasting(day)).unwrap().1.certificate);
            let error = certificates.reload().unwrap_err().to_string();
            assert!(error.contains("not signed by a trusted CA"), "{error}");
        }
    }
}
