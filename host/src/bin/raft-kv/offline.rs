//! The commands for the data folder of a stopped node: `raft-kv check`, `recover` and `migrate`.

use std::{
    fmt::Display,
    io::Write,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::ExitCode,
};

use clap::{Args, CommandFactory, FromArgMatches, Parser, ValueEnum};
use raft_kv::node::offline::{
    Action, OfflineError, RecoverOptions, check, migrate, recover_with_warnings,
};
use raft_kv_client::scripting::{asks_for_json, usage_message, with_json_flags};
use raft_kv_text::{escape, escape_json, escape_lines, to_stderr};
use serde::Serialize;

use super::{FAILED, USAGE, privacy};

/// The first arguments that name one of them.
pub const COMMANDS: [&str; 3] = ["check", "recover", "migrate"];

const DAMAGED: u8 = 1;

#[derive(Debug, Parser)]
#[command(name = "raft-kv")]
enum Command {
    /// Verifies the data folder of a stopped node, and changes nothing
    #[command(after_help = "Exit codes: 0 no damage, 1 damage, 2 wrong usage, 3 not checked.")]
    Check(Common),
    /// Makes a new cluster of the nodes that are left when a majority is lost for good
    #[command(after_help = "Without --confirm this is a dry run. See docs/operate/disaster.md.")]
    Recover(Recover),
    /// Converts the data folders of a stopped cluster of format 2 into a backup, and leaves them unchanged
    #[command(
        after_help = "Stop the clients first, then the nodes with SIGTERM. `raft-kv-client restore` \
                            loads the backup into a new cluster. See docs/operate/migrate.md."
    )]
    Migrate(Migrate),
}

#[derive(Debug, Args)]
struct Migrate {
    /// The data folders of all nodes
    #[arg(long, value_name = "FOLDER", required = true, num_args = 1..)]
    data_dir: Vec<PathBuf>,
    /// A new or empty folder for the backup
    #[arg(long, value_name = "FOLDER")]
    to: PathBuf,
    /// How the report is printed
    #[arg(long, value_enum, default_value_t = Output::Text)]
    output: Output,
}

#[derive(Debug, Args)]
struct Common {
    /// The node's data folder
    #[arg(long, value_name = "FOLDER", env = "RAFT_KV_DATA_DIR")]
    data_dir: PathBuf,
    /// How the report is printed
    #[arg(long, value_enum, default_value_t = Output::Text)]
    output: Output,
}

#[derive(Debug, Args)]
struct Recover {
    #[command(flatten)]
    common: Common,
    /// Write this folder's inventory to a file, if several nodes survive
    #[arg(long, value_name = "FILE", conflicts_with_all = ["survivors", "confirm"])]
    export: Option<PathBuf>,
    /// The inventories of all survivors, this node's included
    #[arg(long, value_name = "FILE,...", value_delimiter = ',')]
    survivors: Vec<PathBuf>,
    /// Carry the plan out
    #[arg(long)]
    confirm: bool,
    /// Give up slots without a surviving replica, and log entries that cannot be applied
    #[arg(long, requires = "confirm")]
    force: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Output {
    Text,
    Json,
}

/// Runs the command that the program's arguments name.
pub fn run() -> ExitCode {
    let matches = with_json_flags(Command::command()).try_get_matches();
    let command = match matches.and_then(|matches| Command::from_arg_matches(&matches)) {
        Ok(command) => command,
        Err(error) if error.use_stderr() && wants_json() => {
            return complain(&usage_message(&error), USAGE);
        }
        Err(error) if error.use_stderr() => {
            to_stderr(&error);
            return ExitCode::from(USAGE);
        }
        Err(error) => error.exit(),
    };
    if let Err(error) = raft_kv_common::failpoint::set_up(|| ()) {
        return complain(&error, USAGE);
    }
    // RocksDB and the Raft log keep their files open, as in a node.
    if let Err(error) = super::raise_file_limit() {
        return complain(&error, FAILED);
    }
    match &command {
        Command::Recover(Recover { common, confirm: true, .. }) => {
            if let Err(error) = privacy::close(&common.data_dir) {
                return complain(&error, FAILED);
            }
        }
        // Scratch copies of the data, and inventories.
        _ => privacy::for_owner(),
    }
    let printed = match command {
        Command::Check(Common { data_dir, output }) => check(&data_dir)
            .map(|found| print(&found, output, if found.damaged { DAMAGED } else { 0 })),
        Command::Migrate(Migrate { data_dir, to, output }) => {
            migrate(&data_dir, &to).map(|report| print(&report, output, 0))
        }
        Command::Recover(Recover { common, export, survivors, confirm, force }) => {
            warn_of_other_owner(&common.data_dir);
            let action = match export {
                Some(file) => Action::Export(file),
                None if confirm => Action::Confirm { force },
                None => Action::DryRun,
            };
            let options = RecoverOptions { data_dir: common.data_dir, survivors, action };
            recover_with_warnings(&options).map(|report| print(&report, common.output, 0))
        }
    };
    printed.unwrap_or_else(|error: OfflineError| {
        complain(&error, if error.is_usage() { USAGE } else { FAILED })
    })
}

/// A recovery's files belong to the user who runs it, and the node has to write them.
fn warn_of_other_owner(folder: &Path) {
    let Ok(owner) = folder.join("identity.json").metadata().map(|file| file.uid()) else { return };
    if owner != rustix::process::geteuid().as_raw() {
        to_stderr(&format_args!(
            "warning: the folder's files belong to user {owner}, who cannot use those that you \
             create: recover as that user, or afterwards run `chown -R {owner} {}`",
            folder.display()
        ));
    }
}

fn print(report: &(impl Display + Serialize), output: Output, code: u8) -> ExitCode {
    let text = match output {
        Output::Text => Ok(escape_lines(&report.to_string()).into_owned()),
        Output::Json => {
            serde_json::to_string(report).map(|json| format!("{}\n", escape_json(&json)))
        }
    };
    let printed =
        text.map_err(Into::into).and_then(|text| std::io::stdout().write_all(text.as_bytes()));
    match printed {
        Ok(()) => ExitCode::from(code),
        Err(error) => complain(&format!("cannot print the report: {error}"), FAILED),
    }
}

fn complain(message: &dyn Display, code: u8) -> ExitCode {
    if wants_json() {
        let error = serde_json::json!({ "error": {
            "code": if code == USAGE { "invalid_argument" } else { "tool_failed" },
            "message": message.to_string(),
            "retryable": false,
        } });
        to_stderr(&escape_json(&error.to_string()));
    } else {
        to_stderr(&escape(&format!("raft-kv: {message}")));
    }
    ExitCode::from(code)
}

fn wants_json() -> bool {
    asks_for_json(&Vec::from_iter(std::env::args_os()))
}
