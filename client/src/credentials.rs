//! The flags and variables by which a program gets its token and its TLS settings.

use std::{
    fmt, io,
    path::{Path, PathBuf},
};

use clap::{ArgMatches, parser::ValueSource};
use raft_kv_proto::Token;
use raft_kv_tls::{ClientTls, TlsError};

use crate::{client::ClientBuilder, endpoint::Endpoint, variables::unless_empty};

/// The token and TLS flags of RaftKV's programs, for `#[command(flatten)]`. Call
/// [`prefer_flags`](Self::prefer_flags) after parsing them.
#[derive(clap::Args)]
#[group(skip)]
#[non_exhaustive]
pub struct CredentialFlags {
    /// The user's token, if the cluster has users.
    #[arg(long, global = true, env = unless_empty("RAFT_KV_TOKEN"), hide_env_values = true)]
    pub token: Option<String>,

    /// Read the token from this file; it wins over --token, but its variable does not.
    #[arg(long, global = true, value_name = "FILE", env = unless_empty("RAFT_KV_TOKEN_FILE"))]
    pub token_file: Option<PathBuf>,

    /// Use TLS, and trust the CAs in this PEM file (default for https: the system's).
    #[arg(long, global = true, value_name = "FILE", env = unless_empty("RAFT_KV_CACERT"))]
    pub cacert: Option<PathBuf>,

    /// Use TLS, and present this client certificate (PEM).
    #[arg(long, global = true, value_name = "FILE", env = unless_empty("RAFT_KV_CERT"))]
    pub cert: Option<PathBuf>,

    /// The private key of --cert (PEM).
    // The id `key` belongs to the argument of `get` and `put`.
    #[arg(long = "key", global = true, value_name = "FILE", env = unless_empty("RAFT_KV_KEY"))]
    pub private_key: Option<PathBuf>,
}

/// A token and TLS settings; by default neither. `Debug` does not show the token.
#[derive(Clone, Default)]
pub struct Credentials {
    token: Option<String>,
    tls: Option<ClientTls>,
}

/// Why [`CredentialFlags`] cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CredentialError {
    /// A certificate lacks its key, or a key its certificate.
    #[error("--cert and --key have to be given together")]
    Unpaired,
    /// A certificate or key cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The token's file cannot be read, or holds no token.
    #[error("--token-file {0}: {1}")]
    TokenFile(PathBuf, #[source] io::Error),
    /// The token is malformed.
    #[error("invalid token: {0}")]
    InvalidToken(&'static str),
}

impl CredentialFlags {
    /// Lets `--token` win over `RAFT_KV_TOKEN_FILE`. `matches` are what the flags were parsed from.
    pub fn prefer_flags(&mut self, matches: &ArgMatches) {
        if matches.value_source("token") == Some(ValueSource::CommandLine)
            && matches.value_source("token_file") == Some(ValueSource::EnvVariable)
        {
            self.token_file = None;
        }
    }

    /// Reads the files. TLS is on if a flag or one of the endpoints asks for it.
    ///
    /// # Errors
    /// If a file cannot be used, or only one of `--cert` and `--key` is given.
    pub fn load(&self, endpoints: &[Endpoint]) -> Result<Credentials, CredentialError> {
        if self.cert.is_some() != self.private_key.is_some() {
            return Err(CredentialError::Unpaired);
        }
        let (ca, own) =
            (self.cacert.as_deref(), self.cert.as_deref().zip(self.private_key.as_deref()));
        let is_wanted = ca.is_some() || own.is_some() || endpoints.iter().any(Endpoint::is_https);
        let tls = is_wanted.then(|| ClientTls::from_files(ca, own)).transpose()?;
        let token = match &self.token_file {
            Some(path) => {
                let unreadable = |error| CredentialError::TokenFile(path.clone(), error);
                Some(read_token(path).map_err(unreadable)?)
            }
            // `--token ''` sends none.
            None => self.token.clone().filter(|token| !token.is_empty()),
        };
        Ok(Credentials { token, tls })
    }
}

fn read_token(path: &Path) -> io::Result<String> {
    let text = raft_kv_text::read(path)?;
    let fault = match Token::new(&text) {
        Ok(_) => return Ok(text),
        Err(_) if text.trim().is_empty() => "the file is empty".to_owned(),
        Err(reason) => format!("the file must hold only the token, and {reason}"),
    };
    Err(io::Error::new(io::ErrorKind::InvalidData, fault))
}

impl Credentials {
    /// Adds the credentials to a client's builder.
    pub fn add_to(&self, mut builder: ClientBuilder) -> ClientBuilder {
        if let Some(token) = &self.token {
            builder = builder.token(token);
        }
        if let Some(tls) = self.tls() {
            builder = builder.tls(tls);
        }
        builder
    }

    /// The token, for calls that are made without a client.
    ///
    /// # Errors
    /// If it is malformed.
    pub fn token(&self) -> Result<Token, CredentialError> {
        let token = self.token.as_deref().map_or(Ok(Token::default()), Token::new);
        token.map_err(CredentialError::InvalidToken)
    }

    /// The TLS settings, for connections that are made without a client.
    pub fn tls(&self) -> Option<ClientTls> {
        self.tls.clone()
    }
}

impl fmt::Debug for CredentialFlags {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("CredentialFlags").finish_non_exhaustive()
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Credentials").finish_non_exhaustive()
    }
}
