//! Builds a project into a module that a node accepts.

use std::{
    fs,
    path::{Path, PathBuf},
};

use raft_kv_plugin_tool::{
    describe, pitfalls,
    toolchain::{self, BuildError, Profile},
};

use super::{Configuration, Failure, accept, check, engine, say, test};

/// Compiles a project, and puts the interface of its objects into the module. Returns where that is.
pub(super) fn compile(dir: &Path, profile: Profile) -> Result<PathBuf, Failure> {
    let explain = |failure| match (failure, pitfalls::remedies(&toolchain::dependencies(dir))) {
        (Failure::Plugin(message), remedies) if !remedies.is_empty() => {
            // Such a crate brings dozens of refused imports.
            let message = Vec::from_iter(message.lines().take(2)).join("\n");
            Failure::Plugin(format!("{message}\n  - {}", remedies.join("\n  - ")))
        }
        (failure, _) => failure,
    };
    let (path, mut bytes) = toolchain::compile(dir, profile).map_err(|error| match error {
        BuildError::Failed => explain(error.into()),
        other => other.into(),
    })?;
    let is_undescribed =
        describe::lacks_interface(&bytes) || !raft_kv_sandbox::interface_faults(&bytes).is_empty();
    let has_init = !toolchain::is_typescript(dir)
        && raft_kv_sandbox::check_module(&bytes).is_ok_and(|info| info.startup.has_initialisers());
    if is_undescribed || has_init {
        let engine = engine()?;
        let module = accept(&path, &bytes, &engine).map_err(explain)?;
        // A node would run the module without its initialisers, and each call would repeat their work.
        if let Ok(Some(failure)) | Err(failure) = module.initialise(&engine)? {
            return Err(Failure::Plugin(pitfalls::failed_init(failure)));
        }
        if is_undescribed {
            bytes = describe::with_interface(&engine, &module, &bytes)?.map_err(Failure::Plugin)?;
        }
    }
    toolchain::publish(&path, &bytes)?;
    Ok(path)
}

/// `build`: compiles and checks, and tests the determinism of a module that reuses instances.
pub(super) fn build(
    dir: &Path,
    config: &Configuration,
    is_brief: bool,
) -> Result<PathBuf, Failure> {
    let path = compile(dir, Profile::Release)?;
    if !check(&path, is_brief)?.module.reuses_instances() {
        return Ok(path);
    }
    say("the module asks for instance reuse: testing its determinism with commands.txt")?;
    let tested = test(&path, &dir.join("commands.txt"), config, Some(1));
    let aside = path.with_extension("wasm.rejected");
    if tested.is_err() && fs::rename(&path, &aside).is_ok() {
        say(&format!("do not upload this module; it was moved to {}", aside.display()))?;
    }
    tested.map(|()| path)
}

pub(super) fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    fs::read(path).map_err(|error| {
        Failure::Usage(format!("cannot read the module {}: {error}", path.display()))
    })
}
