//! The options by which the program proves who it is.

use std::{fs, path::PathBuf};

use raft_kv_client::ClientBuilder;
use raft_kv_proto::Token;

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

    /// Read the token from this file; it wins over --token.
    #[arg(
        long,
        global = true,
        help_heading = "Global options",
        value_name = "FILE",
        env = "RAFT_KV_TOKEN_FILE"
    )]
    token_file: Option<PathBuf>,
}

impl Credentials {
    /// Gives the credentials to a client.
    pub fn add_to(&self, mut builder: ClientBuilder) -> Result<ClientBuilder, Failure> {
        if let Some(token) = self.text()? {
            builder = builder.token(token);
        }
        Ok(builder)
    }

    /// The token for requests that are made without the client library.
    pub fn token(&self) -> Result<Token, Failure> {
        let token = self.text()?.as_deref().map_or(Ok(Token::default()), Token::new);
        token.map_err(|reason| Failure::BadUsage(format!("invalid token: {reason}")))
    }

    /// An empty variable counts as not set.
    fn text(&self) -> Result<Option<String>, Failure> {
        let Some(path) = &self.token_file else {
            return Ok(self.token.clone().filter(|token| !token.is_empty()));
        };
        let wrong = |error| Failure::BadUsage(format!("--token-file {}: {error}", path.display()));
        fs::read_to_string(path).map(Some).map_err(wrong)
    }
}
