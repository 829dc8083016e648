//! `generate`: typed stubs for the callers of objects.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use raft_kv::author::{describe, toolchain::Profile};
use raft_kv_interface::generate;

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
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Language {
    Rust,
    Python,
    Typescript,
}

pub(super) fn run(Generate { source, lang, out }: Generate) -> Result<(), Failure> {
    let path = if source.is_dir() { build::compile(&source, Profile::Release)? } else { source };
    let interface = describe::interface_of(&build::read(&path)?).map_err(Failure::Plugin)?;
    let interface = interface.ok_or_else(|| {
        let advice = "stubs require objects, and a module that `raft-kv-plugin build` has made";
        Failure::Usage(format!("{} has no interface: {advice}", path.display()))
    })?;
    let stubs = match lang {
        Language::Rust => generate::rust(&interface),
        Language::Python => generate::python(&interface),
        Language::Typescript => generate::typescript(&interface),
    };
    match out {
        Some(out) => std::fs::write(&out, stubs)
            .map_err(|error| Failure::Here(format!("cannot write {}: {error}", out.display()))),
        None => say(stubs.trim_end()),
    }
}
