mod chains;

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use rcgen::{CertificateParams, DnType, KeyPair, SanType};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

use crate::{certificate::Certificate, *};

const DAY: Duration = Duration::from_secs(86_400);

fn write(folder: &Path, name: &str, ca: &Issued, own: &Issued) -> Files {
    let path = |ending: &str, text: &str| {
        let path = folder.join(format!("{name}.{ending}"));
        fs::write(&path, text).unwrap();
        path
    };
    Files {
        certificate: path("crt", &own.certificate),
        key: path("key", &own.key),
        ca: Some(path("ca", &ca.certificate)),
    }
}

/// The certificates of node1 and node2.
fn two_nodes() -> [Arc<Certificates>; 2] {
    let folder = tempfile::tempdir().unwrap();
    let (authority, ca) = Authority::create(Validity::lasting(DAY)).unwrap();
    ["node1", "node2"].map(|id| {
        let own = authority.node(id, &[], Validity::lasting(DAY)).unwrap();
        Arc::new(Certificates::for_peers(write(folder.path(), id, &ca, &own), id).unwrap())
    })
}

/// A call from node1 to node2, which takes that for `expected`.
async fn call(expected: &str) -> (Result<Stream, TlsError>, Result<Accepted, TlsError>) {
    let [caller, callee] = two_nodes();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let connector = Connector::to_node(caller, Some(expected), DAY);
    let accepting = async { accept(listener.accept().await?.0, None, Some(&callee)).await };
    tokio::join!(connector.stream(&address), accepting)
}

fn claims(common_name: &str, uris: &[&str]) -> Certificate {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.subject_alt_names =
        uris.iter().map(|uri| SanType::URI((*uri).try_into().unwrap())).collect();
    Certificate::parse(params.self_signed(&KeyPair::generate().unwrap()).unwrap().der()).unwrap()
}

#[test]
fn issued_keys_are_p256() {
    let (authority, ca) = Authority::create(Validity::lasting(DAY)).unwrap();
    let node = authority.node("node1", &[], Validity::lasting(DAY)).unwrap();
    for issued in [ca, node] {
        let key = KeyPair::from_pem(&issued.key).unwrap();
        assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
    }
}

#[test]
fn a_certificate_is_a_nodes_or_a_clients_and_never_both() {
    for (certificate, node, client) in [
        (claims("any", &["spiffe://a/b", "raftkv://node/n1"]), Some("n1"), None),
        (claims("node:n1", &[]), Some("n1"), None),
        (claims("node:n2", &["raftkv://node/n1"]), Some("n1"), None),
        (claims("n1", &[]), None, Some("n1")),
        (claims("n1", &["raftkv://node/n1", "raftkv://node/n2"]), None, None),
    ] {
        assert_eq!((certificate.node().ok(), certificate.client().ok()), (node, client));
    }
    let (authority, _) = Authority::create(Validity::lasting(DAY)).unwrap();
    assert!(authority.client("node:n1", Validity::lasting(DAY)).is_err());
}

#[tokio::test]
async fn the_caller_refuses_another_node_than_it_dialled() {
    let error = call("node3").await.0.unwrap_err().to_string();
    assert!(error.contains("belongs to node node2, not to node3"), "{error}");
}

#[tokio::test]
async fn the_halves_carry_all_bytes_through_a_socket_that_takes_few_at_a_time() {
    let (caller, callee) = call("node2").await;
    let (mut caller, Accepted { stream: mut callee, presented }) =
        (caller.unwrap(), callee.unwrap());
    assert_eq!(presented, Presented::Valid(Identity::Node("node1".into())));
    let sent: Vec<u8> = (0..300_000u32).map(|n| (n % 251) as u8).collect();
    // Some bytes stay in the buffers of the stream when it is taken apart.
    caller.write_all(&sent[..20_000]).await.unwrap();
    caller.flush().await.unwrap();
    let mut received = vec![callee.read_u8().await.unwrap()];
    let (mut near, Some((_, mut encryptor))) = caller.into_parts() else { panic!("plain text") };
    let (mut far, Some((mut decryptor, _))) = callee.into_parts() else { panic!("plain text") };
    let (mut done, mut wire) = (20_000, Vec::new());
    while done < sent.len() {
        let take_few = |records: &[u8]| {
            wire.extend_from_slice(&records[..records.len().min(7919)]);
            Ok(records.len().min(7919))
        };
        done += encryptor.write(&sent[done..sent.len().min(done + 70_000)], take_few).unwrap();
    }
    assert!(!wire.windows(64).any(|window| window == &sent[..64]), "it is not encrypted");
    tokio::spawn(async move { near.write_all(&wire).await.unwrap() });
    let mut buffer = Vec::with_capacity(1000);
    while decryptor.read(&mut far, &mut buffer).await.unwrap() > 0 {
        assert_eq!(buffer.capacity(), 1000);
        received.append(&mut buffer);
    }
    assert!(received == sent);
}

