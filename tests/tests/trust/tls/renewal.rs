//! `certs --renew`, and the replacement of the CA.

use raft_kv_tls::Holder;

use super::*;

#[test]
fn a_renewal_keeps_the_hosts_and_the_kind_of_a_certificate() {
    let pki = Pki::new();
    for (words, code, said, hosts) in [
        ("node n7 a.example 127.0.0.2 fd00:0::1", 0, "", "a.example 127.0.0.2 fd00::1"),
        ("node n7 --renew", 0, "kept the hosts a.example,", "a.example 127.0.0.2 fd00::1"),
        ("node n7 b 127.0.0.2 --renew", 0, "kept", "b 127.0.0.2 a.example fd00::1"),
        ("node n7 --renew --drop A.example --drop fd00:0::1", 0, "kept", "b 127.0.0.2"),
        ("node n7 --renew --drop c", 2, "cannot drop c", "b 127.0.0.2"),
        ("node n7 b --renew --drop b", 2, "cannot drop b", "b 127.0.0.2"),
        ("client n7 --renew", 2, "is a node's certificate", "b 127.0.0.2"),
        ("node alice --renew", 2, "is a client's certificate", "b 127.0.0.2"),
        ("client alice --renew", 0, "", "b 127.0.0.2"),
    ] {
        let ran = pki.try_certs(&words.split(' ').collect::<Vec<_>>());
        assert!(ran.code == code && ran.stderr.contains(said), "{words}: {ran:?}");
        let holder = |name: &str| Holder::of(pki.file(name).as_ref()).unwrap();
        let hosts = Holder::Node(hosts.split(' ').map(str::to_owned).collect());
        assert_eq!((holder("n7.crt"), holder("alice.crt")), (hosts, Holder::Client), "{words}");
    }
}

#[test]
fn a_new_ca_issues_once_its_key_is_in_the_folder_too() {
    let (pki, next) = (Pki::new(), Pki::new());
    fs::copy(next.file("ca.crt"), pki.file("ca.crt")).unwrap();
    let ran = pki.try_certs(&["client", "bob"]);
    assert_says(ran.stderr, "replace a certificate and its key together");
    fs::copy(next.file("ca.key"), pki.file("ca.key")).unwrap();
    pki.certs(&["client", "bob"]);
    pki.certs(&["revoke", &next.file("alice.crt")]);
}
