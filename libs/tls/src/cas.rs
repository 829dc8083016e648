//! A file of CAs and their revocation lists, as nodes and clients use it.
//!
//! Invariant: the file is refused as a whole if one of its lists cannot be applied. A list whose CA is not in
//! the file is verified in each handshake that brings that CA, and fails the handshake if it is forged.

use std::{cmp::Reverse, collections::BTreeSet, env, fmt, path::PathBuf, sync::Arc};

use rustls::{
    RootCertStore,
    client::WebPkiServerVerifier,
    pki_types::{CertificateDer, CertificateRevocationListDer, TrustAnchor},
    server::{WebPkiClientVerifier, danger::ClientCertVerifier},
};
use sha2::{Digest, Sha256};
use webpki::{CertRevocationList, EndEntityCert, OwnedCertRevocationList};
use x509_cert::{
    crl::{CertificateList, RevokedCert, TbsCertList},
    der::Decode,
};

use crate::{
    error::{KEY_KINDS, SIGNATURE_KINDS, TlsError},
    pem::{EncodedList, Pem},
    signed::{Signed, has_supported_key},
    verify::provider,
};

/// Where Debian, Red Hat, SUSE, and Alpine and macOS keep the CAs that the system trusts.
const SYSTEM_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];
const CHECKED: &str = "there is a CA, and each list was parsed";

/// The checked content of a file of CAs.
pub(crate) struct Cas {
    /// Without the intermediate CAs that a list revokes, and those below them.
    pub(crate) roots: Arc<RootCertStore>,
    /// The newest comes first, because verification consults only the first list of each CA.
    pub(crate) lists: Vec<List>,
}

/// Hashes of a CA file's effect. The order of its blocks, and lists that newer ones replace, do not change them.
#[doc(hidden)]
#[derive(Clone, Copy)]
pub struct Trusted {
    /// Of the CAs that are trusted.
    pub cas: [u8; 32],
    /// Of the certificates that are revoked.
    pub revoked: [u8; 32],
}

/// A revocation list that can be applied.
pub(crate) struct List {
    pub(crate) encoded: EncodedList,
    pub(crate) fields: TbsCertList,
    /// Whether the CA that signed it is in the same file.
    pub(crate) has_ca: bool,
    lookup: CertRevocationList<'static>,
}

impl Cas {
    pub(crate) fn of(file: &Pem) -> Result<Self, TlsError> {
        let certificates = file.certificates()?;
        let anchors = certificates.iter().flat_map(webpki::anchor_from_trusted_cert);
        let anchors: Vec<TrustAnchor<'_>> = anchors.collect();
        let list = |encoded: EncodedList| {
            let span = encoded.span.clone();
            List::new(encoded, &anchors)
                .map_err(|defect| file.error_at(&span, &format!("the revocation list {defect}")))
        };
        let mut lists = file.lists()?.into_iter().map(list).collect::<Result<Vec<_>, _>>()?;
        // Dates have whole seconds. Within one, the longer list is the later.
        lists.sort_by_key(|list| {
            Reverse((list.fields.this_update.to_system_time(), list.entries().len()))
        });
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(unrevoked(&lists, &certificates).into_iter().cloned());
        if roots.is_empty() {
            return Err(file.error("its lists revoke all of its CAs: add the root CA"));
        }
        if !roots.roots.iter().any(has_supported_key) {
            let reason = format!("the CA's kind of key is not supported: use {KEY_KINDS}");
            return Err(file.error(reason));
        }
        Ok(Cas { roots: Arc::new(roots), lists })
    }

    /// The system's CAs, or those in the file that `SSL_CERT_FILE` names. The user did not choose them, so
    /// one that cannot be read is left out.
    pub(crate) fn of_system() -> Result<Self, TlsError> {
        let usual = || SYSTEM_BUNDLES.iter().map(PathBuf::from).find(|path| path.exists());
        let Some(path) = env::var_os("SSL_CERT_FILE").map(PathBuf::from).or_else(usual) else {
            let reason = "none found; give the cluster's CA file";
            return Err(TlsError::unusable("the system's CAs", reason));
        };
        Cas::of(&Pem::read(&path)?.without_unreadable())
    }

    pub(crate) fn has_revoked(&self, certificate: &CertificateDer<'_>) -> bool {
        is_revoked(&self.lists, certificate)
    }

    pub(crate) fn trusted(&self) -> Trusted {
        let cas = self.roots.roots.iter().map(|ca| {
            let constraints = ca.name_constraints.as_deref().unwrap_or_default();
            [&*ca.subject, &*ca.subject_public_key_info, constraints]
        });
        let mut issuers = BTreeSet::new();
        let newest = self.lists.iter().filter(|list| issuers.insert(list.lookup.issuer()));
        let revoked = newest.flat_map(|list| {
            list.entries().iter().map(|one| [list.lookup.issuer(), one.serial_number.as_bytes()])
        });
        Trusted { cas: hash_of_set(cas), revoked: hash_of_set(revoked) }
    }

