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
        #[arg(long, conflicts_with = "all")]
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
    /// Only those to this keyspace.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub to: Option<String>,
    /// Only those to this endpoint.
    #[arg(long, value_name = "NAME", conflicts_with = "to", value_parser = NonEmptyStringValueParser::new())]
    pub endpoint: Option<String>,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("which").args(["id", "all"]).required(true)))]
pub struct MessageChange {
    /// The message's id, as `outbox list` prints it.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub id: Option<String>,
    /// All dead letters of the keyspace; with --waiting, all waiting messages instead.
    #[arg(long)]
    pub all: bool,
    #[command(flatten)]
    pub selection: MessageSelection,
}
