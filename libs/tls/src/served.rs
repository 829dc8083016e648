//! Judges the chain that a node shows to clients, as they will.
//!
//! The node need not know the root that its clients trust, and some clients accept more than RaftKV's do. So
//! only a chain that all would refuse stops a start. A reload also refuses one that is worse than the last.

use std::time::SystemTime;

use rustls::{
    CertificateError, Error, RootCertStore,
    client::verify_server_cert_signed_by_trust_anchor,
    pki_types::{CertificateDer, UnixTime},
    server::ParsedCertificate,
};
use x509_cert::name::Name;

use crate::{
    authority::CA_NAME,
    cas::Cas,
    certificate::Certificate,
    error::{defect_of_own, unsupported_signature},
    signed::Signed,
    verify::provider,
};

/// The findings about a chain. Their texts complete the sentence "The certificate ...".
pub(crate) struct Served {
    verdict: Verdict,
    /// The CA that clients have to know: the issuer at the end of the chain.
    top: Name,
    /// The number of intermediate CAs up to there.
    intermediates: usize,
}

#[derive(PartialEq, Eq)]
enum Verdict {
    /// It leads to a root in its own file, in the node's CA file or among the system's.
    Complete,
    /// The node does not know the last issuer, which may be a root or a missing intermediate CA.
    Unknown,
    /// RaftKV's clients refuse it, but others may not.
    Flawed(String),
    Unusable(String),
}

impl Served {
    /// `cas` are the certificates in the node's CA file.
    pub(crate) fn examine(
        chain: &[CertificateDer<'static>],
        cas: &[CertificateDer<'static>],
    ) -> Result<Self, String> {
        let mut top = Certificate::parse(&chain[0])?.issuer;
        let others = chain[1..].iter().flat_map(|encoded| Certificate::parse(encoded));
        let mut others: Vec<Certificate> = others.filter(|other| !other.is_root()).collect();
        let mut intermediates = 0;
        while let Some(place) = others.iter().position(|other| other.subject == top) {
            top = others.swap_remove(place).issuer;
            intermediates += 1;
        }
        Ok(Served { verdict: judge(chain, cas), top, intermediates })
    }

    /// Fails if no client would accept the chain.
    pub(crate) fn check(&self) -> Result<(), String> {
        match &self.verdict {
            Verdict::Unusable(defect) => Err(defect.clone()),
            _ => Ok(()),
        }
    }

    /// Fails if clients that accept the `previous` chain are likely to refuse this one.
    pub(crate) fn check_after(&self, previous: &Served) -> Result<(), String> {
        let has_lost_its_root = self.top != previous.top
            && (previous.verdict == Verdict::Complete
                || self.intermediates < previous.intermediates);
        match (&self.verdict, &previous.verdict) {
            (Verdict::Flawed(defect), Verdict::Complete | Verdict::Unknown) => Err(defect.clone()),
            (Verdict::Unknown, _) if has_lost_its_root => Err(self.lacks_issuer()),
            _ => Ok(()),
        }
    }

    pub(crate) fn warning(&self) -> Option<String> {
        match &self.verdict {
            Verdict::Flawed(defect) => Some(format!("{defect}. RaftKV's clients refuse it")),
            // The CA of `certs init` has no intermediate ones.
            Verdict::Unknown
                if self.intermediates == 0 && !self.top.to_string().contains(CA_NAME) =>
            {
                Some(self.lacks_issuer())
            }
            _ => None,
        }
    }

    fn lacks_issuer(&self) -> String {
        format!(
            "may lack an intermediate CA, since this node knows no root named {}: append that \
             CA's certificate to the file",
            self.top
        )
    }
}

fn judge(chain: &[CertificateDer<'static>], cas: &[CertificateDer<'static>]) -> Verdict {
    let is_root = |encoded: &CertificateDer<'static>| {
        Certificate::parse(encoded).is_ok_and(|certificate| certificate.is_root())
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(chain.iter().chain(cas).filter(|one| is_root(one)).cloned());
    let mut intermediates: Vec<_> =
        chain[1..].iter().filter(|one| !is_root(one)).cloned().collect();
    // Beside a current issuer, an expired certificate may be a leftover that clients pass over.
    let current = |encoded: &CertificateDer<'static>| {
        Certificate::parse(encoded).ok().filter(|one| one.not_after > SystemTime::now())
    };
    let issuer = current(&chain[0]).map(|own| own.issuer);
    if intermediates.iter().filter_map(current).any(|one| Some(one.subject) == issuer) {
        intermediates.retain(|one| current(one).is_some());
    }
    let verify = |roots: &RootCertStore| {
        let own = ParsedCertificate::try_from(&chain[0])?;
        let (now, algorithms) = (UnixTime::now(), provider().signature_verification_algorithms.all);
        verify_server_cert_signed_by_trust_anchor(&own, roots, &intermediates, now, algorithms)
    };
    let error = match verify(&roots) {
        Ok(()) => return Verdict::Complete,
        Err(_) if Cas::of_system().is_ok_and(|system| verify(&system.roots).is_ok()) => {
            return Verdict::Complete;
        }
        Err(error) => error,
    };
    match &error {
        Error::InvalidCertificate(
            CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYetContext { .. }
            | CertificateError::InvalidPurposeContext { .. },
        ) => Verdict::Unusable(defect_of_own(&error)),
        Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => match Signed::parse(&chain[0]).is_some_and(|signed| signed.is_supported()) {
            true => Verdict::Unknown,
            false => Verdict::Flawed(unsupported_signature()),
        },
        _ => Verdict::Flawed(defect_of_own(&error)),
    }
}
