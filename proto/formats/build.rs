//! Compiles the formats without needing `protoc`.

use std::error::Error;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=proto");
    let descriptors = protox::compile(["raftkv/peer.proto", "raftkv/stored.proto"], ["proto"])?;

    prost_build::Config::new()
        .bytes([".raftkv.peer"])
        .boxed(".raftkv.peer.RecordsOrder.candidate")
        .btree_map([".raftkv.peer.ZoneTable"])
        .compile_fds(descriptors)?;
    Ok(())
}
