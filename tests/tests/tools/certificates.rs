//! Certificates, keys and revocation lists from `openssl`: each works, or the message says what to change.

use std::{process::Command, time::Duration};

use raft_kv_tests::{Node, NodeOptions, cli, wait_for};
use tempfile::TempDir;

use super::stdout_of;

const SOON: Duration = Duration::from_secs(60);
const SCRIPT: &str = r#"
set -e
key() { openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:$2 -out $1.key; }
root() { key $1 $2; openssl req -x509 -key $1.key -subj /CN=$1 -addext $hosts -out $1.crt $3; }
issue() {
    name=$1 ca=$3 subject=$4; key $1 $2; shift 4
    openssl req -new -key $name.key -subj $subject |
        openssl x509 -req -CA $ca.crt -CAkey $ca.key -out $name.crt "$@"
}
hosts=subjectAltName=IP:127.0.0.1
echo $hosts >v3
root ca P-256
root ca521 P-521
root plain P-256
root leaf P-256 '-addext basicConstraints=CA:FALSE'
issue good P-384 ca /CN=good -extfile v3
issue v1 P-256 ca /CN=v1 $(openssl x509 -help 2>&1 | grep -o -e -x509v1)
issue p521 P-521 ca /CN=p521 -extfile v3
issue sha512 P-256 ca /CN=sha512 -extfile v3 -sha512
issue below521 P-256 ca521 /CN=below521 -extfile v3
issue nested P-256 ca /DC=example/CN=Users/CN=alice -extfile v3
cat ca.crt ca521.crt >both.crt
cp good.crt locked.crt; openssl pkey -in good.key -aes128 -passout pass:word -out locked.key
cp good.crt legacy.crt; openssl ec -in good.key -aes128 -passout pass:word -out legacy.key
cp good.key der.key; openssl x509 -in good.crt -outform der -out der.crt
printf '[ca]\ndefault_ca=own\n[own]\ndatabase=index\ndefault_md=sha256\ndefault_crl_days=1\n' >conf
touch index
ca() { openssl ca -config conf -cert ca.crt -keyfile ca.key "$@"; }
ca -revoke good.crt
ca -gencrl | cat ca.crt - >list1.crt
echo 01 >number; echo crlnumber=number >>conf
ca -gencrl | openssl crl -text | cat ca.crt - >list2.crt
ca -gencrl -md sha512 | cat ca.crt - >list512.crt
"#;

struct Files(TempDir);

impl Files {
    fn new() -> Self {
        let folder = TempDir::new().unwrap();
        stdout_of(Command::new("sh").args(["-c", SCRIPT]).current_dir(folder.path()));
        Files(folder)
    }

    fn path(&self, name: &str, ending: &str) -> String {
        self.0.path().join(format!("{name}.{ending}")).to_str().unwrap().to_owned()
    }

    fn node(&self, own: &str) -> NodeOptions {
        let options = NodeOptions::new().shards(1).env("RAFT_KV_TLS_CERT", self.path(own, "crt"));
        options.env("RAFT_KV_TLS_KEY", self.path(own, "key"))
    }

    /// The error of a get, with these CAs and this certificate.
    fn get(&self, node: &Node, ca: &str, own: Option<&str>) -> String {
        let mut words =
            ["get", "key", "--cacert", &self.path(ca, "crt")].map(str::to_owned).to_vec();
        if let Some(own) = own {
            words.extend(["--cert".into(), self.path(own, "crt")]);
            words.extend(["--key".into(), self.path(own, "key")]);
        }
        cli::run(&format!("https://{}", node.address()), words).stderr
    }
}

/// The node, or its error output if it does not start.
fn start(options: NodeOptions) -> Result<Node, String> {
    let mut node = options.create();
    node.launch();
    let serves = wait_for("the node to serve or end", SOON, || match node.exit_status() {
        Some(_) => Some(false),
        None => node.stderr().contains("serves gRPC").then_some(true),
    });
    if serves { Ok(node) } else { Err(node.stderr()) }
}

const SERVED: &str = "the key key does not exist";

#[test]
#[ignore = "needs other tools: make test-tools"]
fn a_nodes_certificate_from_openssl_works_or_is_explained() {
    let files = Files::new();
    for (own, ca, said) in [
        ("good", "both", SERVED),
        ("leaf", "leaf", SERVED),
        ("plain", "plain", "is a CA's (CA:TRUE)"),
        ("v1", "ca", "v1.crt: the certificate is of X.509 version 1"),
        ("p521", "ca", "p521.key: its key is damaged or of an unsupported kind: use ECDSA P-256"),
        ("sha512", "ca", "has an unsupported signature"),
        ("below521", "both", "has an unsupported signature"),
        ("below521", "ca521", "ca521.crt: the CA's kind of key is not supported"),
        ("locked", "ca", "locked.key: its key is encrypted"),
        ("legacy", "ca", "legacy.key: its key is encrypted"),
        ("der", "ca", "convert DER with"),
        ("good", "list1", "the revocation list is of version 1"),
        ("good", "list2", "its certificate was revoked"),
        ("good", "list512", "the revocation list has an unsupported signature"),
    ] {
        let found =
            start(files.node(own)).map_or_else(|log| log, |node| files.get(&node, ca, None));
        assert!(found.contains(said), "{own}, {ca}: {found}");
    }
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn a_clients_certificate_from_openssl_works_or_is_explained() {
    let files = Files::new();
    let users = files.path("users", "toml");
    std::fs::write(&users, "[users.all]\nread = ['']\ncertificates = ['good', 'Users']").unwrap();
    let options = |ca: &str| {
        let options = files.node("leaf").env("RAFT_KV_AUTH_FILE", users.as_str());
        options.env("RAFT_KV_TLS_CLIENT_CA", files.path(ca, "crt"))
    };
    let node = start(options("both")).unwrap();
    for (own, said) in [
        ("good", SERVED),
        ("nested", "no user has the certificate name \"Users/alice\""),
        ("plain", "is a CA's (CA:TRUE)"),
        ("v1", "is of X.509 version 1"),
        ("p521", "(not P-521)"),
        ("sha512", "has an unsupported signature"),
        ("below521", "has an unsupported signature"),
    ] {
        let found = files.get(&node, "leaf", Some(own));
        assert!(found.contains(said), "{own}: {found}");
    }
    let log = start(options("list1")).expect_err("a list of version 1 is refused");
    assert!(log.contains("set `crlnumber`"), "{log}");
    let found = files.get(&start(options("list2")).unwrap(), "leaf", Some("good"));
    assert!(found.contains("was revoked"), "{found}");
}
