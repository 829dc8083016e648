//! Certificates of other CAs (RSA, intermediate CAs), TLS 1.2, and the end of open connections.

use std::time::SystemTime;

use rcgen::{
    BasicConstraints, CertificateRevocationListParams, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyIdMethod, RevokedCertParams, SerialNumber,
};
use rustls::{ClientConfig, SupportedProtocolVersion, version};
use tempfile::TempDir;
use time::OffsetDateTime;
use tokio::time::timeout;

use super::*;
use crate::{cas::Cas, pem::Pem, verify::provider};

/// One key in both encodings.
const RSA_PKCS8: &str = include_str!("test-only-rsa-pkcs8.pem");
const RSA_PKCS1: &str = include_str!("test-only-rsa-pkcs1.pem");
const SOON: Duration = Duration::from_secs(30);
/// Serial numbers.
const INTERMEDIATE: u8 = 1;
const SERVER: u8 = 2;
const CALLER: u8 = 3;
const BYSTANDER: u8 = 4;

fn ecdsa() -> KeyPair {
    KeyPair::generate().unwrap()
}

fn rsa() -> KeyPair {
    KeyPair::try_from(&Pem::new("the key", RSA_PKCS8.as_bytes()).unwrap().key().unwrap()).unwrap()
}

fn params(name: &str, serial: u8) -> CertificateParams {
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.serial_number = Some(SerialNumber::from_slice(&[serial]));
    params
}

/// A root CA, which alone is trusted, and an intermediate CA, which issues.
struct Pki {
    folder: TempDir,
    root: Issuer<'static, KeyPair>,
    root_pem: String,
    intermediate: Issuer<'static, KeyPair>,
    intermediate_pem: String,
    new_key: fn() -> KeyPair,
}

impl Pki {
    /// The intermediate CA expires in ten days, and has a node's name, which must not count.
    fn new(new_key: fn() -> KeyPair) -> Self {
        let (mut root, mut intermediate) = (params("root", 9), params("node:ca", INTERMEDIATE));
        root.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        intermediate.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        intermediate.not_after = OffsetDateTime::from(SystemTime::now() + 10 * DAY);
        let (root_key, key) = (ecdsa(), new_key());
        let root_pem = root.self_signed(&root_key).unwrap().pem();
        let root = Issuer::new(root, root_key);
        let intermediate_pem = intermediate.signed_by(&key, &root).unwrap().pem();
        let (folder, intermediate) = (TempDir::new().unwrap(), Issuer::new(intermediate, key));
        let pki = Pki { folder, root, root_pem, intermediate, intermediate_pem, new_key };
        pki.trust(&pki.root_pem);
        pki
    }

    /// Writes the file of CAs.
    fn trust(&self, text: &str) {
        fs::write(self.folder.path().join("ca"), text).unwrap();
    }

    fn revoke(&self, issuer: &Issuer<'static, KeyPair>, serial: u8) {
        let now = SystemTime::now();
        let list = CertificateRevocationListParams {
            this_update: OffsetDateTime::from(now),
            next_update: OffsetDateTime::from(now + DAY),
            crl_number: SerialNumber::from(1_u64),
            issuing_distribution_point: None,
            revoked_certs: vec![RevokedCertParams {
                serial_number: SerialNumber::from_slice(&[serial]),
                revocation_time: OffsetDateTime::from(now),
                reason_code: None,
                invalidity_date: None,
            }],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let list = list.signed_by(issuer).unwrap().pem().unwrap();
        self.trust(&format!("{}{list}", self.root_pem));
    }

    /// A chain whose own certificate expires in as many days as its serial number says.
    fn issue(&self, name: &str, serial: u8) -> Files {
        let (mut params, key) = (params(name, serial), (self.new_key)());
        params.not_after = OffsetDateTime::from(SystemTime::now() + u32::from(serial) * DAY);
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let own = params.signed_by(&key, &self.intermediate).unwrap().pem();
        let path = |ending: &str| self.folder.path().join(format!("{serial}.{ending}"));
        fs::write(path("crt"), format!("{own}{}", self.intermediate_pem)).unwrap();
        fs::write(path("key"), key.serialize_pem()).unwrap();
        Files {
            certificate: path("crt"),
            key: path("key"),
            ca: Some(self.folder.path().join("ca")),
        }
    }

    fn server(&self) -> Certificates {
        Certificates::for_clients(self.issue("server", SERVER)).unwrap()
    }

    fn node(&self, id: &str, serial: u8) -> Arc<Certificates> {
        Arc::new(Certificates::for_peers(self.issue(&format!("node:{id}"), serial), id).unwrap())
    }

    /// A client that speaks only one version of TLS.
    fn client(&self, own: &Files, version: &'static SupportedProtocolVersion) -> Connector {
        let (chain, key) = (Pem::read(&own.certificate).unwrap(), Pem::read(&own.key).unwrap());
        let cas = Cas::of(&Pem::new("the CA", self.root_pem.as_bytes()).unwrap()).unwrap();
        let config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[version])
            .unwrap()
            .with_root_certificates(cas.roots)
            .with_client_cert_resolver(chain.with_key(&key).unwrap());
        Connector::new(Some(config.into()), SOON)
    }
}

