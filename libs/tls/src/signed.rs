//! The signatures of certificates and revocation lists, for the checks that precede any handshake.

use rustls::pki_types::{SignatureVerificationAlgorithm, TrustAnchor};
use x509_cert::der::{
    Decode, Reader, SliceReader,
    asn1::{AnyRef, BitStringRef},
};

use crate::verify::provider;

/// The three parts that certificates and revocation lists have in common (RFC 5280, 4.1 and 5.1).
pub(crate) struct Signed<'a> {
    data: &'a [u8],
    algorithm: &'a [u8],
    signature: &'a [u8],
}

impl<'a> Signed<'a> {
    pub(crate) fn parse(encoded: &'a [u8]) -> Option<Self> {
        let contents = AnyRef::from_der(encoded).ok()?.value();
        let data = SliceReader::new(contents).ok()?.tlv_bytes().ok()?;
        let (algorithm, signature) = algorithm_and_bits(&contents[data.len()..])?;
        Some(Signed { data, algorithm, signature })
    }

    /// Whether a revocation list begins with its version, as all do from version 2 on.
    pub(crate) fn has_version(&self) -> bool {
        const INTEGER: u8 = 2;
        AnyRef::from_der(self.data).is_ok_and(|data| data.value().first() == Some(&INTEGER))
    }

    pub(crate) fn is_supported(&self) -> bool {
        algorithms().iter().any(|known| known.signature_alg_id().as_ref() == self.algorithm)
    }

    pub(crate) fn is_by(&self, ca: &TrustAnchor<'_>) -> bool {
        let Some((kind, key)) = algorithm_and_bits(&ca.subject_public_key_info) else {
            return false;
        };
        algorithms().iter().any(|known| {
            known.signature_alg_id().as_ref() == self.algorithm
                && known.public_key_alg_id().as_ref() == kind
                && known.verify_signature(key, self.data, self.signature).is_ok()
        })
    }
}

/// Whether signatures by this CA's kind of key can be verified.
pub(crate) fn has_supported_key(ca: &TrustAnchor<'_>) -> bool {
    algorithm_and_bits(&ca.subject_public_key_info).is_some_and(|(kind, _)| {
        algorithms().iter().any(|known| known.public_key_alg_id().as_ref() == kind)
    })
}

fn algorithms() -> &'static [&'static dyn SignatureVerificationAlgorithm] {
    provider().signature_verification_algorithms.all
}

/// Splits a public key or a signature from the identifier before it.
fn algorithm_and_bits(encoded: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut reader = SliceReader::new(encoded).ok()?;
    let algorithm = AnyRef::decode(&mut reader).ok()?;
    Some((algorithm.value(), BitStringRef::decode(&mut reader).ok()?.raw_bytes()))
}