    /// Verifies the chains of callers.
    pub(crate) fn of_callers(&self) -> Arc<dyn ClientCertVerifier> {
        let roots = Arc::clone(&self.roots);
        let builder = WebPkiClientVerifier::builder_with_provider(roots, provider());
        builder.with_crls(self.encoded()).allow_unknown_revocation_status().build().expect(CHECKED)
    }

    /// Verifies the chains and host names of servers.
    pub(crate) fn of_servers(&self) -> Arc<WebPkiServerVerifier> {
        let roots = Arc::clone(&self.roots);
        let builder = WebPkiServerVerifier::builder_with_provider(roots, provider());
        builder.with_crls(self.encoded()).allow_unknown_revocation_status().build().expect(CHECKED)
    }

    fn encoded(&self) -> impl Iterator<Item = CertificateRevocationListDer<'static>> {
        self.lists.iter().map(|list| list.encoded.bytes.clone().into())
    }
}

impl fmt::Display for Cas {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (cas, lists) = (self.roots.len(), self.lists.len());
        let revoked: usize = self.lists.iter().map(|list| list.entries().len()).sum();
        write!(formatter, "CAs: {cas}, revocation lists: {lists}, their entries: {revoked}")
    }
}

fn hash_of_set<'a, const PARTS: usize>(items: impl Iterator<Item = [&'a [u8]; PARTS]>) -> [u8; 32] {
    let mut hash = Sha256::new();
    for part in BTreeSet::from_iter(items).into_iter().flatten() {
        hash.update((part.len() as u64).to_le_bytes());
        hash.update(part);
    }
    hash.finalize().into()
}

/// The CAs that are neither revoked nor below a revoked one. Each of them is trusted without a path to a root.
fn unrevoked<'a, 'b>(lists: &[List], cas: &'a [CertificateDer<'b>]) -> Vec<&'a CertificateDer<'b>> {
    let has_issuer_among = |ca: &CertificateDer<'_>, others: &[&CertificateDer<'_>]| {
        let Ok(ca) = EndEntityCert::try_from(ca) else { return false };
        let mut others = others.iter().flat_map(|other| EndEntityCert::try_from(*other));
        others.any(|other| other.subject() == ca.issuer())
    };
    let (mut dropped, mut kept): (Vec<_>, Vec<_>) =
        cas.iter().partition(|ca| is_revoked(lists, ca));
    while !dropped.is_empty() {
        (dropped, kept) = kept
            .iter()
            .copied()
            .partition(|ca| has_issuer_among(ca, &dropped) && !has_issuer_among(ca, &kept));
    }
    kept
}

/// Whether the newest list of a certificate's CA has it. A root cannot revoke itself.
fn is_revoked(lists: &[List], certificate: &CertificateDer<'_>) -> bool {
    let Ok(parsed) = EndEntityCert::try_from(certificate) else { return false };
    let newest = lists.iter().find(|list| list.lookup.issuer() == parsed.issuer());
    parsed.issuer() != parsed.subject()
        && newest
            .is_some_and(|list| matches!(list.lookup.find_serial(parsed.serial()), Ok(Some(_))))
}

impl List {
    /// The error completes the sentence "The revocation list ...".
    fn new(encoded: EncodedList, cas: &[TrustAnchor<'_>]) -> Result<Self, String> {
        const DAMAGED: &str = "is damaged: copy it again";
        const OLD: &str = "is of version 1, or has no CRL number: issue one of version 2 (for \
                           `openssl ca`, set `crlnumber` in its configuration)";
        let signed = Signed::parse(&encoded.bytes).ok_or(DAMAGED)?;
        let lookup = OwnedCertRevocationList::from_der(&encoded.bytes).map_err(|error| {
            use webpki::Error as Fault;
            match error {
                _ if !signed.has_version() => OLD,
                Fault::UnsupportedCrlVersion | Fault::MalformedExtensions => OLD,
                Fault::UnsupportedDeltaCrl
                | Fault::UnsupportedIndirectCrl
                | Fault::UnsupportedRevocationReasonsPartitioning
                | Fault::UnsupportedCrlIssuingDistributionPoint => {
                    "is a delta, indirect or partial one: use the CA's own complete list"
                }
                Fault::UnsupportedCriticalExtension => {
                    "has an unknown critical extension: issue one without it"
                }
                _ => DAMAGED,
            }
        })?;
        if !signed.is_supported() {
            return Err(format!("has an unsupported signature: sign it with {SIGNATURE_KINDS}"));
        }
        let lookup = CertRevocationList::from(lookup);
        let parsed: CertificateList = Decode::from_der(&encoded.bytes).map_err(|_| DAMAGED)?;
        let fields = parsed.tbs_cert_list;
        let named = || cas.iter().filter(|ca| ca.subject.as_ref() == lookup.issuer());
        let has_ca = named().next().is_some();
        if has_ca && !named().any(|ca| signed.is_by(ca)) {
            return Err(format!(
                "is not signed by the CA {} in this file: it is damaged, or of another CA with \
                 that name",
                fields.issuer
            ));
        }
        Ok(List { encoded, fields, has_ca, lookup })
    }

    pub(crate) fn entries(&self) -> &[RevokedCert] {
        self.fields.revoked_certificates.as_deref().unwrap_or_default()
    }
}
