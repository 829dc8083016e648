//! Each provider works with the settings that the manual shows for it, and a forgery does not.
//!
//! The providers' own libraries sign, or confirm the shape of a token. No provider is contacted.

mod sign_in;
mod webhooks;

use std::{env, fs, os::unix::fs::symlink, process::Command};

use raft_kv_tests::{Node, NodeOptions, http::Response, web::WebFile};
use serde_json::Value;

use crate::stdout_of;

const MANUAL: &str = include_str!("../../../docs/operate/providers.md");

/// The manual's blocks below a heading of the second level, for the plugin of [`start`].
fn settings(heading: &str) -> Vec<String> {
    let section = MANUAL.split("\n## ").find(|section| section.starts_with(heading)).unwrap();
    let blocks = section.split("```toml\n").skip(1).map(|rest| rest.split("```").next().unwrap());
    let adapt =
        |block: &str| block.replace(".shop.", ".default.").replace("Order.notified", "paid");
    blocks.map(adapt).collect()
}

/// A node whose plugin returns what it gets.
fn start(settings: &str) -> (Node, WebFile) {
    assert!(!settings.contains("keys-url = \"https"), "keys come only from a mock");
    let module = wat::parse_str(include_str!("../../fixtures/mirror.wat")).unwrap();
    let (node, file) = (NodeOptions::new().shards(1).plugin_module(module), WebFile::new(settings));
    (node.arg("--web-file").arg(file.path()).start(), file)
}

/// The result of a function of `libraries.mjs`.
fn library(name: &str, arguments: Value) -> Value {
    let folder = tempfile::tempdir().unwrap();
    let script = folder.path().join("libraries.mjs");
    fs::write(&script, include_str!("providers/libraries.mjs")).unwrap();
    // `import` does not look at NODE_PATH.
    symlink(env::var_os("NODE_PATH").unwrap(), folder.path().join("node_modules")).unwrap();
    let mut node = Command::new("node");
    serde_json::from_str(&stdout_of(node.arg(script).arg(name).arg(arguments.to_string()))).unwrap()
}

/// The caller and the arguments, as the plugin got them.
#[track_caller]
fn mirrored(answer: &Response) -> (Value, String) {
    let text = answer.text();
    let call = text.split_once("$web $web ").and_then(|(_, call)| call.split_once('\n'));
    let (caller, rest) = call.unwrap_or_else(|| panic!("{} {text}", answer.status));
    (serde_json::from_str(caller).unwrap(), rest.split_once(' ').unwrap().1.to_owned())
}

#[track_caller]
fn assert_answer(answer: &Response, status: u16, words: &str) {
    let text = answer.text();
    assert!(answer.status == status && text.contains(words), "{words}: {} {text}", answer.status);
}
