//! The ports that serve one keyspace each to clients of etcd.

use std::collections::BTreeMap;

use raft_kv_proto::keyspace::check_keyspace_name;

use super::{sources::Sources, value::Setting};

/// The keyspace of each port.
#[derive(Clone, Default)]
struct Ports(BTreeMap<u16, String>);

impl Setting for Ports {
    fn parse(list: &str) -> Result<Self, String> {
        let mut ports = BTreeMap::new();
        for entry in list.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
            let wrong = |reason: &str| format!("{entry:?}: {reason}");
            let parts = entry.split_once('=').and_then(|(name, port)| {
                Some((name.trim(), port.trim().parse().ok().filter(|port| *port != 0)?))
            });
            let (name, port) =
                parts.ok_or_else(|| wrong("write KEYSPACE=PORT, such as k8s=2379"))?;
            check_keyspace_name(name).map_err(|reason| wrong(&reason))?;
            if ports.insert(port, name.to_owned()).is_some() {
                return Err(wrong("a port serves only one keyspace"));
            }
        }
        Ok(Ports(ports))
    }

    fn to_toml(&self) -> String {
        let entries = self.0.iter().map(|(port, name)| format!("{name}={port}"));
        Vec::from_iter(entries).join(",").to_toml()
    }
}

pub(super) fn ports(
    sources: &mut Sources,
    flag: Option<String>,
) -> Result<BTreeMap<u16, String>, String> {
    let flag = flag.as_deref().map(Ports::parse).transpose();
    let flag = flag.map_err(|error| format!("--etcd-ports {error}"))?;
    Ok(sources.optional("etcd-ports", flag, "none")?.unwrap_or_default().0)
}
