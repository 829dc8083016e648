//! The version and commit that the programs print for `--version`.
//!
//! This is a macro so that a new commit recompiles only the programs. A build script would also
//! recompile their packages' libraries and tests.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use proc_macro::TokenStream;

/// `git archive` writes the commit into this file. It also marks the root of RaftKV's sources.
const ARCHIVED: &str = "libs/version/archived-commit";
const SHOWN_DIGITS: usize = 8;

/// Expands to a `&str` such as `0.2.0 (1a2b3c4d)`, or to the version alone if the commit is unknown.
///
/// Do not use it in a library: each commit would recompile everything that depends on it.
#[proc_macro]
pub fn version(_: TokenStream) -> TokenStream {
    let (suffix, files) = match find_commit() {
        Some(Commit { hash, files }) => (format!(" ({hash:.SHOWN_DIGITS$})"), files),
        None => Default::default(),
    };
    // Cargo watches included files. An unnamed constant adds nothing to the program.
    let watch = |file| format!("#[cfg(not(test))] const _: &[u8] = include_bytes!({file:?});");
    let watched: String = files.iter().map(watch).collect();
    format!(r#"{{ {watched} concat!(env!("CARGO_PKG_VERSION"), {suffix:?}) }}"#)
        .parse()
        .expect("the expansion is valid Rust")
}

struct Commit {
    hash: String,
    /// At least one of these changes when the commit does.
    files: Vec<PathBuf>,
}

fn find_commit() -> Option<Commit> {
    let package = PathBuf::from(env::var("CARGO_MANIFEST_DIR").ok()?);
    let root = package.ancestors().find(|folder| folder.join(ARCHIVED).is_file())?;
    checked_out(root).or_else(|| archived(root))
}

fn checked_out(root: &Path) -> Option<Commit> {
    let file = |name: &str| {
        Some(root.join(rev_parse(root, &["--git-path", name])?)).filter(|path| path.is_file())
    };
    let branch = rev_parse(root, &["--symbolic-full-name", "HEAD"])?;
    // A packed branch has no file of its own. With nothing to watch, the commit could go stale.
    let tip = [&branch, "logs/HEAD", "reftable/tables.list"].into_iter().find_map(file)?;
    Some(Commit { hash: rev_parse(root, &["HEAD"])?, files: vec![file("HEAD")?, tip] })
}

fn archived(root: &Path) -> Option<Commit> {
    let file = root.join(ARCHIVED);
    let hash = fs::read_to_string(&file).ok()?;
    hash.starts_with(|first: char| first.is_ascii_hexdigit())
        .then(|| Commit { hash, files: vec![file] })
}

fn rev_parse(root: &Path, arguments: &[&str]) -> Option<String> {
    let mut git = Command::new("git");
    // Without `--git-dir`, git would find another project's repository around the sources.
    git.current_dir(root).args(["--git-dir=.git", "rev-parse"]).args(arguments);
    let output = git.output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim_end().to_owned())
}
