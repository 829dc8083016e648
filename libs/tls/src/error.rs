//! TLS errors, and actionable messages for those of rustls.

use std::{
    error::Error,
    io,
    time::{Duration, SystemTime},
};

use rustls::{
    AlertDescription, CertificateError, ExtendedKeyPurpose, OtherError, pki_types::UnixTime,
};

/// The keys that ring can use.
pub(crate) const KEY_KINDS: &str =
    "ECDSA P-256 or P-384 (not P-521), Ed25519, or RSA of 2048 to 4096 bits";
/// The signatures that ring can verify.
pub(crate) const SIGNATURE_KINDS: &str =
    "ECDSA P-256 or P-384 and SHA-256 or SHA-384, Ed25519, or RSA and SHA-256 to SHA-512";
/// Completes the sentence "The certificate ...".
pub(crate) const DAMAGED: &str = "is damaged, or is not X.509: copy or issue it again";

/// Why TLS cannot be set up, or a connection cannot be made.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A certificate or a key cannot be read, used or made.
    #[error("{origin}: {reason}")]
    Unusable {
        /// The file's name, or a description.
        origin: String,
        /// A description of the fault.
        reason: String,
    },
    /// The other side was reached, but one side does not accept the other.
    #[error("the TLS handshake failed: {0}")]
    Handshake(String),
    /// A name has no address, or no name server answers.
    #[error("the DNS lookup of {host} failed: {reason}")]
    Lookup {
        /// The name.
        host: String,
        /// The resolver's error.
        reason: String,
    },
    /// The connection could not be made, or broke.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl TlsError {
    pub(crate) fn unusable(origin: impl Into<String>, reason: impl ToString) -> Self {
        TlsError::Unusable { origin: origin.into(), reason: reason.to_string() }
    }

    pub(crate) fn of_handshake(error: io::Error) -> Self {
        match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
            Some(inner) => TlsError::Handshake(explain(inner)),
            None => TlsError::Io(in_words(error)),
        }
    }

    /// The failed lookup among the causes of an error, if there is one.
    pub fn lookup_behind<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a TlsError> {
        let causes = std::iter::successors(Some(error), |cause| (*cause).source());
        let mut ours = causes.filter_map(|cause| cause.downcast_ref::<TlsError>());
        ours.find(|error| matches!(error, TlsError::Lookup { .. }))
    }

    /// The failed handshake among the causes of an error, if there is one.
    pub fn handshake_behind<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a TlsError> {
        let causes = std::iter::successors(Some(error), |cause| (*cause).source());
        let mut ours = causes.filter_map(|cause| cause.downcast_ref::<TlsError>());
        ours.find(|error| matches!(error, TlsError::Handshake(_)))
    }
}

/// The error of an encrypted connection, with the same kind and without the library's text.
pub(crate) fn in_words(error: io::Error) -> io::Error {
    let words = match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(inner) => format!("TLS with the other side failed: {}", explain(inner)),
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            "the other side closed the connection".to_owned()
        }
        None => return error,
    };
    io::Error::new(error.kind(), words)
}

/// Why a connection failed. "It" is the other side.
fn explain(error: &rustls::Error) -> String {
    use AlertDescription as Alert;
    use rustls::Error::{self as Fault, AlertReceived};
    let words = match error {
        Fault::InvalidCertificate(_) | Fault::InvalidCertRevocationList(_) => {
            return format!("its certificate {}", defect(error));
        }
        AlertReceived(Alert::CertificateExpired) => {
            "it says that this side's certificate has expired: renew it, or check both clocks"
        }
        AlertReceived(Alert::UnknownCA | Alert::DecryptError) => {
            "it does not trust the CA of this side's certificate: give it that CA's file"
        }
        AlertReceived(Alert::CertificateRevoked) => {
            "it says that this side's certificate was revoked"
        }
        AlertReceived(Alert::BadCertificate) => {
            "it refuses this side's certificate: check the names in it"
        }
        AlertReceived(Alert::UnsupportedCertificate | Alert::CertificateUnknown) => {
            "it refuses this kind of certificate: check the version, usages and algorithms of \
             this side's"
        }
        AlertReceived(Alert::CertificateRequired) => "it requires a certificate from this side",
        Fault::NoCertificatesPresented => "it has shown no certificate",
        Fault::PeerIncompatible(_)
        | AlertReceived(
            Alert::ProtocolVersion | Alert::HandshakeFailure | Alert::InsufficientSecurity,
        ) => {
            "the two sides have no TLS version, cipher or kind of key in common: clients need \
             TLS 1.2 or 1.3, and nodes 1.3"
        }
        Fault::NoApplicationProtocol | AlertReceived(Alert::NoApplicationProtocol) => {
            "the two sides have no application protocol (ALPN) in common: check the address, and \
             that a proxy in between passes HTTP/2"
        }
        AlertReceived(other) => {
            return format!("it has sent TLS alert {}: see its log", u8::from(*other));
        }
        Fault::InvalidMessage(_) => {
            "it does not speak TLS: check the address, and the TLS settings of both sides"
        }
        Fault::DecryptError => "its data was altered on the way: check the network and proxies",
        _ => "it does not follow the TLS protocol: check the address, and proxies in between",
    };
    words.to_owned()
}

