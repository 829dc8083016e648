//! The module of the example `plugins/shop-ts`. Building it takes Node.js and npm.

use std::{env, fs, path::PathBuf, process::Command};

use crate::{binary, files::sha256, workspace};

/// The shop as plugin `shop` of this version. It is built once for each source and each build of the tool.
///
/// # Panics
/// If it cannot be built.
pub fn shop_module(version: &str) -> PathBuf {
    let project = env::current_exe().unwrap().with_file_name("shop-ts");
    fs::create_dir_all(project.join("src")).unwrap();
    let lock = fs::File::create(project.join("lock")).unwrap();
    lock.lock().unwrap();

    let tool = binary("raft-kv-plugin");
    let mut inputs = format!("{:?}", tool.metadata().unwrap().modified().unwrap());
    for file in ["package.json", "tsconfig.json", "src/index.ts"] {
        let text = fs::read_to_string(workspace().join("plugins/shop-ts").join(file)).unwrap();
        let text = text.replace(r#""version": "0.1.0""#, &format!(r#""version": "{version}""#));
        fs::write(project.join(file), &text).unwrap();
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
