//! The conventions for scripts that RaftKV's programs share: the flags for JSON, and the codes of errors.

use std::ffi::OsString;

use clap::{Arg, ArgAction, ArgMatches, Command, parser::ValueSource};

use crate::{ClusterOperation, Error};

/// Adds `-o` and `--json` to each command that has `--output`.
pub fn with_json_flags(command: Command) -> Command {
    let command = command.mut_subcommands(with_json_flags);
    let Some(output) = command.get_arguments().find(|one| one.get_id() == "output") else {
        return command;
    };
    // The help of `--output` names it.
    let json = Arg::new("json").long("json").action(ArgAction::SetTrue).hide(true);
    let json = json.global(output.is_global_set()).conflicts_with("output");
    let help = format!(
        "{}; --json is short for --output json",
        output.get_help().cloned().unwrap_or_default()
    );
    command.arg(json).mut_arg("output", |output| {
        output.short('o').help(help).default_value_if("json", "true", "json")
    })
}

/// Whether arguments ask for JSON. They need not be valid.
pub fn asks_for_json(arguments: &[OsString]) -> bool {
    let options = arguments.split(|argument| argument == "--").next().unwrap_or_default();
    let is_whole = |one: &OsString| {
        matches!(one.to_str(), Some("--json" | "--output=json" | "-ojson" | "-o=json"))
    };
    let is_pair =
        |pair: &[OsString]| (pair[0] == "--output" || pair[0] == "-o") && pair[1] == "json";
    options.iter().any(is_whole) || options.windows(2).any(is_pair)
}

/// The beginning of a printed command that reaches the same cluster as the program with these `--endpoints`. A
/// variable is still set when the command is pasted, and credentials are never printed.
pub fn client_program(matches: &ArgMatches) -> String {
    let is_flag = matches.value_source("endpoints") == Some(ValueSource::CommandLine);
    match matches.get_one::<String>("endpoints").filter(|_| is_flag) {
        Some(endpoints) => format!("raft-kv-client --endpoints {}", quoted(endpoints)),
        None => "raft-kv-client".to_owned(),
    }
}

/// A word as a shell takes it.
pub fn quoted(word: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "_-./:@,".contains(letter);
    match word.chars().all(is_plain) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}

/// The message of a usage error, for JSON.
pub fn usage_message(error: &clap::Error) -> String {
    let text = error.to_string();
    text.strip_prefix("error: ").unwrap_or(&text).trim_end().to_owned()
}

/// Whether the cause of an error can pass by itself.
pub fn is_transient(error: &Error) -> bool {
    error.is_passing()
        || matches!(error, Error::LockHeld { .. } | Error::Internal { .. } | Error::Other(_))
        || error.object_error().is_some_and(|refusal| refusal.name == "outbox_full")
}

/// Whether an error leaves it open if a change took effect.
pub fn is_outcome_unknown(error: &Error) -> bool {
    match error {
        // Its result is unknown, and a second run would be a second write.
        Error::AnswerNotKept { .. } => true,
        Error::RolledBack { operation } => {
            !is_switch(operation) && !operation.partly_undone.is_empty()
        }
        _ => error.may_have_taken_effect(),
    }
}

/// Whether an operation is an activation or a rollback.
pub fn is_switch(operation: &ClusterOperation) -> bool {
    matches!(operation.kind.as_str(), "activate_plugin" | "roll_back_plugin")
}

/// An error's code in JSON: HTTP's, where HTTP has the same error.
pub fn code_of(error: &Error) -> &'static str {
    match error {
        Error::NotFound { .. } => "not_found",
        Error::InvalidEndpoint { .. } | Error::InvalidArgument { .. } => "invalid_argument",
        Error::Unauthenticated { .. } => "unauthenticated",
        Error::PermissionDenied { .. } => "permission_denied",
        Error::VersionMismatch { .. } => "version_mismatch",
        Error::Plugin { .. } => "plugin_error",
        Error::Conflict { .. } => "conflict",
        Error::RolledBack { .. } => "rolled_back",
        Error::StillRunning { .. } => "still_running",
        Error::Connect { .. } => "unreachable",
        Error::Tls { .. } => "tls_failed",
        Error::NotLeader { .. } => "not_leader",
        Error::OtherCluster { .. } => "other_cluster",
        Error::OtherPlugin { .. } => "other_plugin",
        Error::AnswerNotKept { .. } => "answer_not_kept",
        Error::Unsupported { .. } => "unknown_path",
        Error::Unavailable { .. } => "unavailable",
        Error::ResourceExhausted { .. } => "resource_exhausted",
        Error::QuotaExceeded { .. } => "quota_exceeded",
        Error::Compacted { .. } => "compacted",
        Error::LockHeld { .. } => "lock_held",
        Error::Timeout { .. } => "timeout",
        _ => "internal",
    }
}
