//! The commands on failing timers.

use clap::{ArgGroup, Args, Subcommand, builder::NonEmptyStringValueParser};

#[derive(Debug, Subcommand)]
pub enum TimerCommand {
    /// Print the timers whose last attempt failed, or that wait for room.
    List(TimerSelection),
    /// Make failing timers due now.
    Retry(TimerChange),
    /// Remove failing timers without running them.
    Drop(TimerChange),
}

#[derive(Debug, Args)]
pub struct TimerSelection {
    /// Only the timers of this object or routing key.
    #[arg(id = "object", value_name = "KEY", value_parser = NonEmptyStringValueParser::new())]
    pub key: Option<String>,
    /// Only timers of this object type.
    #[arg(long = "type", value_name = "TYPE", value_parser = NonEmptyStringValueParser::new())]
    pub object_type: Option<String>,
    /// Only timers with this name.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    pub name: Option<String>,
    /// Only parked timers.
    #[arg(long)]
    pub parked: bool,
}

#[derive(Debug, Args)]
#[command(group(
    ArgGroup::new("which").args(["object", "object_type", "name", "parked", "all"]).required(true).multiple(true)
))]
pub struct TimerChange {
    #[command(flatten)]
    pub selection: TimerSelection,
    /// All failing timers of the keyspace.
    #[arg(long, conflicts_with_all = ["object", "object_type", "name", "parked"])]
    pub all: bool,
}
