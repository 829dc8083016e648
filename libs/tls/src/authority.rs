//! A small certificate authority, for clusters that have no other. All keys are ECDSA P-256.

use std::{
    collections::BTreeMap,
    path::Path,
    time::{Duration, SystemTime},
};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, RevokedCertParams, SanType, SerialNumber,
};
use time::OffsetDateTime;
use x509_cert::der::Decode;

use crate::{
    cas::Cas,
    certificate::{Certificate, NODE_NAME, NODE_URI},
    error::{DAMAGED, TlsError, expired},
    pem::Pem,
};

/// Begins the common name of a CA. Digits of its key follow, so that two CAs have different names.
pub(crate) const CA_NAME: &str = "RaftKV CA ";
/// A certificate is valid from this long before it is issued, for machines whose clocks are behind.
const CLOCK_SKEW: Duration = Duration::from_secs(3600);
/// Dates in certificates have four digits for the year.
const LONGEST: Duration = Duration::from_secs(100 * 365 * 86_400);
/// Every node's certificate has these hosts, for probes and tunnels.
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The time in which a certificate is valid.
#[derive(Clone, Copy, Debug)]
pub struct Validity {
    /// The start.
    pub from: SystemTime,
    /// The end.
    pub until: SystemTime,
}

impl Validity {
    /// From an hour ago until `duration` from now, which is cut to a hundred years.
    pub fn lasting(duration: Duration) -> Self {
        let now = SystemTime::now();
        Validity { from: now - CLOCK_SKEW, until: now + duration.min(LONGEST) }
    }
}

/// A new certificate and its private key.
#[derive(Clone)]
pub struct Issued {
    /// The certificate, in PEM.
    pub certificate: String,
    /// The key, in PEM (PKCS #8).
    pub key: String,
}

/// The holder of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Holder {
    /// A node, with its hosts other than loopback.
    Node(Vec<String>),
    /// A client.
    Client,
}

impl Holder {
    /// Reads a certificate's file, and verifies nothing.
    ///
    /// # Errors
    /// If it cannot be read or parsed.
    pub fn of(certificate: &Path) -> Result<Self, TlsError> {
        let file = Pem::read(certificate)?;
        let mut parsed = Certificate::parse(&file.certificates()?[0])
            .map_err(|defect| file.error(format!("the certificate {defect}")))?;
        parsed.hosts.retain(|host| !LOOPBACK.contains(&host.as_str()));
        Ok(if parsed.node().is_ok() { Holder::Node(parsed.hosts) } else { Holder::Client })
    }
}

