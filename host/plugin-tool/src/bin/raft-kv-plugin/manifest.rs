//! `manifest`: gives a module of any toolchain its custom section `raftkv`.

use std::path::PathBuf;

use clap::Args;
use raft_kv_plugin_tool::toolchain;
use raft_kv_sandbox::{Declared, ModuleError, check_module, custom_section, with_custom_section};

use super::{Failure, build, say};

const KEYS: [&str; 10] = [
    "name",
    "version",
    "abi",
    "layout",
    "takes-over",
    "accounting",
    "instances",
    "protocol",
    "slots",
    "source-hash",
];

#[derive(Debug, Args)]
pub(super) struct Manifest {
    /// The module, which is changed in place
    module: PathBuf,
    /// Lines to set, such as name=counter version=0.1.0; KEY= removes one, and `abi` follows from the others
    #[arg(value_name = "KEY=VALUE", required = true, value_parser = line)]
    lines: Vec<String>,
}

fn line(text: &str) -> Result<String, String> {
    match text.split_once('=') {
        Some((key, value)) if KEYS.contains(&key) && !value.contains('\n') => {
            Ok(format!("{text}\n"))
        }
        _ => Err(format!("write KEY=VALUE, with one of the keys {}", KEYS.join(", "))),
    }
}

/// The section with the given lines, and those that it had for other keys.
fn merged(before: &str, mut lines: Vec<String>) -> String {
    let has =
        |lines: &[String], key: &str| lines.iter().any(|line| line.starts_with(&format!("{key}=")));
    for (key, value) in before.lines().filter_map(|line| line.split_once('=')) {
        if key != "abi" && !has(&lines, key) {
            lines.push(format!("{key}={value}\n"));
        }
    }
    lines.retain(|line| !line.ends_with("=\n"));
    if !has(&lines, "abi") {
        let has_layout = has(&lines, "layout") || has(&lines, "takes-over");
        lines.push(if has_layout { "abi=1.1\n" } else { "abi=1\n" }.into());
    }
    lines.concat()
}

pub(super) fn run(Manifest { module: path, lines }: Manifest) -> Result<(), Failure> {
    let refused = |error| format!("{}: a node would refuse it: {error}", path.display());
    let module = build::read(&path)?;
    // Only a valid module can be copied section by section. Its section is checked next.
    match check_module(&module) {
        Ok(_)
        | Err(ModuleError::NoManifest | ModuleError::Manifest(_) | ModuleError::Abi { .. }) => {}
        Err(error) => return Err(Failure::Plugin(refused(error))),
    }
    let before = String::from_utf8_lossy(custom_section(&module, "raftkv").unwrap_or_default());
    let declares =
        lines.iter().any(|line| line.starts_with("protocol=") || line.starts_with("slots="));
    let module = with_custom_section(&module, "raftkv", merged(&before, lines).as_bytes());
    let manifest = match check_module(&module) {
        Ok(info) => info.manifest,
        Err(error @ ModuleError::Manifest(_)) => return Err(Failure::Usage(error.to_string())),
        Err(error) => return Err(Failure::Plugin(refused(error))),
    };
    if let Some(fault) = Declared::of(&module).fault.filter(|_| declares) {
        return Err(Failure::Usage(fault.to_owned()));
    }
    toolchain::publish(&path, &module)?;
    say(&format!("{} is now {} {}", path.display(), manifest.name, manifest.version))
}
