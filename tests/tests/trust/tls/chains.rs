//! Chains of another CA, and renewals that would lock clients out.

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, RevokedCertParams, date_time_ymd,
};

use super::{
    pem::{install, wait_for_more},
    *,
};

struct Made {
    pem: String,
    key: String,
    issuer: Issuer<'static, KeyPair>,
}

/// A certificate for 127.0.0.1, which is self-signed without a `parent`.
fn make(name: &str, parent: Option<&Made>, adjust: impl FnOnce(&mut CertificateParams)) -> Made {
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    adjust(&mut params);
    let key = KeyPair::generate().unwrap();
    let certificate = match parent {
        Some(parent) => params.signed_by(&key, &parent.issuer),
        None => params.self_signed(&key),
    };
    let pem = certificate.unwrap().pem();
    Made { pem, key: key.serialize_pem(), issuer: Issuer::new(params, key) }
}

fn as_ca(params: &mut CertificateParams) {
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
}

/// One file with a key and a chain.
fn set(own: &Made, chain: &[&Made]) -> String {
    chain.iter().fold(own.key.clone(), |text, made| text + &made.pem)
}

fn node_with(file: &str) -> Node {
    let options = NodeOptions::new().shards(1).env("RAFT_KV_TLS_CERT", file);
    options.env("RAFT_KV_TLS_KEY", file).create()
}

async fn wait_until_served(tls: &ClientTls, node: &Node) {
    eventually("the node", SOON, async || {
        (try_get(tls, node.address(), "/readyz").await?.0 == 200).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_renewal_that_clients_would_refuse_leaves_the_previous_chain_in_use() {
    let (root, folder) = (make("root", None, as_ca), TempDir::new().unwrap());
    let (issuing, next) = (make("first", Some(&root), as_ca), make("next", Some(&root), as_ca));
    let expired = make("old", Some(&root), |params| {
        as_ca(params);
        params.not_after = date_time_ymd(2020, 1, 1);
    });
    let of = |ca: &Made| make("server", Some(ca), |_| {});
    let (good, renewed, late) = (of(&issuing), of(&next), of(&expired));
    let for_clients = make("server", Some(&issuing), |params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    });
    let nameless = make("server", Some(&issuing), |params| params.subject_alt_names.clear());
    let own_ca = make("server", None, as_ca);

    let file = folder.path().join("set.pem").to_str().unwrap().to_owned();
    install(&file, set(&good, &[&good, &issuing]));
    let (mut node, tls) = (node_with(&file), ClientTls::from_pem(&root.pem, None).unwrap());
    node.launch();
    wait_until_served(&tls, &node).await;
    for (text, cause, may_start) in [
        (set(&late, &[&late, &expired]), "an intermediate CA that expired at 2020", false),
        (set(&for_clients, &[&for_clients, &issuing]), "is not for servers", false),
        (set(&good, &[&issuing, &good]), "wrong order: number 2 belongs to the key", false),
        (set(&renewed, &[&renewed]), "may lack an intermediate CA", true),
        (set(&nameless, &[&nameless, &issuing]), "does not name 127.0.0.1", true),
        (set(&own_ca, &[&own_ca]), "is a CA's (CA:TRUE)", true),
    ] {
        wait_for_more(&node, cause, || install(&file, text));
        assert_eq!(get(&tls, &node, "/healthz").await.0, 200, "{cause}");
        let mut starting = node_with(&file);
        if may_start {
            starting.launch();
            wait_for_log(&starting, cause);
            wait_for_log(&starting, "serves gRPC");
        } else {
            assert_does_not_start(&mut starting, cause);
        }
    }
    assert!(!node.stderr().contains("reloaded"), "{}", node.stderr());

    let other_root = make("other", None, as_ca);
    let moved = of(&other_root);
    for (text, root) in [
        (set(&renewed, &[&renewed, &next]), &root),
        (set(&moved, &[&moved, &other_root]), &other_root),
        (set(&moved, &[&moved]), &other_root),
    ] {
        wait_for_more(&node, "reloaded the certificates", || install(&file, text));
        let tls = ClientTls::from_pem(&root.pem, None).unwrap();
        assert_eq!(get(&tls, &node, "/healthz").await.0, 200);
    }
}

#[tokio::test]
async fn an_intermediate_ca_can_be_revoked_although_it_is_in_the_ca_file() {
    let (root, folder) = (make("root", None, as_ca), TempDir::new().unwrap());
    let issuing = make("issuing", Some(&root), |params| {
        as_ca(params);
        params.serial_number = Some(7_u64.into());
    });
    let (server, eve) = (make("server", Some(&root), |_| {}), make("eve", Some(&issuing), |_| {}));
    let file = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    install(&file("set.pem"), set(&server, &[&server]));
    install(&file("ca.crt"), format!("{}{}", root.pem, issuing.pem));
    let mut node = node_with(&file("set.pem"));
    node.add_env("RAFT_KV_TLS_CLIENT_CA", file("ca.crt"));
    node.launch();
    let own = set(&eve, &[&eve, &issuing]);
    let tls = ClientTls::from_pem(&root.pem, Some((&own, &own))).unwrap();
    wait_until_served(&tls, &node).await;
    assert_eq!(get(&tls, &node, "/status").await.0, 200);

    let list = CertificateRevocationListParams {
        this_update: date_time_ymd(2020, 1, 1),
        next_update: date_time_ymd(2020, 2, 1),
        crl_number: 1_u64.into(),
        issuing_distribution_point: None,
        revoked_certs: vec![RevokedCertParams {
            serial_number: 7_u64.into(),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        }],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    let list = list.signed_by(&root.issuer).unwrap().pem().unwrap();
    let text = format!("{}{}{list}", root.pem, issuing.pem);
    wait_for_more(&node, "reloaded the certificates", || install(&file("ca.crt"), text));
    assert_says(get(&tls, &node, "/status").await.1, "was revoked");
}
