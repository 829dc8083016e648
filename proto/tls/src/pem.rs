//! Certificates and keys in PEM.

use std::{cmp::Reverse, fs::File, io::Read, path::Path, sync::Arc};

use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, pem::PemObject},
    sign::{CertifiedKey, SingleCertAndKey},
};
use x509_cert::{crl::CertificateList, der::Decode};

use crate::{error::TlsError, verify::provider};

/// Several times a system's bundle of all public CAs.
const MAX_FILE_BYTES: u64 = 4 << 20;
const LIST_BEGINS: &str = "-----BEGIN X509 CRL-----";
const LIST_ENDS: &str = "-----END X509 CRL-----";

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

    /// The revocation lists, which a file of CAs may hold beside them. The newest comes first, because
    /// verification consults only the first list of each CA.
    pub(crate) fn revocations(
        &self,
    ) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsError> {
        let lists = CertificateRevocationListDer::pem_slice_iter(&self.bytes);
        let lists = lists.collect::<Result<Vec<_>, _>>();
        let mut lists = lists.map_err(|_| self.error("its PEM is damaged or incomplete"))?;
        lists.sort_by_cached_key(|encoded| {
            let list: Option<CertificateList> = Decode::from_der(encoded).ok();
            // Dates have whole seconds. Within one, the longer list is the later.
            Reverse(list.map(|list| {
                let signed = list.tbs_cert_list;
                let length = signed.revoked_certificates.as_ref().map_or(0, Vec::len);
                (signed.this_update.to_system_time(), length)
            }))
        });
        Ok(lists)
    }

    /// The text without these revocation lists. It ends with a newline.
    pub(crate) fn without_revocations(
        &self,
        dropped: &[CertificateRevocationListDer<'static>],
    ) -> String {
        let text = String::from_utf8_lossy(&self.bytes);
        let mut kept = String::new();
        for part in text.split_inclusive(LIST_ENDS) {
            let list = CertificateRevocationListDer::from_pem_slice(part.as_bytes());
            let is_dropped = list.is_ok_and(|list| dropped.contains(&list));
            kept.push_str(match part.split_once(LIST_BEGINS) {
                Some((before, _)) if is_dropped => before,
                _ => part,
            });
        }
        format!("{}\n", kept.trim_end())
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
