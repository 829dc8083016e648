//! Has cargo compile a copy of a project's sources, in which [casts](crate::slips::casts) are checked.
//!
//! The copy lies beside `src`, so that relative paths in it lead to the same files. A wrapper of rustc swaps the
//! crate's root, and gives the copy the name `src` in messages.

use std::{
    fs, io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
};

use super::BuildError;
use crate::slips::{Source, casts};

const WRAPPER: &str = r#"#!/bin/sh
if [ "$CARGO_MANIFEST_DIR" -ef "${0%/*}/.." ]; then
    copy=${0%/*}
    for argument; do
        shift
        case $argument in "src/$RAFTKV_ROOT" | */"src/$RAFTKV_ROOT")
            project=${argument%"src/$RAFTKV_ROOT"}
            set -- "$@" "--remap-path-prefix=$project${copy##*/}=${project}src"
            argument=$project${copy##*/}/$RAFTKV_ROOT
        esac
        set -- "$@" "$argument"
    done
fi
exec ${RAFTKV_WRAPPER:+"$RAFTKV_WRAPPER"} "$@"
"#;
const WRAPPER_FILE: &str = ".rustc";

/// It is removed when it is dropped.
pub(super) struct CheckedCopy(PathBuf);

impl CheckedCopy {
    /// Makes the copy for a command of cargo, if the sources have a cast. Copies for different `purpose`s can
    /// exist at once.
    pub(super) fn attach(
        cargo: &mut Command,
        project: &Path,
        sources: &[Source],
        purpose: &str,
    ) -> Result<Option<Self>, BuildError> {
        let Ok(original) = project.join("src").canonicalize() else { return Ok(None) };
        let within = |source: &Source| Some(source.path.strip_prefix(&original).ok()?.to_owned());
        let Some(root) = sources.first().and_then(within) else { return Ok(None) };
        let checked = Vec::from_iter(
            sources.iter().filter_map(|one| Some((within(one)?, casts::checked(one)?))),
        );
        if checked.is_empty() {
            return Ok(None);
        }
        let copy = Self(project.join(format!(".raftkv-{purpose}")));
        copy.write(&original, &checked, &root)
            .map_err(|source| BuildError::Write { path: copy.0.display().to_string(), source })?;
        let earlier = cargo.get_envs().find(|(name, _)| *name == "RUSTC_WRAPPER");
        let earlier = earlier.and_then(|(_, value)| value).unwrap_or_default().to_owned();
        cargo.env("RAFTKV_WRAPPER", earlier).env("RAFTKV_ROOT", root);
        cargo.env("RUSTC_WRAPPER", copy.0.join(WRAPPER_FILE));
        Ok(Some(copy))
    }

    fn write(&self, original: &Path, checked: &[(PathBuf, String)], root: &Path) -> io::Result<()> {
        // A killed build leaves its copy.
        _ = fs::remove_dir_all(&self.0);
        mirror(original, &self.0)?;
        let replace = |file: &Path, text: &str| {
            fs::remove_file(self.0.join(file))?;
            let mut new = fs::File::create(self.0.join(file))?;
            io::Write::write_all(&mut new, text.as_bytes())?;
            // Or cargo would compile it for every build.
            new.set_modified(original.join(file).metadata()?.modified()?)
        };
        checked.iter().try_for_each(|(file, text)| replace(file, text))?;
        replace(root, &(fs::read_to_string(self.0.join(root))? + casts::FUNCTIONS))?;
        fs::write(self.0.join(".gitignore"), "*\n")?;
        fs::write(self.0.join(WRAPPER_FILE), WRAPPER)?;
        fs::set_permissions(self.0.join(WRAPPER_FILE), fs::Permissions::from_mode(0o755))
    }
}

impl Drop for CheckedCopy {
    fn drop(&mut self) {
        _ = fs::remove_dir_all(&self.0);
    }
}

/// Makes the same folders, with a link to each file.
fn mirror(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    fs::read_dir(from)?.try_for_each(|entry| {
        let entry = entry?;
        let (name, path) = (entry.file_name(), entry.path());
        match entry.file_type()?.is_dir() {
            _ if name == ".gitignore" || name == WRAPPER_FILE => Ok(()),
            true => mirror(&path, &to.join(name)),
            false => std::os::unix::fs::symlink(path, to.join(name)),
        }
    })
}
