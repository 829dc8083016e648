//! Keeps a copy of a data folder that starts at another address out of the original cluster.
//!
//! The copy knows the addresses of the original nodes, which would take it for a member that has moved. So
//! it calls them only if the command line names one of them. If all nodes have new addresses, the copies are
//! a cluster of their own, and each derives the same new id.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64;

use super::{
    NodeConfig, NodeError, addresses,
    identity::{DataFolder, Identity},
};

/// Decides which cluster a copied folder belongs to. A new id is stored once the node starts.
pub(super) fn place(config: &NodeConfig, folder: &mut DataFolder) -> Result<(), NodeError> {
    let Some(identity) = folder.identity().cloned() else { return Ok(()) };
    let mut others = addresses::recorded(config, &identity);
    let (me, now) = (&config.node_id, config.advertised());
    let Some(before) = others.remove(me).filter(|before| *before != now) else { return Ok(()) };
    let mut listed = config.cluster.clone().unwrap_or_default();
    let is_named = |(node, at): (&String, &String)| {
        listed.get(node) == Some(at) || config.join.through.as_ref() == Some(at)
    };
    if others.iter().any(is_named) {
        return Ok(());
    }
    listed.entry(me.clone()).or_insert_with(|| now.clone());
    let shown = config.data_dir.display();
    if let Some((other, at)) = others.iter().find(|(other, _)| !listed.contains_key(*other)) {
        return Err(NodeError::Config(format!(
            "the data folder {shown} is a copy, and node {me} was at {before}, not at {now}. If this \
             node takes the original's place, add --join with the address of another node, such as \
             {at} for {other}. To run a copy of the whole cluster, give each node --cluster with the \
             new addresses of all nodes"
        )));
    }
    let cluster_id = id_of_copy(&identity.cluster_id, &listed);
    tracing::warn!(
        "the data folder {shown} is a copy, and all its nodes have new addresses: it belongs to the \
         new cluster {cluster_id}, and clients of cluster {} must reconnect",
        identity.cluster_id
    );
    folder.assume(Identity { cluster_id, ..identity });
    Ok(())
}

/// The second half of the id stays, so a start that is repeated after a crash derives the same id.
fn id_of_copy(original: &str, nodes: &BTreeMap<String, String>) -> String {
    let kept = original.get(16..).unwrap_or_default();
    let nodes: String = nodes.iter().map(|(node, address)| format!(",{node}={address}")).collect();
    format!("{:016x}{kept}", xxh3_64(format!("{kept}{nodes}").as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_of_a_copy_follows_from_the_original_and_the_addresses_once() {
        let at = |port: u16| BTreeMap::from([("node1".to_owned(), format!("host:{port}"))]);
        let [one, other] = ["1", "2"].map(|digit| digit.repeat(32));
        let copy = id_of_copy(&one, &at(1));
        assert_eq!((copy.len(), id_of_copy(&copy, &at(1))), (32, copy.clone()));
        assert!(![id_of_copy(&one, &at(2)), id_of_copy(&other, &at(1)), one].contains(&copy));
    }
}
