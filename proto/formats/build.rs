//! Compiles the formats without needing `protoc`.

use std::error::Error;

/// Messages that are `non_exhaustive`, and so can gain fields. List each new message here.
const GROWING: &[&str] =
    &["CompareRequest", "CompareResponse", "ConfirmAccessRequest", "ConfirmAccessResponse"];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=proto");
    let descriptors = protox::compile(["raftkv/peer.proto", "raftkv/stored.proto"], ["proto"])?;
    let mut config = prost_build::Config::new();
    for message in GROWING {
        config.message_attribute(format!(".raftkv.peer.{message}"), "#[non_exhaustive]");
    }
    config
        .bytes([".raftkv.peer"])
        .btree_map([".raftkv.peer.ZoneTable"])
        .compile_fds(descriptors)?;
    Ok(())
}
