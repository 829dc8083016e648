//! Compiles the messages without needing `protoc`, and keeps their descriptors for JSON.

use std::{env, error::Error, fs, path::Path};

use prost::Message;

const OF_THE_PLUGIN: [&str; 8] = [
    "KeyValue",
    "Event",
    "RangeRequest",
    "PutRequest",
    "DeleteRangeRequest",
    "Compare",
    "RequestOp",
    "TxnRequest",
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=proto");
    let descriptors = protox::compile(["etcd.proto"], ["proto"])?;
    fs::write(Path::new(&env::var("OUT_DIR")?).join("etcd.bin"), descriptors.encode_to_vec())?;
    let mut config = prost_build::Config::new();
    for name in OF_THE_PLUGIN {
        let path = format!("::raft_kv_plugin_etcd::protocol::{name}");
        config.extern_path(format!(".etcd.{name}"), path);
    }
    config.bytes([".etcd"]).compile_fds(descriptors)?;
    Ok(())
}
