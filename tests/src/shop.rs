//! The modules of the example shops. Building one takes Node.js and npm.

use std::{fs, path::PathBuf, process::Command};

use crate::{
    binaries::profile_and_target,
    binary,
    files::{files_below, sha256},
    workspace,
};

/// The shop in this folder of `plugins`, as plugin `shop` of this version, with `edit` applied to its files.
/// It is built once for each source and each build of the tool.
///
/// # Panics
/// If it cannot be built.
pub fn shop_module(example: &str, version: &str, edit: fn(String) -> String) -> PathBuf {
    let project = profile_and_target().0.join(example);
    fs::create_dir_all(project.join("src")).unwrap();
    let lock = fs::File::create(project.join("lock")).unwrap();
    lock.lock().unwrap();

    let tool = binary("raft-kv-plugin");
    let mut inputs = format!("{:?}", tool.metadata().unwrap().modified().unwrap());
    let example = workspace().join("plugins").join(example);
    let manifests = ["package.json", "tsconfig.json"].map(|name| example.join(name));
    let sources = example.join("src");
    for file in files_below(&sources).iter().map(|file| sources.join(file)).chain(manifests) {
        let text = edit(fs::read_to_string(&file).unwrap());
        let text = text.replace(r#""version": "0.1.0""#, &format!(r#""version": "{version}""#));
        fs::write(project.join(file.strip_prefix(&example).unwrap()), &text).unwrap();
        inputs += &text;
    }
    let [module, stamp] =
        ["wasm", "inputs"].map(|kind| project.join(format!("target/shop-{version}.{kind}")));
    let inputs = sha256(inputs.as_bytes());
    if !fs::read_to_string(&stamp).is_ok_and(|built| built == inputs) {
        let mut build = Command::new(tool);
        build.arg("build").current_dir(&project).env("npm_config_prefer_offline", "true");
        let output = build.env_remove("CARGO_TARGET_DIR").output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        fs::rename(project.join("target/shop.wasm"), &module).unwrap();
        fs::write(stamp, inputs).unwrap();
    }
    module
}
