//! The options of TLS.

use std::{path::PathBuf, time::Duration};

use raft_kv_client::{ClientBuilder, ClientTls, Endpoint, TlsError};
use raft_kv_tls::Connector;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub struct Tls {
    /// Use TLS, and trust the CAs in this PEM file (default for https: the system's).
    #[arg(long, value_name = "FILE", env = "RAFT_KV_CACERT")]
    cacert: Option<PathBuf>,

    /// Use TLS, and present this client certificate (PEM).
    #[arg(long, value_name = "FILE", env = "RAFT_KV_CERT", requires = "key")]
    cert: Option<PathBuf>,

    /// The private key of --cert (PEM).
    #[arg(long, value_name = "FILE", env = "RAFT_KV_KEY", requires = "cert")]
    key: Option<PathBuf>,

    #[arg(skip)]
    loaded: Option<ClientTls>,
}

impl Tls {
    /// Reads the files, if the options or the endpoints ask for TLS. Returns whether they do.
    pub fn load(&mut self, endpoints: &[Endpoint]) -> Result<bool, TlsError> {
        let own = self.cert.as_deref().zip(self.key.as_deref());
        if self.cacert.is_some() || own.is_some() || endpoints.iter().any(Endpoint::is_https) {
            self.loaded = Some(ClientTls::from_files(self.cacert.as_deref(), own)?);
        }
        Ok(self.loaded.is_some())
    }

    /// Gives the settings to a client.
    pub fn add_to(&self, builder: ClientBuilder) -> ClientBuilder {
        match &self.loaded {
            Some(tls) => builder.tls(tls.clone()),
            None => builder,
        }
    }

    /// For connections without the client library.
    pub fn connector(&self, within: Duration) -> Connector {
        Connector::new(self.loaded.clone(), within)
    }
}
