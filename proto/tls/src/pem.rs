//! Certificates and keys in PEM.

use std::{fs::File, io::Read, path::Path, sync::Arc};

use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, pem::PemObject},
    sign::{CertifiedKey, SingleCertAndKey},
};

use crate::{error::TlsError, verify::provider};

/// Several times a system's bundle of all public CAs.
const MAX_FILE_BYTES: u64 = 4 << 20;

/// The text of a PEM file. It may hold a key, so it is not `Debug`.
#[derive(PartialEq, Eq)]
pub(crate) struct Pem {
    origin: String,
    bytes: Vec<u8>,
}

impl Pem {
    pub(crate) fn new(origin: &str, bytes: &[u8]) -> Self {
        Pem { origin: origin.to_owned(), bytes: bytes.to_vec() }
    }

    pub(crate) fn read(path: &Path) -> Result<Self, TlsError> {
        let (origin, mut bytes) = (path.display().to_string(), Vec::new());
        match File::open(path).and_then(|file| file.take(MAX_FILE_BYTES).read_to_end(&mut bytes)) {
            Ok(_) => Ok(Pem { origin, bytes }),
            Err(error) => Err(TlsError::unusable(origin, format!("cannot read it: {error}"))),
        }
    }

    pub(crate) fn error(&self, reason: impl ToString) -> TlsError {
        TlsError::unusable(&self.origin, reason)
    }

    /// At least one certificate.
    pub(crate) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        match CertificateDer::pem_slice_iter(&self.bytes).collect::<Result<Vec<_>, _>>() {
            Ok(chain) if !chain.is_empty() => Ok(chain),
            Ok(_) => Err(self.error("it holds no certificate in PEM (BEGIN CERTIFICATE)")),
            Err(_) => Err(self.error("its PEM is damaged or incomplete")),
        }
    }

    /// The revocation lists, which a file of CAs may hold beside them.
    pub(crate) fn revocations(
        &self,
    ) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsError> {
        let lists = CertificateRevocationListDer::pem_slice_iter(&self.bytes);
        lists.collect::<Result<_, _>>().map_err(|_| self.error("its PEM is damaged or incomplete"))
    }

    /// The text before the revocation lists.
    pub(crate) fn without_revocations(&self) -> String {
        let text = String::from_utf8_lossy(&self.bytes);
        text.split("-----BEGIN X509 CRL-----").next().unwrap_or_default().to_owned()
    }

    pub(crate) fn key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        // The parser's error can quote the file.
        PrivateKeyDer::from_pem_slice(&self.bytes)
            .map_err(|_| self.error("it holds no unencrypted private key in PEM"))
    }

    pub(crate) fn roots(&self) -> Result<Arc<RootCertStore>, TlsError> {
        let mut roots = RootCertStore::empty();
        match roots.add_parsable_certificates(self.certificates()?) {
            (0, _) => Err(self.error("it holds no certificate that can serve as a CA")),
            _ => Ok(Arc::new(roots)),
        }
    }

    /// This chain with its key, for a handshake.
    pub(crate) fn with_key(&self, key: &Pem) -> Result<Arc<SingleCertAndKey>, TlsError> {
        match CertifiedKey::from_der(self.certificates()?, key.key()?, &provider()) {
            Ok(certified) => Ok(Arc::new(certified.into())),
            Err(rustls::Error::InconsistentKeys(_)) => {
                Err(key.error(format!("it is not the key of {}", self.origin)))
            }
            Err(error @ rustls::Error::InvalidCertificate(_)) => Err(self.error(error)),
            Err(error) => Err(key.error(error)),
        }
    }
}
