//! The options of `watch`.

use std::{ffi::OsString, time::Duration};

use clap::{ValueEnum, builder::NonEmptyStringValueParser};
use raft_kv_client::{EventKind, WatchOptions};

use super::{decode, wait};
use crate::Failure;

#[derive(Debug, clap::Args)]
pub struct Watch {
    /// The key or topic, or with --prefix its beginning.
    #[arg(allow_negative_numbers = true)]
    key: OsString,
    /// Watch everything that starts with KEY; "" matches all.
    #[arg(long)]
    prefix: bool,
    /// Watch a topic of the keyspace's plugin instead of a key.
    #[arg(long)]
    topic: bool,
    /// Watch the objects of this type, whose keys are the topics; by default the plugin's main type.
    #[arg(long = "type", value_name = "TYPE", requires = "topic")]
    object_type: Option<String>,
    /// Watch topics only in the slot of this routing key.
    #[arg(long, value_name = "KEY", requires = "topic", allow_negative_numbers = true)]
    routing_key: Option<OsString>,
    /// Print the current pairs first, and then every change after them.
    #[arg(long, conflicts_with_all = ["topic", "resume"])]
    pub list: bool,
    /// Leave out the values, or the data of topics.
    #[arg(long)]
    pub keys_only: bool,
    /// Print only these kinds of changes.
    #[arg(long, value_name = "KIND,KIND", value_delimiter = ',', conflicts_with = "topic")]
    kind: Vec<Kind>,
    /// Print a resume token at the start, after each batch of events, and at each progress notification.
    #[arg(long)]
    pub print_tokens: bool,
    /// Continue after a token of --print-tokens.
    #[arg(long, value_name = "TOKEN", allow_hyphen_values = true)]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    resume: Option<String>,
    /// Exit after N events, besides listed keys; with --print-tokens, at the next token.
    #[arg(long, value_name = "N")]
    pub count: Option<u64>,
    /// The time between progress notifications, 100ms to 60s. A node that misses three is given up.
    #[arg(long, value_name = "DURATION", value_parser = wait, default_value = "5s")]
    pub progress: Duration,
    /// Read and print keys and topics in hexadecimal.
    #[arg(long)]
    pub hex: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Kind {
    Put,
    Delete,
    Expire,
}

impl Watch {
    pub fn options(&self) -> Result<WatchOptions, Failure> {
        let name = decode(self.key.clone(), self.hex)?;
        let options = match (self.topic, self.prefix) {
            (false, false) => WatchOptions::key(name),
            (false, true) => WatchOptions::prefix(name),
            (true, false) => WatchOptions::topic(name),
            (true, true) => WatchOptions::topic_prefix(name),
        };
        let options = match &self.object_type {
            Some(name) => options.of_type(name),
            None => options,
        };
        let kinds = self.kind.iter().map(|kind| match kind {
            Kind::Put => EventKind::Put,
            Kind::Delete => EventKind::Delete,
            Kind::Expire => EventKind::Expire,
        });
        let options = options
            .kinds(kinds)
            .routing_key(decode(self.routing_key.clone().unwrap_or_default(), self.hex)?)
            .resume(self.resume.clone().unwrap_or_default())
            .progress(self.progress);
        Ok(if self.keys_only { options.keys_only() } else { options })
    }
}