/// Completes the sentence "The certificate ...".
pub(crate) fn defect(error: &rustls::Error) -> String {
    use CertificateError as Fault;
    let error = match error {
        rustls::Error::InvalidCertificate(error) => error,
        rustls::Error::InvalidCertRevocationList(_) => {
            return "cannot be checked, because its CA has not signed the revocation list with its \
                    name, or may not sign lists: replace that list in the CA file"
                .into();
        }
        _ => return UNVERIFIABLE.into(),
    };
    match error {
        Fault::ExpiredContext { not_after, .. } => expired(system_time(*not_after)),
        Fault::NotValidYetContext { not_before, .. } => early(system_time(*not_before)),
        Fault::Revoked => "was revoked".into(),
        Fault::UnknownIssuer | Fault::BadSignature => {
            "is not signed by a trusted CA: check that both sides have the same CA file, and that \
             any intermediate CAs follow the certificate in its file"
                .into()
        }
        Fault::NotValidForNameContext { expected, .. } => format!(
            "is not valid for the host {}: connect by one of its alternative names, or issue one \
             with this name",
            expected.to_str()
        ),
        Fault::InvalidPurposeContext { required, .. } => {
            let side =
                if *required == ExtendedKeyPurpose::ClientAuth { "client" } else { "server" };
            format!("is not for {side}s: issue one with the extended key usage {side}Auth")
        }
        Fault::UnsupportedSignatureAlgorithmContext { .. }
        | Fault::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => unsupported_signature(),
        Fault::BadEncoding => DAMAGED.into(),
        Fault::Other(OtherError(other)) => other.downcast_ref().map_or(UNVERIFIABLE, rarer).into(),
        _ => UNVERIFIABLE.into(),
    }
}

const UNVERIFIABLE: &str = "cannot be verified: examine it with `openssl verify -x509_strict`";

/// The defects for which rustls has no name of its own.
fn rarer(error: &webpki::Error) -> &'static str {
    use webpki::Error as Fault;
    match error {
        Fault::CaUsedAsEndEntity => {
            "is a CA's (CA:TRUE): issue one with `raft-kv-client certs`, or give `openssl req \
             -x509` the option `-addext basicConstraints=CA:FALSE`"
        }
        Fault::UnsupportedCertVersion => {
            "is of X.509 version 1: issue one with extensions (for `openssl x509 -req`, with \
             `-extfile`)"
        }
        Fault::EndEntityUsedAsCa => "is signed by a certificate that is not a CA's (CA:TRUE)",
        Fault::PathLenConstraintViolated | Fault::MaximumPathDepthExceeded => {
            "has more intermediate CAs than are allowed: issue it from one nearer to the root"
        }
        Fault::NameConstraintViolation => "has a name that its CA may not issue: leave that out",
        Fault::UnsupportedCriticalExtension => {
            "has an unknown critical extension: issue one without it"
        }
        _ => UNVERIFIABLE,
    }
}

/// As [`defect`], for a chain whose first certificate is known to be within its dates.
pub(crate) fn defect_of_own(error: &rustls::Error) -> String {
    match error {
        rustls::Error::InvalidCertificate(
            CertificateError::ExpiredContext { .. } | CertificateError::NotValidYetContext { .. },
        ) => format!("has an intermediate CA that {}", defect(error)),
        _ => defect(error),
    }
}

pub(crate) fn unsupported_signature() -> String {
    format!("has an unsupported signature in its chain: its CAs have to use {SIGNATURE_KINDS}")
}

pub(crate) fn expired(at: SystemTime) -> String {
    format!("expired at {}: renew it", humantime::format_rfc3339_seconds(at))
}

pub(crate) fn early(from: SystemTime) -> String {
    format!("is not valid before {}: check the clocks", humantime::format_rfc3339_seconds(from))
}

fn system_time(time: UnixTime) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(time.as_secs())
}
