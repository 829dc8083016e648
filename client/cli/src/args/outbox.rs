//! The commands on waiting messages and dead letters.

use clap::{ArgGroup, Args, Subcommand, builder::NonEmptyStringValueParser};

#[derive(Debug, Subcommand)]
pub enum OutboxCommand {
    /// Print the waiting messages and the dead letters, with their errors.
    List(MessageSelection),
    /// Send dead letters again, and end the back-off of waiting messages.
    Retry {
        #[command(flatten)]
        change: MessageChange,
        /// Retry it although its outcome is unknown. It may then take effect twice.
        #[arg(long, conflicts_with_all = ["all", "sender", "path", "error"])]
        force: bool,
    },
    /// Remove dead letters, or end waiting messages with an unknown outcome.
    Drop(MessageChange),
}

#[derive(Debug, Args)]
pub struct MessageSelection {
    /// Only dead letters.
    #[arg(long, conflicts_with = "waiting")]
    pub dead: bool,
    /// Only waiting messages.
    #[arg(long)]
    pub waiting: bool,
    /// Only messages to this keyspace.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub to: Option<String>,
    /// Only messages to this endpoint.
    #[arg(long, value_name = "NAME", conflicts_with = "to", value_parser = NonEmptyStringValueParser::new())]
    pub endpoint: Option<String>,
    /// Only messages that this key has sent.
    #[arg(long, value_name = "KEY", value_parser = NonEmptyStringValueParser::new())]
    pub sender: Option<String>,
    /// Only messages whose path below the endpoint's URL, or whose target's key, begins with this.
    #[arg(long, value_name = "PREFIX", value_parser = NonEmptyStringValueParser::new())]
    pub path: Option<String>,
    /// Only messages whose error contains this.
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    pub error: Option<String>,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("which").args(["id", "all", "sender", "path", "error"]).required(true).multiple(true)))]
pub struct MessageChange {
    /// The message's id, as `outbox list` prints it.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub id: Option<String>,
    /// All dead letters of the keyspace; with --waiting, all waiting messages instead.
    #[arg(long, conflicts_with = "id")]
    pub all: bool,
    #[command(flatten)]
    pub selection: MessageSelection,
}