#[tokio::test]
async fn a_forged_record_is_an_error() {
    let (caller, callee) = call("node2").await;
    let (_, mut encryptor) = caller.unwrap().into_parts().1.unwrap();
    let (mut decryptor, _) = callee.unwrap().stream.into_parts().1.unwrap();
    let mut wire = Vec::new();
    encryptor.write(b"vote", |records| std::io::Write::write(&mut wire, records)).unwrap();
    wire[6] ^= 1;
    assert!(decryptor.read(&mut wire.as_slice(), &mut Vec::new()).await.is_err());
}

#[test]
fn a_reload_takes_good_files_and_keeps_the_old_certificate_after_bad_ones() {
    let folder = tempfile::tempdir().unwrap();
    let (authority, ca) = Authority::create(Validity::lasting(DAY)).unwrap();
    let issue =
        |id: &str, days: u32| authority.node(id, &[], Validity::lasting(days * DAY)).unwrap();
    let install = |own: &Issued| write(folder.path(), "own", &ca, own);
    let certificates = Certificates::for_peers(install(&issue("node1", 1)), "node1").unwrap();
    let first = certificates.expiry();
    assert!(!certificates.reload().unwrap());
    assert!(certificates.covers("localhost") && !certificates.covers("other.example"));
    let renewed = issue("node1", 2);
    let half = renewed.certificate[..200].to_owned();
    for (bad, reason) in [
        (issue("node2", 2), "belongs to node node2"),
        (Issued { key: issue("node1", 2).key, ..renewed.clone() }, "is not the key of"),
        (Issued { certificate: half, ..renewed.clone() }, "damaged or incomplete"),
        (Issued { key: String::new(), ..renewed.clone() }, "no unencrypted private key"),
    ] {
        install(&bad);
        let error = certificates.reload().unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
        assert_eq!(certificates.expiry(), first);
    }
    install(&renewed);
    assert!(certificates.reload().unwrap());
    assert!(certificates.expiry().certificate > first.certificate);
}

/// A new CA's file, and the files of its nodes `a` and `b`, which share it.
fn ca_with_two_nodes(folder: &Path) -> (Authority, PathBuf, [Files; 2]) {
    let (authority, ca) = Authority::create(Validity::lasting(DAY)).unwrap();
    let shared = folder.join("ca.crt");
    fs::write(&shared, &ca.certificate).unwrap();
    let nodes = ["a", "b"].map(|id| {
        let own = authority.node(id, &[], Validity::lasting(DAY)).unwrap();
        Files { ca: Some(shared.clone()), ..write(folder, id, &ca, &own) }
    });
    (authority, shared, nodes)
}

/// Whether the CAs in the file `ca` have revoked a node's certificate. Panics if they do not know it.
fn is_revoked(ca: &Path, node: &Files, id: &str) -> bool {
    let files = Files { ca: Some(ca.to_owned()), ..node.clone() };
    let Err(error) = Certificates::for_peers(files, id) else { return false };
    assert!(error.to_string().contains("was revoked"), "{error}");
    true
}

#[test]
fn the_newest_revocation_list_counts_wherever_it_is_in_the_file() {
    let folder = tempfile::tempdir().unwrap();
    let (authority, ca, [a, b]) = ca_with_two_nodes(folder.path());
    let older = authority.revoke(&ca, &a.certificate).unwrap();
    fs::write(&ca, &older).unwrap();
    assert!(is_revoked(&ca, &a, "a") && !is_revoked(&ca, &b, "b"));
    let newer = authority.revoke(&ca, &b.certificate).unwrap();
    assert_eq!(newer.matches("BEGIN X509 CRL").count(), 1);
    for text in [format!("{older}{newer}"), format!("{newer}{older}")] {
        fs::write(&ca, text).unwrap();
        assert!(is_revoked(&ca, &a, "a") && is_revoked(&ca, &b, "b"));
    }
}

#[test]
fn a_revocation_keeps_the_other_cas_in_the_file_and_their_lists() {
    let folders = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let (first, ca, [a, b]) = ca_with_two_nodes(folders[0].path());
    let (second, other_ca, [other_a, other_b]) = ca_with_two_nodes(folders[1].path());
    let own = first.revoke(&ca, &a.certificate).unwrap();
    let other = second.revoke(&other_ca, &other_a.certificate).unwrap();
    fs::write(&ca, format!("{own}{other}")).unwrap();
    let both = first.revoke(&ca, &b.certificate).unwrap();
    fs::write(&ca, both).unwrap();
    assert!(is_revoked(&ca, &a, "a") && is_revoked(&ca, &b, "b"));
    assert!(is_revoked(&ca, &other_a, "a") && !is_revoked(&ca, &other_b, "b"));
}
