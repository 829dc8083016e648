//! The options by which the program proves who it is.

use raft_kv_client::ClientBuilder;

use crate::Failure;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub struct Credentials {
    /// The user's token, if the cluster has users.
    #[arg(
        long,
        global = true,
        help_heading = "Global options",
        env = "RAFT_KV_TOKEN",
        hide_env_values = true
    )]
    token: Option<String>,
}

impl Credentials {
    /// Gives the credentials to a client.
    pub fn add_to(&self, mut builder: ClientBuilder) -> Result<ClientBuilder, Failure> {
        if let Some(token) = &self.token {
            builder = builder.token(token);
        }
        Ok(builder)
    }
}
