//! The options of TLS.

use std::path::PathBuf;

use raft_kv_client::{ClientTls, Endpoint};

use crate::Failure;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub struct Tls {
    /// Use TLS, and trust the CAs in this PEM file (default for https: the system's).
    #[arg(
        long,
        global = true,
        help_heading = "Global options",
        value_name = "FILE",
        env = "RAFT_KV_CACERT"
    )]
    cacert: Option<PathBuf>,

    /// Use TLS, and present this client certificate (PEM).
    #[arg(
        long,
        global = true,
        help_heading = "Global options",
        value_name = "FILE",
        env = "RAFT_KV_CERT"
    )]
    cert: Option<PathBuf>,

    /// The private key of --cert (PEM).
    // The id `key` belongs to the argument of `get` and `put`.
    #[arg(
        long = "key",
        global = true,
        help_heading = "Global options",
        value_name = "FILE",
        env = "RAFT_KV_KEY"
    )]
    private_key: Option<PathBuf>,
}

impl Tls {
    /// Reads the files. Returns none if neither the options nor the endpoints ask for TLS.
    pub fn load(&self, endpoints: &str) -> Result<Option<ClientTls>, Failure> {
        if self.cert.is_some() != self.private_key.is_some() {
            return Err(Failure::BadUsage("--cert and --key have to be given together".to_owned()));
        }
        let own = self.cert.as_deref().zip(self.private_key.as_deref());
        let is_https = |text: &str| text.parse::<Endpoint>().is_ok_and(|at| at.is_https());
        let is_wanted =
            self.cacert.is_some() || own.is_some() || endpoints.split(',').any(is_https);
        let tls = is_wanted.then(|| ClientTls::from_files(self.cacert.as_deref(), own));
        tls.transpose().map_err(|error| Failure::BadUsage(error.to_string()))
    }
}
