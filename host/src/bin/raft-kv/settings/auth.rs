//! The settings of users, of end users and of the audit log.

use std::path::PathBuf;

use raft_kv::node::{Auth, TenantLimits};

use super::sources::Sources;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub struct AuthArguments {
    /// File of users and their roles, reloaded when it changes [default: every request is allowed,
    /// unless the cluster requires authentication]
    #[arg(long, value_name = "FILE.toml")]
    auth_file: Option<PathBuf>,
    /// Append the audit log to this file too, as JSON lines
    #[arg(long, value_name = "FILE")]
    audit_file: Option<PathBuf>,
    /// File that opens keyspaces to browsers and webhooks, reloaded when it changes [default: conf.d/web.toml in the
    /// data folder, once it exists]
    #[arg(long, value_name = "FILE.toml")]
    web_file: Option<PathBuf>,
}

impl AuthArguments {
    pub fn settings(self, sources: &mut Sources) -> Result<Auth, String> {
        let file = sources.optional("auth.file", self.auth_file, "every request is allowed")?;
        let audit_file = sources.optional("audit.file", self.audit_file, "only the node's log")?;
        let mut auth = Auth::new(file, audit_file);
        auth.web_file =
            sources.optional("web-file", self.web_file, "conf.d/web.toml in the data folder")?;
        Ok(auth)
    }
}

pub fn tenant_limits(sources: &mut Sources) -> Result<TenantLimits, String> {
    let mut limits = TenantLimits::default();
    limits.fuel = sources.get("tenant-limits.fuel", 0)?;
    limits.memory_bytes = sources.get("tenant-limits.memory-bytes", 0)?;
    Ok(limits)
}