async fn try_open(
    connector: &Connector,
    server: &Certificates,
) -> (Result<Stream, TlsError>, Result<Accepted, TlsError>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let accepting = async { accept(listener.accept().await?.0, Some(server), Some(server)).await };
    tokio::join!(connector.stream(&address), accepting)
}

async fn open(connector: &Connector, server: &Certificates) -> (Stream, Accepted) {
    let (caller, callee) = try_open(connector, server).await;
    (caller.unwrap(), callee.unwrap())
}

/// Sends a byte from the caller to the callee.
async fn send((caller, callee): &mut (Stream, Accepted)) -> Result<(), String> {
    let sending = async {
        caller.write_all(&[7]).await?;
        caller.flush().await?;
        callee.stream.read_u8().await
    };
    assert_eq!(sending.await.map_err(|error| error.to_string())?, 7);
    Ok(())
}

fn revoked() -> Presented {
    Presented::Invalid("the caller's certificate was revoked".to_owned())
}

#[tokio::test]
async fn a_client_is_known_by_its_leaf_and_can_be_revoked_with_either_version_and_kind_of_key() {
    for new_key in [ecdsa as fn() -> KeyPair, rsa] {
        for version in [&version::TLS12, &version::TLS13] {
            let pki = Pki::new(new_key);
            let server = pki.server();
            let alice = pki.client(&pki.issue("alice", CALLER), version);
            let bob = pki.client(&pki.issue("bob", BYSTANDER), version);
            let (mut alices, mut bobs) = (open(&alice, &server).await, open(&bob, &server).await);
            assert_eq!(alices.1.presented, Presented::Valid(Identity::Client("alice".into())));
            send(&mut alices).await.unwrap();

            pki.revoke(&pki.intermediate, CALLER);
            assert!(server.reload().unwrap());
            assert_eq!(send(&mut alices).await.unwrap_err(), "its certificate was revoked");
            assert!(alices.1.stream.write_all(b"an event").await.is_err());
            assert_eq!(open(&alice, &server).await.1.presented, revoked());
            send(&mut bobs).await.unwrap();

            pki.revoke(&pki.root, INTERMEDIATE);
            assert!(server.reload().unwrap());
            assert_eq!(send(&mut bobs).await.unwrap_err(), "its certificate was revoked");
            assert_eq!(open(&bob, &server).await.1.presented, revoked());
        }
    }
}

#[tokio::test]
async fn a_node_is_known_by_its_leaf_and_both_sides_end_their_connections_when_it_is_revoked() {
    for new_key in [ecdsa as fn() -> KeyPair, rsa] {
        let pki = Pki::new(new_key);
        let (a, b, c) = (pki.node("a", SERVER), pki.node("b", CALLER), pki.node("c", BYSTANDER));
        let to = |id, own: &Arc<Certificates>| Connector::to_node(Arc::clone(own), Some(id), SOON);
        let (from_b, mut to_b) = (open(&to("a", &b), &a).await, open(&to("b", &a), &b).await);
        let mut from_c = open(&to("a", &c), &a).await;
        assert_eq!(from_b.1.presented, Presented::Valid(Identity::Node("b".into())));
        assert!(try_open(&to("ca", &a), &b).await.0.is_err(), "the CA's name is not the node's");
        // A link that waits for bytes is woken.
        let (mut socket, halves) = from_b.1.stream.into_parts();
        let (mut decryptor, _) = halves.unwrap();
        let link = tokio::spawn(async move { decryptor.read(&mut socket, &mut Vec::new()).await });
        tokio::task::yield_now().await;

        pki.revoke(&pki.intermediate, CALLER);
        assert!(a.reload().unwrap() && !a.is_revoked());
        let ended = timeout(SOON, link).await.unwrap().unwrap().unwrap_err();
        assert_eq!(ended.to_string(), "its certificate was revoked");
        assert_eq!(send(&mut to_b).await.unwrap_err(), "its certificate was revoked");
        send(&mut from_c).await.unwrap();
        assert_eq!(open(&to("a", &b), &a).await.1.presented, revoked());
        let refusal = try_open(&to("b", &a), &b).await.0.unwrap_err().to_string();
        assert!(refusal.contains("was revoked"), "{refusal}");
    }
}

