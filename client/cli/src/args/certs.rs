//! The commands that make certificates.

use std::{net::IpAddr, path::PathBuf, time::Duration};

use clap::Subcommand;

use super::wait;

#[derive(Debug, clap::Args)]
pub struct Certs {
    /// The folder of the CA and of the new files.
    #[arg(long, global = true, value_name = "FOLDER", default_value = "certs")]
    pub dir: PathBuf,

    #[command(subcommand)]
    pub command: CertsCommand,
}

#[derive(Debug, Subcommand)]
pub enum CertsCommand {
    /// Create a CA: ca.crt and ca.key.
    Init {
        /// How long the CA is valid.
        #[arg(long, value_name = "DURATION", default_value = "3650d", value_parser = wait)]
        valid_for: Duration,
    },
    /// Issue a node's certificate: ID.crt and ID.key.
    Node {
        /// The node's id.
        #[arg(value_parser = file_name)]
        id: String,
        /// The host names and IP addresses at which clients reach it; loopback is always included.
        #[arg(value_name = "HOST", value_parser = host)]
        hosts: Vec<String>,
        /// Leave out this host of the previous certificate; a renewal keeps all others. Can be repeated.
        #[arg(long, value_name = "HOST", value_parser = host, requires = "renew")]
        drop: Vec<String>,
        #[command(flatten)]
        lifetime: Lifetime,
    },
    /// Issue a client's certificate: NAME.crt and NAME.key.
    Client {
        /// The client's name, which becomes the common name.
        #[arg(value_parser = file_name)]
        name: String,
        #[command(flatten)]
        lifetime: Lifetime,
    },
    /// Revoke a certificate: add it to the revocation list in ca.crt, which the nodes then need.
    Revoke {
        /// The certificate's file.
        file: PathBuf,
    },
}

#[derive(Debug, clap::Args)]
pub struct Lifetime {
    /// How long the certificate is valid.
    #[arg(long, value_name = "DURATION", default_value = "365d", value_parser = wait)]
    pub valid_for: Duration,
    /// Replace the files if they exist.
    #[arg(long)]
    pub renew: bool,
}

fn file_name(text: &str) -> Result<String, &'static str> {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_.@".contains(letter);
    if text.eq_ignore_ascii_case("ca") {
        return Err("this name belongs to the CA's files");
    }
    match (1..=64).contains(&text.len()) && text.chars().all(is_allowed) {
        true => Ok(text.to_owned()),
        false => Err("write 1 to 64 letters, digits, '-', '_', '.' or '@'"),
    }
}

fn host(text: &str) -> Result<String, &'static str> {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_.*".contains(letter);
    match text.parse::<IpAddr>() {
        Ok(address) => Ok(address.to_string()),
        Err(_) if !text.is_empty() && text.chars().all(is_allowed) => Ok(text.to_owned()),
        Err(_) => Err("write one host name or IP address, without scheme, brackets or port"),
    }
}
