//! Compiles the protocol definitions without needing `protoc`.

use std::{env, error::Error, fs, path::PathBuf};

use prost::Message;

fn main() -> Result<(), Box<dyn Error>> {
    let files = ["kv", "state_machine", "admin", "raft_service"]
        .map(|name| format!("raftkv/v1/{name}.proto"));
    println!("cargo:rerun-if-changed=proto");
    println!("cargo:rerun-if-changed=formats/proto");

    let descriptors = protox::compile(&files, ["proto", "formats/proto"])?;
    let out = PathBuf::from(env::var("OUT_DIR")?).join("raftkv_descriptor.bin");
    fs::write(out, descriptors.encode_to_vec())?;
    tonic_prost_build::configure()
        .bytes(".")
        .codec_path("crate::codec::BoundedCodec")
        .extern_path(".raftkv.peer", "::raft_kv_formats::peer")
        .compile_fds(descriptors)?;
    Ok(())
}
