//! The options by which the program proves who it is.

use raft_kv_client::ClientBuilder;
use raft_kv_proto::Token;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub struct Credentials {
    /// The user's token, if the cluster has users.
    #[arg(long, env = "RAFT_KV_TOKEN", hide_env_values = true)]
    token: Option<String>,

    #[command(flatten)]
    pub tls: super::tls::Tls,
}

impl Credentials {
    /// Gives the credentials to a client.
    pub fn add_to(&self, mut builder: ClientBuilder) -> ClientBuilder {
        if let Some(token) = self.text() {
            builder = builder.token(token);
        }
        self.tls.add_to(builder)
    }

    /// The token for calls that are made without the client library.
    pub fn token(&self) -> Result<Token, String> {
        let token = self.text().map_or(Ok(Token::default()), Token::new);
        token.map_err(|reason| format!("--token: {reason}"))
    }

    /// An empty variable counts as not set.
    fn text(&self) -> Option<&str> {
        self.token.as_deref().filter(|token| !token.is_empty())
    }
}
