//! Gets a module from another node.

use raft_kv_peer::Network;
use raft_kv_sandbox::ModuleHash;
use raft_kv_storage::{PluginId, node_number};
use raft_kv_topology::meta::MetaState;

pub(crate) async fn fetch_module(
    network: &Network,
    copy: &MetaState,
    id: &PluginId,
) -> Result<Vec<u8>, String> {
    let holder = network.any_of(copy.holders_of(id).into_iter().map(|node| node_number(&node)));
    let holder = holder.ok_or("no node that has it is up: start one, or upload it again")?;
    let module = network.fetch_plugin(holder, id).await?;
    if ModuleHash::of(&module).0 != *id {
        return Err("what came is another module".to_owned());
    }
    Ok(module)
}
