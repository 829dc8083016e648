//! Spares the founders of a test cluster the compilation of the default plugin, most of a node's start.
//!
//! The first cluster of a build leaves its compiled module beside the test programs. Later ones still start
//! on empty folders, and get a copy while they look for each other. A node that is quicker compiles as usual.
//! [`Cluster::precompile`] shares the code of any other module.

use std::{env, fs, io, path::PathBuf, sync::LazyLock, time::Duration};

use crate::{Cluster, Node, NodeOptions, binary, files::sha256, wait_for, workspace};

/// The name of the compiled default plugin in a node's folder `plugins`.
static NAME: LazyLock<String> = LazyLock::new(|| {
    let module = fs::read(workspace().join("plugins/dist/kv.wasm")).unwrap();
    format!("{}.compiled", sha256(&module))
});

fn kept_file() -> PathBuf {
    env::current_exe().unwrap().with_file_name("kv.compiled")
}

fn is_kept() -> bool {
    let modified = |file: PathBuf| fs::metadata(file).and_then(|file| file.modified()).ok();
    modified(kept_file()) > modified(binary("raft-kv"))
}

/// Gives the module to a node that was just launched, once the node has claimed its folder.
pub(crate) fn give(node: &mut Node) -> io::Result<()> {
    if !node.has_default_module() || !is_kept() {
        return Ok(());
    }
    let draft = node.folder().join(&*NAME);
    fs::copy(kept_file(), &draft)?;
    if let Some(disk) = &node.disk {
        disk.adopt(&draft);
    }
    let claims = ["unborn.json", "identity.json"].map(|name| node.data_dir().join(name));
    wait_for("the node to claim its folder", Duration::from_secs(60), || {
        (claims.iter().any(|file| file.exists()) || node.exit_status().is_some()).then_some(())
    });
    let plugins = node.data_dir().join("plugins");
    fs::create_dir_all(&plugins)?;
    fs::rename(draft, plugins.join(&*NAME))
}

impl Cluster {
    /// Compiles a module once for all nodes, ahead of its upload. One in TypeScript takes each node seconds.
    pub async fn precompile(&self, module: &[u8]) {
        let compiler = NodeOptions::new().default_plugin().shards(1).start();
        compiler.client().await.admin().upload_plugin(module.to_vec()).await.unwrap();
        let name = format!("{}.compiled", sha256(module));
        for node in (0..self.size()).map(|place| self.node(place)) {
            let draft = node.folder().join(&name);
            fs::copy(compiler.data_dir().join("plugins").join(&name), &draft).unwrap();
            if let Some(disk) = &node.disk {
                disk.adopt(&draft);
            }
            fs::rename(draft, node.data_dir().join("plugins").join(&name)).unwrap();
        }
    }
}

/// Keeps the module of a ready node, unless one of this build is kept already.
pub(crate) fn keep(node: &Node) -> io::Result<()> {
    let compiled = node.data_dir().join("plugins").join(&*NAME);
    if !node.has_default_module() || is_kept() || !compiled.exists() {
        return Ok(());
    }
    let draft = kept_file().with_extension(node.process_id().to_string());
    fs::copy(compiled, &draft)?;
    fs::rename(draft, kept_file())
}