#[tokio::test]
async fn an_open_connection_ends_with_its_ca_and_not_when_another_is_added() {
    let (pki, next) = (Pki::new(ecdsa), Authority::create(Validity::lasting(DAY)).unwrap().1);
    let server = pki.server();
    let mut alices = open(&pki.client(&pki.issue("alice", CALLER), &version::TLS13), &server).await;
    pki.trust(&format!("{}{}", next.certificate, pki.root_pem));
    assert!(server.reload().unwrap());
    send(&mut alices).await.unwrap();
    pki.trust(&next.certificate);
    assert!(server.reload().unwrap());
    assert!(send(&mut alices).await.unwrap_err().contains("not signed by a trusted CA"));
}

#[tokio::test]
async fn an_open_connection_ends_when_its_certificate_or_its_intermediate_ca_expires() {
    let pki = Pki::new(ecdsa);
    let server = pki.server();
    let client = |name, days| pki.client(&pki.issue(name, days), &version::TLS13);
    let mut brief = open(&client("alice", 5), &server).await;
    let mut lasting = open(&client("bob", 50), &server).await;
    let review_after =
        |days: u32| server.open.review(&server.current(), SystemTime::now() + days * DAY);
    review_after(4);
    send(&mut brief).await.unwrap();
    review_after(6);
    assert!(send(&mut brief).await.unwrap_err().contains("expired at"));
    send(&mut lasting).await.unwrap();
    review_after(11);
    assert!(send(&mut lasting).await.is_err());
}

#[tokio::test]
async fn an_rsa_key_may_be_in_pkcs1() {
    let pki = Pki::new(rsa);
    let files = pki.issue("server", SERVER);
    fs::write(&files.key, RSA_PKCS1).unwrap();
    let server = Certificates::for_clients(files).unwrap();
    let alice = pki.client(&pki.issue("alice", CALLER), &version::TLS12);
    send(&mut open(&alice, &server).await).await.unwrap();
}

#[test]
fn a_ca_below_a_revoked_one_is_no_longer_trusted() {
    let pki = Pki::new(ecdsa);
    let mut lower = params("lower", BYSTANDER);
    lower.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    let lower = lower.signed_by(&ecdsa(), &pki.intermediate).unwrap().pem();
    for (serial, trusted) in [(CALLER, 3), (INTERMEDIATE, 1)] {
        pki.revoke(&pki.root, serial);
        let root = fs::read_to_string(pki.folder.path().join("ca")).unwrap();
        let file = format!("{lower}{}{root}", pki.intermediate_pem);
        let cas = Cas::of(&Pem::new("the CAs", file.as_bytes()).unwrap()).unwrap();
        assert_eq!(cas.roots.len(), trusted);
    }
}

#[test]
fn an_expired_intermediate_beside_a_current_one_stops_no_node() {
    let pki = Pki::new(ecdsa);
    let mut old = params("node:ca", BYSTANDER);
    old.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    old.not_after = OffsetDateTime::from(SystemTime::now() - DAY);
    let old = old.signed_by(pki.intermediate.key(), &pki.root).unwrap().pem();
    let files = Files { ca: None, ..pki.issue("server", SERVER) };
    let chain = fs::read_to_string(&files.certificate).unwrap();
    fs::write(&files.certificate, format!("{chain}{old}")).unwrap();
    Certificates::for_clients(files).unwrap();
}
