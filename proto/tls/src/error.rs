//! Errors, and rustls's in words that say what to do.

use std::{
    error::Error,
    io,
    time::{Duration, SystemTime},
};

use rustls::{AlertDescription, CertificateError, pki_types::UnixTime};

/// Why TLS cannot be set up, or a connection cannot be made.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A certificate or a key cannot be read, used or made.
    #[error("{origin}: {reason}")]
    Unusable {
        /// The file's name, or a description.
        origin: String,
        /// What is wrong with it.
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
            None => TlsError::Io(error),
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

/// Why a handshake failed. "It" is the other side.
fn explain(error: &rustls::Error) -> String {
    use AlertDescription::{
        BadCertificate, CertificateExpired, CertificateRevoked, DecryptError, UnknownCA,
    };
    match error {
        rustls::Error::InvalidCertificate(_) => format!("its certificate {}", defect(error)),
        rustls::Error::AlertReceived(CertificateExpired) => {
            "it says that this side's certificate has expired: renew it, or check both clocks"
                .into()
        }
        rustls::Error::AlertReceived(UnknownCA | DecryptError) => {
            "it does not trust the CA of this side's certificate: give it that CA's file".into()
        }
        rustls::Error::AlertReceived(CertificateRevoked) => {
            "it says that this side's certificate was revoked".into()
        }
        rustls::Error::AlertReceived(BadCertificate) => {
            "it refuses this side's certificate: check the names in it".into()
        }
        rustls::Error::InvalidMessage(_) => {
            "it does not speak TLS: check the address, and the TLS settings of both sides".into()
        }
        other => other.to_string(),
    }
}

/// Completes the sentence "The certificate ...".
pub(crate) fn defect(error: &rustls::Error) -> String {
    let rustls::Error::InvalidCertificate(error) = error else {
        return format!("is not valid: {error}");
    };
    match error {
        CertificateError::ExpiredContext { not_after, .. } => expired(system_time(*not_after)),
        CertificateError::NotValidYetContext { not_before, .. } => early(system_time(*not_before)),
        CertificateError::Revoked => "was revoked".into(),
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "is not signed by a trusted CA: check that both sides have the same CA file".into()
        }
        CertificateError::NotValidForNameContext { expected, .. } => format!(
            "is not valid for the host {}: connect by one of its names, or issue one with this name",
            expected.to_str()
        ),
        other => format!("is not valid: {other}"),
    }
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
