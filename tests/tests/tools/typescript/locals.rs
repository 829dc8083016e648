//! The builder's rewrite of `let` and `const` to `var`.

use std::{fs, process::Command};

use super::Project;
use crate::stdout_of;

/// Takes a project that has been built.
pub fn assert_rewritten_functions_agree(project: &Project) {
    fs::write(project.folder.join("compare.mjs"), include_str!("locals/compare.mjs")).unwrap();
    let said = stdout_of(Command::new("node").current_dir(&project.folder).arg("compare.mjs"));
    assert!(said.contains("programs agree"), "{said}");
}
