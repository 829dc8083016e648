//! `generate`: typed stubs for the callers of objects.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use raft_kv_interface::generate;
use raft_kv_plugin_tool::{describe, toolchain::Profile};
use raft_kv_proto::keyspace::check_keyspace_name;
use raft_kv_sandbox::check_module;

use super::{Failure, build, say};

#[derive(Debug, Args)]
pub(super) struct Generate {
    /// A module, or the folder of a project to build
    #[arg(default_value = ".")]
    source: PathBuf,
    /// The language of the stubs
    #[arg(long, value_enum)]
    lang: Language,
    /// The file to write; stdout unless given
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// For proto, the keyspace that the services call; the plugin's name unless given
    #[arg(long, value_name = "NAME")]
    keyspace: Option<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Language {
    Rust,
    Python,
    Typescript,
    Proto,
}

pub(super) fn run(Generate { source, lang, out, keyspace }: Generate) -> Result<(), Failure> {
    if keyspace.is_some() && !matches!(lang, Language::Proto) {
        let message = "--keyspace requires --lang proto: other stubs take it from their client";
        return Err(Failure::Usage(message.to_owned()));
    }
    let path = if source.is_dir() { build::compile(&source, Profile::Release)? } else { source };
    let module = build::read(&path)?;
    let interface = describe::interface_of(&module).map_err(Failure::Plugin)?;
    let interface = interface.ok_or_else(|| {
        let advice = "stubs require objects, and a module that `raft-kv-plugin build` has made";
        Failure::Usage(format!("{} has no interface: {advice}", path.display()))
    })?;
    let stubs = match lang {
        Language::Rust => generate::rust(&interface),
        Language::Python => generate::python(&interface),
        Language::Typescript => generate::typescript(&interface),
        Language::Proto => {
            let checked = check_module(&module).map_err(|error| Failure::Plugin(error.to_string()));
            let keyspace = keyspace.unwrap_or(checked?.manifest.name);
            check_keyspace_name(&keyspace).map_err(|problem| {
                Failure::Usage(format!("{problem}; give one with --keyspace"))
            })?;
            generate::protobuf::file(&interface, &keyspace)
        }
    };
    match out {
        Some(out) => std::fs::write(&out, stubs)
            .map_err(|error| Failure::Here(format!("cannot write {}: {error}", out.display()))),
        None => say(stubs.trim_end()),
    }
}
