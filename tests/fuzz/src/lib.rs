//! Fuzz targets for the decoders of bytes that come from a disk, a peer, a caller or a plugin.
//!
//! A target panics if a property is broken, and is a function of its input alone. `tests/replay.rs`
//! runs the targets in every test run, and `driver/` runs them under libFuzzer.

#![forbid(unsafe_code)]

mod callers;
mod input;
mod kv;
#[cfg(feature = "node")]
mod node;
mod peer;
mod raft;
#[cfg(feature = "wasmtime")]
mod sandbox;
mod topology;

/// Valid inputs for a fuzzer to start from.
type Seeds = Vec<Vec<u8>>;

/// One decoder, or a few that read the same bytes.
#[derive(Clone, Copy)]
pub struct Target {
    /// Also the name of its folder in `regressions/`.
    pub name: &'static str,
    pub run: fn(&[u8]),
    pub seeds: fn() -> Seeds,
}

/// The targets that this build's features allow.
pub fn targets() -> Vec<Target> {
    let target = |name, run: fn(&[u8]), seeds: fn() -> Seeds| Target { name, run, seeds };
    vec![
        target("raft_entry", raft::entry, raft::entry_seeds),
        target("raft_message", raft::message, raft::message_seeds),
        target("log_store", raft::log_store, raft::log_store_seeds),
        target("shard_record", topology::record, topology::record_seeds),
        target("shard_change", topology::change, topology::change_seeds),
        target("shard_members", topology::members, topology::members_seeds),
        target("meta", topology::meta, topology::meta_seeds),
        target("meta_delta", topology::meta_delta, topology::meta_delta_seeds),
        target("peer_frame", peer::frame, peer::frame_seeds),
        target("peer_call", peer::call, peer::call_seeds),
        target("snapshot", peer::snapshot, peer::snapshot_seeds),
        target("grpc_message", callers::grpc_message, callers::grpc_message_seeds),
        target("grpc_status", callers::grpc_status, callers::grpc_status_seeds),
        target("duration", callers::duration, callers::duration_seeds),
        target("address", callers::address, callers::address_seeds),
        target("kv_request", kv::request, kv::request_seeds),
        target("kv_response", kv::response, kv::response_seeds),
        target("kv_machine", kv::machine, kv::machine_seeds),
        target("sdk_key", kv::sdk_key, kv::sdk_key_seeds),
        #[cfg(feature = "wasmtime")]
        target("module", sandbox::module, sandbox::module_seeds),
        #[cfg(feature = "wasmtime")]
        target("manifest", sandbox::manifest, sandbox::manifest_seeds),
        #[cfg(feature = "node")]
        target("storage_key", node::storage_key, node::storage_key_seeds),
        #[cfg(feature = "node")]
        target("session_row", node::session_row, node::session_row_seeds),
        #[cfg(feature = "node")]
        target("scan_url", node::scan_url, node::scan_url_seeds),
    ]
}
