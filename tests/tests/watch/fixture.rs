//! Builds plugins from the sources in `tests/fixtures`.

use std::{fs, path::Path};

use raft_kv_tests::{binary, files::sha256, plugin_builder, workspace};

/// The module, or the tool's error. The manifest leaves the crate type to the tool.
pub fn build(name: &str, version: &str, source: &str) -> Result<Vec<u8>, String> {
    let project = Path::new(env!("CARGO_TARGET_TMPDIR")).join("prices");
    fs::create_dir_all(project.join("src")).unwrap();
    let lock = fs::File::create(project.join("lock")).unwrap();
    lock.lock().unwrap();
    let features = if source.contains("#[object") { "'objects'" } else { "" };
    let manifest = format!(
        "package = {{ name = '{name}', version = '{version}', edition = '2024' }}\n\
         dependencies.raft-kv-sdk = {{ path = '{}', features = [{features}] }}\n[workspace]\n",
        workspace().join("sdk").display()
    );
    // The tool contains the SDK, so it is newer than any module of an older one.
    let kept = project.join(sha256(format!("{manifest}{source}").as_bytes()));
    let modified = |file: &Path| fs::metadata(file).and_then(|file| file.modified()).ok();
    if modified(&kept) > modified(&binary("raft-kv-plugin")) {
        return Ok(fs::read(kept).unwrap());
    }
    // An untouched file spares cargo a build.
    for (file, text) in [("Cargo.toml", &*manifest), ("src/lib.rs", source)] {
        if !fs::read_to_string(project.join(file)).is_ok_and(|old| old == text) {
            fs::write(project.join(file), text).unwrap();
        }
    }
    let output = plugin_builder().current_dir(&project).output().unwrap();
    match output.status.code() {
        Some(0) => {
            fs::rename(project.join(format!("target/{name}.wasm")), &kept).unwrap();
            Ok(fs::read(kept).unwrap())
        }
        Some(1) => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
        _ => panic!("{output:?}"),
    }
}
