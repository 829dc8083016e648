//! `page`: a project's page as static files.

use std::path::Path;

use raft_kv_interface::generate;
use raft_kv_plugin_tool::{describe, page, toolchain::Profile};

use super::{Failure, build, say};

pub(super) fn run(project: &Path) -> Result<(), Failure> {
    let sources = project.join(page::FOLDER);
    if !sources.is_dir() {
        let advice = "`new NAME --template chat` makes a project with a page";
        return Err(Failure::Usage(format!("there is no folder {}: {advice}", sources.display())));
    }
    let module = build::read(&build::compile(project, Profile::Release)?)?;
    let folder = project.join("target/web");
    page::write(&folder, &page::build(project, &stub_of(&module))?)?;
    say(&format!("wrote the page to {}", folder.display()))
}

/// It is empty for a plugin without objects.
pub(super) fn stub_of(module: &[u8]) -> String {
    let interface = describe::interface_of(module).ok().flatten();
    interface.as_ref().map(generate::typescript).unwrap_or_default()
}
