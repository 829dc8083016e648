//! New projects that are copies of the example applications in `plugins`.

use std::path::Path;

use crate::project::{ProjectError, check_absent, check_name, write};

/// A whole application in TypeScript.
#[derive(Clone, Copy, Debug)]
pub struct Application {
    /// The name of the template, and of the example's plugin and keyspace.
    pub name: &'static str,
    files: &'static [(&'static str, &'static str)],
}

macro_rules! application {
    ($name:literal) => {
        Application { name: $name, files: &include!(concat!(env!("OUT_DIR"), "/", $name, ".rs")) }
    };
}

/// The examples have their own name after these, where a new project has its name.
const BEFORE_NAME: [&str; 7] =
    ["# ", "\"name\": \"", "\"keyspace\": \"", "[keyspaces.", "--keyspace ", "/ks/", "grant "];

impl Application {
    /// All templates.
    pub const ALL: &[Self] =
        &[application!("shop"), application!("chat"), application!("leaderboard")];

    /// Makes a project in a new folder.
    ///
    /// # Errors
    /// If the name is invalid, the folder exists, or a file cannot be written.
    pub fn make(self, name: &str, folder: &Path) -> Result<(), ProjectError> {
        check_name(name)?;
        check_absent(folder)?;
        let rename = |text: String, before: &str| {
            text.replace(&format!("{before}{}", self.name), &format!("{before}{name}"))
        };
        for &(path, text) in self.files {
            write(&folder.join(path), &BEFORE_NAME.into_iter().fold(text.to_owned(), rename))?;
        }
        write(&folder.join(".gitignore"), "/target\n/data\n/node_modules\n")?;
        crate::typescript::write_sdk(folder)
            .map_err(|source| ProjectError::Write { path: folder.display().to_string(), source })
    }
}
