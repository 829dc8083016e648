//! Certificates and keys in PEM.

mod blocks;

use std::{fs::File, io::Read, ops::Range, path::Path, sync::Arc};

use rustls::{
    pki_types::{
        CertificateDer, PrivateKeyDer,
        pem::{PemObject, SectionKind},
    },
    sign::{CertifiedKey, SingleCertAndKey},
};

use crate::{
    error::{KEY_KINDS, TlsError, defect},
    verify::provider,
};
use blocks::Block;

/// Many times a system's bundle of all public CAs.
const MAX_FILE_BYTES: u64 = 4 << 20;
const CERTIFICATE: &str = "CERTIFICATE";
const LIST: &str = "X509 CRL";
/// The endings of the labels of blocks that say nothing about whom to trust.
const UNRELATED: [&str; 3] = [" KEY", " PARAMETERS", " REQUEST"];

/// The certificates of a PEM file, for a client that has a TLS of its own. There is at least one.
///
/// # Errors
/// If the file cannot be read, or any part of it is damaged.
pub fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    Pem::read(path)?.certificates()
}

/// The text of a PEM file. It may hold a key, so it is not `Debug`.
#[derive(PartialEq, Eq)]
pub(crate) struct Pem {
    origin: String,
    text: String,
    blocks: Vec<Block>,
}

/// A revocation list in DER, and its place in the text.
pub(crate) struct EncodedList {
    pub(crate) bytes: Vec<u8>,
    pub(crate) span: Range<usize>,
}

impl Pem {
    pub(crate) fn new(origin: &str, bytes: &[u8]) -> Result<Self, TlsError> {
        let unusable = |reason: String| TlsError::unusable(origin, reason);
        let text = blocks::text_of(bytes).map_err(unusable)?;
        let blocks = blocks::find(&text).map_err(unusable)?;
        Ok(Pem { origin: origin.to_owned(), text, blocks })
    }

    pub(crate) fn read(path: &Path) -> Result<Self, TlsError> {
        let (origin, mut bytes) = (path.display().to_string(), Vec::new());
        let read = |file: File| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes);
        let reason = match File::open(path).and_then(read) {
            Ok(length) if length as u64 <= MAX_FILE_BYTES => return Pem::new(&origin, &bytes),
            Ok(_) => format!("it is larger than {} MiB", MAX_FILE_BYTES >> 20),
            Err(error) => format!("cannot read it: {error}"),
        };
        Err(TlsError::unusable(origin, reason))
    }

    pub(crate) fn error(&self, reason: impl ToString) -> TlsError {
        TlsError::unusable(&self.origin, reason)
    }

    /// An error about the block in this place.
    pub(crate) fn error_at(&self, span: &Range<usize>, reason: &str) -> TlsError {
        self.error(format!("line {}: {reason}", blocks::line_at(&self.text, span.start)))
    }

    fn decode<T: PemObject>(&self, block: &Block) -> Result<T, TlsError> {
        let Block { label, body, span } = block;
        let plain = format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n");
        // The parser's error can quote the file.
        T::from_pem_slice(plain.as_bytes()).map_err(|_| {
            self.error_at(span, "its PEM is damaged or incomplete: this block is not base64")
        })
    }

    /// None for a revocation list, and for a block that has nothing to do with trust.
    fn certificate(&self, block: &Block) -> Result<Option<CertificateDer<'static>>, TlsError> {
        let label = block.label.as_str();
        if label == LIST || UNRELATED.iter().any(|ending| label.ends_with(ending)) {
            return Ok(None);
        }
        if label != CERTIFICATE {
            let reason = format!(
                "BEGIN {label} is not supported: convert it to BEGIN {CERTIFICATE} or BEGIN {LIST}, \
                 with `openssl x509`, `openssl pkcs7 -print_certs` or `openssl crl`"
            );
            return Err(self.error_at(&block.span, &reason));
        }
        let certificate: CertificateDer<'static> = self.decode(block)?;
        if webpki::anchor_from_trusted_cert(&certificate).is_err() {
            return Err(self.error_at(&block.span, "this certificate is damaged: copy it again"));
        }
        Ok(Some(certificate))
    }

    /// At least one certificate.
    pub(crate) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let all = self.blocks.iter().filter_map(|block| self.certificate(block).transpose());
        let all = all.collect::<Result<Vec<_>, _>>()?;
        if all.is_empty() {
            return Err(self.error("it holds no certificate in PEM (BEGIN CERTIFICATE)"));
        }
        Ok(all)
    }

    /// Drops the certificates that cannot be read. The revocation lists stay.
    pub(crate) fn without_unreadable(mut self) -> Self {
        let mut blocks = std::mem::take(&mut self.blocks);
        blocks.retain(|block| self.certificate(block).is_ok());
        Pem { blocks, ..self }
    }

    pub(crate) fn lists(&self) -> Result<Vec<EncodedList>, TlsError> {
        let list = |block: &Block| {
            let (_, bytes) = self.decode::<(SectionKind, Vec<u8>)>(block)?;
            Ok(EncodedList { bytes, span: block.span.clone() })
        };
        self.blocks.iter().filter(|block| block.label == LIST).map(list).collect()
    }

    /// The text without the blocks in these places. It ends with a newline.
    pub(crate) fn without(&self, dropped: &[Range<usize>]) -> String {
        let mut kept = self.text.clone();
        for block in self.blocks.iter().rev().filter(|block| dropped.contains(&block.span)) {
            kept.replace_range(block.span.clone(), "");
        }
        format!("{}\n", kept.trim_end())
    }

    pub(crate) fn key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        let Some(block) = self.blocks.iter().find(|block| block.label.ends_with("PRIVATE KEY"))
        else {
            return Err(self.error("it holds no unencrypted private key in PEM"));
        };
        match block.label.as_str() {
            label if label.starts_with("ENCRYPTED") || block.body.starts_with("Proc-Type:") => {
                Err(self.error("its key is encrypted: decrypt it with `openssl pkey`"))
            }
            "PRIVATE KEY" | "EC PRIVATE KEY" | "RSA PRIVATE KEY" => self.decode(block),
            label => Err(self.error(format!("BEGIN {label} is not supported: use {KEY_KINDS}"))),
        }
    }

    /// This chain with its key, for a handshake.
    pub(crate) fn with_key(&self, key: &Pem) -> Result<Arc<SingleCertAndKey>, TlsError> {
        let chain = self.certificates()?;
        let signer = provider().key_provider.load_private_key(key.key()?).map_err(|_| {
            key.error(format!("its key is damaged or of an unsupported kind: use {KEY_KINDS}"))
        })?;
        let fits = |certificate: &CertificateDer<'static>| {
            CertifiedKey::new(vec![certificate.clone()], Arc::clone(&signer)).keys_match()
        };
        match (fits(&chain[0]), chain.iter().position(|other| fits(other).is_ok())) {
            (Ok(()), _) => Ok(Arc::new(CertifiedKey::new(chain, signer).into())),
            (_, Some(place)) => Err(self.error(format!(
                "its certificates are in the wrong order: number {} belongs to the key, and has \
                 to come first",
                place + 1
            ))),
            (Err(rustls::Error::InconsistentKeys(_)), None) => Err(key.error(format!(
                "it is not the key of {}: always replace a certificate and its key together",
                self.origin
            ))),
            (Err(error), None) => Err(self.error(format!("the certificate {}", defect(&error)))),
        }
    }
}
