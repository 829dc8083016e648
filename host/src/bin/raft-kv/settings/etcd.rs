//! The ports that serve one keyspace each to clients of etcd.

use std::collections::BTreeMap;

use raft_kv_proto::keyspace::check_keyspace_name;

use super::sources::Sources;

pub(super) fn ports(
    sources: &mut Sources,
    flag: Option<String>,
) -> Result<BTreeMap<u16, String>, String> {
    let list = sources.optional("etcd-ports", flag, "none")?.unwrap_or_default();
    let mut ports = BTreeMap::new();
    for entry in list.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
        let wrong = |reason: &str| format!("--etcd-ports {entry:?}: {reason}");
        let parts = entry.split_once('=').and_then(|(name, port)| {
            Some((name.trim(), port.trim().parse().ok().filter(|port| *port != 0)?))
        });
        let (name, port) = parts.ok_or_else(|| wrong("write KEYSPACE=PORT, such as k8s=2379"))?;
        check_keyspace_name(name).map_err(|reason| wrong(&reason))?;
        if ports.insert(port, name.to_owned()).is_some() {
            return Err(wrong("a port serves only one keyspace"));
        }
    }
    Ok(ports)
}
