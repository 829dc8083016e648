//! The folder in which the nodes of all tests share compiled modules. Compiling is most of a node's start.

use std::{fs, path::Path, sync::LazyLock};

use crate::{NodeOptions, binaries::profile_and_target, binary};

const VARIABLE: &str = "RAFTKV_SHARED_ARTIFACTS";

/// Beside the programs, without the files of earlier builds.
static FOLDER: LazyLock<String> = LazyLock::new(|| {
    let folder = profile_and_target().0.join("artifacts");
    fs::create_dir_all(&folder).unwrap();
    let modified = |file: &Path| fs::metadata(file).and_then(|file| file.modified()).ok();
    let built = modified(&binary("raft-kv"));
    for file in fs::read_dir(&folder).unwrap().flatten().map(|entry| entry.path()) {
        if modified(&file) < built {
            // Another test may be quicker.
            let _ = fs::remove_file(file);
        }
    }
    folder.display().to_string()
});

pub(crate) fn variable() -> (&'static str, String) {
    (VARIABLE, FOLDER.clone())
}

impl NodeOptions {
    /// Has it compile every module, also one that another node has compiled.
    pub fn compiling_itself(self) -> Self {
        self.env(VARIABLE, "")
    }
}