/// Issues the certificates of nodes and clients.
pub struct Authority(Issuer<'static, KeyPair>);

impl Authority {
    /// Makes a new CA.
    ///
    /// # Errors
    /// If the system gives no random numbers.
    pub fn create(validity: Validity) -> Result<(Self, Issued), TlsError> {
        let key = new_key()?;
        let digits = key.public_key_raw().iter().rev().take(4).map(|byte| format!("{byte:02x}"));
        let params = of_ca(&format!("{CA_NAME}{}", digits.collect::<String>()), validity);
        let certificate = params.self_signed(&key).map_err(failed)?.pem();
        let issued = Issued { certificate, key: key.serialize_pem() };
        Ok((Authority(Issuer::new(params, key)), issued))
    }

    /// Reads a CA that [`Authority::create`] made.
    ///
    /// # Errors
    /// If the files cannot be read or do not belong together, or the CA has expired or is of another kind.
    pub fn open(certificate: &Path, key: &Path) -> Result<Self, TlsError> {
        let (certificate, key) = (Pem::read(certificate)?, Pem::read(key)?);
        certificate.with_key(&key)?;
        let refuse = |defect: String| certificate.error(format!("the CA {defect}"));
        let parsed = Certificate::parse(&certificate.certificates()?[0]).map_err(refuse)?;
        let Some(name) = parsed.common_name.filter(|name| name.starts_with(CA_NAME)) else {
            return Err(refuse(
                "was not made by `certs init`: issue with its own tools".to_owned(),
            ));
        };
        if parsed.not_after < SystemTime::now() {
            return Err(refuse(expired(parsed.not_after)));
        }
        let pair = KeyPair::try_from(&key.key()?)
            .map_err(|_| key.error("it is not in PKCS #8: convert it with `openssl pkey`"))?;
        let validity = Validity { from: parsed.not_before, until: parsed.not_after };
        Ok(Authority(Issuer::new(of_ca(&name, validity), pair)))
    }

    /// Issues a node's certificate. It serves towards other nodes, and towards clients that connect to one of
    /// `hosts` (names or IP addresses) or to loopback.
    ///
    /// # Errors
    /// If the id or a host is not ASCII.
    pub fn node(&self, id: &str, hosts: &[String], validity: Validity) -> Result<Issued, TlsError> {
        let mut params = named(&format!("{NODE_NAME}{id}"), validity);
        let loopback = LOOPBACK.map(str::to_owned).into_iter().filter(|own| !hosts.contains(own));
        let hosts: Vec<String> = hosts.iter().cloned().chain(loopback).collect();
        params.subject_alt_names = CertificateParams::new(hosts).map_err(failed)?.subject_alt_names;
        let uri = format!("{NODE_URI}{id}").try_into().map_err(failed)?;
        params.subject_alt_names.push(SanType::URI(uri));
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.issue(params)
    }

    /// Issues a client's certificate, with `name` as its common name.
    ///
    /// # Errors
    /// If the name would make it a node's.
    pub fn client(&self, name: &str, validity: Validity) -> Result<Issued, TlsError> {
        if name.starts_with(NODE_NAME) {
            return Err(TlsError::unusable(name, "such names are reserved for nodes"));
        }
        let mut params = named(name, validity);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.issue(params)
    }

    /// Revokes a certificate of this CA, whose own file is `ca`. Returns the new text of that file, in which
    /// this CA's revocation list has the certificate too. Other CAs and their lists stay.
    ///
    /// # Errors
    /// If a file cannot be read, or the certificate is the CA's own or another CA's.
    pub fn revoke(&self, ca: &Path, certificate: &Path) -> Result<String, TlsError> {
        let (ca, certificate) = (Pem::read(ca)?, Pem::read(certificate)?);
        let parse = |pem: &Pem| {
            x509_cert::Certificate::from_der(&pem.certificates()?[0])
                .map_err(|_| pem.error(format!("the certificate {DAMAGED}")))
        };
        let (issuer, revoked) = (parse(&ca)?, parse(&certificate)?);
        let (issuer, revoked) = (issuer.tbs_certificate(), revoked.tbs_certificate());
        if revoked.issuer() != issuer.subject() || revoked.subject() == issuer.subject() {
            return Err(certificate.error("it is not a certificate that this CA has issued"));
        }
        let now = SystemTime::now();
        let mut since = BTreeMap::from([(revoked.serial_number().as_bytes().to_vec(), now)]);
        let mut replaced = Vec::new();
        for list in &Cas::of(&ca)?.lists {
            if list.fields.issuer != *issuer.subject() {
                continue;
            }
            replaced.push(list.encoded.span.clone());
            for entry in list.entries() {
                let serial = entry.serial_number.as_bytes().to_vec();
                since.insert(serial, entry.revocation_date.to_system_time());
            }
        }
        let entry = |(serial, at): (&Vec<u8>, &SystemTime)| RevokedCertParams {
            serial_number: SerialNumber::from_slice(serial),
            revocation_time: OffsetDateTime::from(*at),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: OffsetDateTime::from(now),
            next_update: OffsetDateTime::from(issuer.validity().not_after.to_system_time()),
            crl_number: SerialNumber::from(since.len() as u64),
            issuing_distribution_point: None,
            revoked_certs: since.iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let list = list.signed_by(&self.0).and_then(|list| list.pem()).map_err(failed)?;
        Ok(ca.without(&replaced) + &list)
    }

    fn issue(&self, mut params: CertificateParams) -> Result<Issued, TlsError> {
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        let key = new_key()?;
        let certificate = params.signed_by(&key, &self.0).map_err(failed)?.pem();
        Ok(Issued { certificate, key: key.serialize_pem() })
    }
}

/// rcgen's default is P-384, whose signature costs a node more than a millisecond for each connection.
fn new_key() -> Result<KeyPair, TlsError> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(failed)
}

fn named(common_name: &str, validity: Validity) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.not_before = OffsetDateTime::from(validity.from);
    params.not_after = OffsetDateTime::from(validity.until);
    params
}

fn of_ca(common_name: &str, validity: Validity) -> CertificateParams {
    let mut params = named(common_name, validity);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn failed(error: rcgen::Error) -> TlsError {
    TlsError::unusable("cannot make the certificate", error)
}
