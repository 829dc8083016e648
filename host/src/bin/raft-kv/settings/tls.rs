//! The settings of TLS, and of the port for other nodes.

use std::path::PathBuf;

use raft_kv::node::{TlsMode, TlsSettings};
use raft_kv_tls::Files;

use super::{sources::Sources, value::Setting};

const NO_CERTIFICATE: &str =
    "--tls-client-ca requires --tls-cert (RAFT_KV_TLS_CLIENT_CA, RAFT_KV_TLS_CERT)";
const HALF_A_PAIR: &str =
    "--tls-cert and --tls-key (RAFT_KV_TLS_CERT, RAFT_KV_TLS_KEY) have to be given together";

#[derive(Debug, clap::Args)]
#[group(skip)]
pub struct TlsArguments {
    /// Serve clients over TLS with this certificate chain (PEM). Changed files are reloaded
    #[arg(long, value_name = "FILE")]
    tls_cert: Option<PathBuf>,
    /// The private key of --tls-cert (PEM)
    #[arg(long, value_name = "FILE")]
    tls_key: Option<PathBuf>,
    /// The CAs of clients' certificates (PEM). On a node without users, every client needs one
    #[arg(long, value_name = "FILE")]
    tls_client_ca: Option<PathBuf>,
    /// The step of a running cluster's change from plain text to TLS [default: require]
    #[arg(long, value_name = "MODE")]
    tls_mode: Option<TlsMode>,
    /// Allow listening beyond loopback without TLS, or without authenticating clients
    #[arg(long, value_name = "true|false", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = <bool as Setting>::parse)]
    insecure: Option<bool>,
}

impl TlsArguments {
    pub fn settings(&self, sources: &mut Sources) -> Result<TlsSettings, String> {
        let certificate = sources.optional("tls-cert", self.tls_cert.clone(), "plain text")?;
        let key = sources.optional("tls-key", self.tls_key.clone(), "none")?;
        let ca = sources.optional("tls-client-ca", self.tls_client_ca.clone(), "none")?;
        let clients = match (certificate, key) {
            (Some(certificate), Some(key)) => Some(Files { certificate, key, ca }),
            (None, None) if ca.is_none() => None,
            (None, None) => return Err(NO_CERTIFICATE.to_owned()),
            _ => return Err(HALF_A_PAIR.to_owned()),
        };
        let mut file = |key: &str| sources.optional::<PathBuf>(key, None, "plain text");
        let peers = match (file("peers.ca")?, file("peers.cert")?, file("peers.key")?) {
            (ca @ Some(_), Some(certificate), Some(key)) => Some(Files { certificate, key, ca }),
            (None, None, None) => None,
            _ => return Err("[peers]: ca, cert and key have to be given together".to_owned()),
        };
        let mode = sources.option("tls-mode", self.tls_mode, TlsMode::Require)?;
        if mode != TlsMode::Require && clients.is_none() && peers.is_none() {
            return Err(format!("--tls-mode {mode} requires --tls-cert, or cert under [peers]"));
        }
        Ok(TlsSettings {
            clients,
            peers,
            mode,
            peer_port_offset: sources.get("peers.port-offset", 0)?,
            insecure: sources.option("insecure", self.insecure, false)?,
        })
    }
}

impl Setting for TlsMode {
    fn parse(text: &str) -> Result<Self, String> {
        clap::ValueEnum::from_str(text, true)
            .map_err(|_| format!("{text:?} is not allow, prefer or require"))
    }

    fn to_toml(&self) -> String {
        self.to_string().to_toml()
    }
}
