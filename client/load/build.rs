//! Compiles etcd's messages from the node's definitions, without needing `protoc`.

use std::error::Error;

const DEFINITIONS: &str = "../../host/etcd/proto";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed={DEFINITIONS}");
    let descriptors = protox::compile(["etcd.proto"], [DEFINITIONS])?;
    Ok(prost_build::Config::new().bytes([".etcd"]).compile_fds(descriptors)?)
}
