//! The options by which the program proves who it is.

use raft_kv_client::ClientBuilder;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub struct Credentials {
    /// The user's token, if the cluster has users.
    #[arg(long, env = "RAFT_KV_TOKEN", hide_env_values = true)]
    pub token: Option<String>,
}

impl Credentials {
    /// Gives the credentials to a client.
    pub fn add_to(&self, mut builder: ClientBuilder) -> ClientBuilder {
        if let Some(token) = &self.token {
            builder = builder.token(token);
        }
        builder
    }
}
