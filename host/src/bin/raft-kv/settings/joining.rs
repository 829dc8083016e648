//! The settings of joins.

use raft_kv::node::{Auth, JoinSecret, Joining};

use super::{sources::Sources, value::Setting};

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(super) struct JoinArguments {
    /// A node of a running cluster that this one is to join
    #[arg(long, value_name = "HOST:PORT", conflicts_with_all = ["cluster", "shards", "slots"])]
    pub join: Option<String>,
    /// The token from `raft-kv-client node token`, for a join or a new data folder. Prefer the variable:
    /// other users of the machine see a command line
    #[arg(long, value_name = "TOKEN", value_parser = JoinSecret::parse)]
    join_token: Option<JoinSecret>,
    /// Let another node join through this one only with a token or a node's certificate. It is always on
    /// while the cluster requires authentication [default: on with a file of users]
    #[arg(long, value_name = "true|false", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = <bool as Setting>::parse)]
    require_join_token: Option<bool>,
}

impl Setting for JoinSecret {
    fn parse(text: &str) -> Result<Self, String> {
        // `$(cat FILE)` keeps a byte-order mark and a carriage return.
        let text = raft_kv_text::decode(text.as_bytes()).map_err(|error| error.to_string())?;
        Ok(JoinSecret(text.trim().to_owned()))
    }

    fn to_toml(&self) -> String {
        "(hidden)".to_owned()
    }
}

pub(super) fn read(
    sources: &mut Sources,
    arguments: JoinArguments,
    through: Option<String>,
    auth: &Auth,
) -> Result<Joining, String> {
    let token = sources.secret("join-token", arguments.join_token)?;
    let flag = arguments.require_join_token;
    let chosen = sources.optional("require-join-token", flag, "on with a file of users")?;
    let requires_token = chosen.unwrap_or(auth.file.is_some());
    Ok(Joining { through, token, requires_token })
}
