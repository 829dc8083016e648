//! `manifest`: gives a module of any toolchain its custom section `raftkv`.

use std::path::PathBuf;

use clap::Args;
use raft_kv::{
    author::toolchain,
    wasm::{ModuleError, check_module, with_custom_section},
};

use super::{Failure, build, say};

const KEYS: [&str; 8] =
    ["name", "version", "abi", "layout", "takes-over", "accounting", "instances", "source-hash"];

#[derive(Debug, Args)]
pub(super) struct Manifest {
    /// The module, which is changed in place
    module: PathBuf,
    /// The section's lines, such as name=counter version=0.1.0; `abi` follows from the others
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

pub(super) fn run(Manifest { module: path, mut lines }: Manifest) -> Result<(), Failure> {
    let has = |key| lines.iter().any(|line| line.starts_with(key));
    if !has("abi=") {
        lines.push(
            if has("layout=") || has("takes-over=") { "abi=1.1\n" } else { "abi=1\n" }.into(),
        );
    }
    let refused = |error| format!("{}: a node would refuse it: {error}", path.display());
    let module = build::read(&path)?;
    // Only a valid module can be copied section by section. Its section is checked next.
    match check_module(&module) {
        Ok(_)
        | Err(ModuleError::NoManifest | ModuleError::Manifest(_) | ModuleError::Abi { .. }) => {}
        Err(error) => return Err(Failure::Plugin(refused(error))),
    }
    let module = with_custom_section(&module, "raftkv", lines.concat().as_bytes());
    let manifest = match check_module(&module) {
        Ok(info) => info.manifest,
        Err(error @ ModuleError::Manifest(_)) => return Err(Failure::Usage(error.to_string())),
        Err(error) => return Err(Failure::Plugin(refused(error))),
    };
    toolchain::publish(&path, &module)?;
    say(&format!("{} is now {} {}", path.display(), manifest.name, manifest.version))
}
