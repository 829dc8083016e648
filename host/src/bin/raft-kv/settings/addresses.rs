//! The settings that are addresses: where the node listens, and where it finds the others.

use std::{collections::BTreeMap, net::Ipv6Addr};

use raft_kv::node::{Address, host_and_port};

use super::{Arguments, sources::Sources, value::Setting};

/// Where the node listens, and how it finds its cluster.
pub(super) struct Addresses {
    pub host: String,
    pub port: u16,
    pub advertise: Option<Address>,
    pub cluster: Option<BTreeMap<String, String>>,
    pub join: Option<String>,
    pub peers: BTreeMap<String, String>,
}

pub(super) fn addresses(
    arguments: &Arguments,
    node_id: &str,
    sources: &mut Sources,
) -> Result<Addresses, String> {
    let cluster = sources.optional("cluster", arguments.cluster.clone(), "this node alone")?;
    let cluster = cluster.as_deref().map(parse_nodes).transpose();
    let cluster = cluster.map_err(|error| format!("--cluster: {error}"))?;
    let listed = cluster.as_ref().and_then(|cluster| cluster.get(node_id));
    let own = listed.map(|address| Address::parse(address)).transpose()?;
    let (own_host, own_port, source) = match &own {
        Some(own) => (own.host(), own.port(), "this node's entry in cluster"),
        None => ("127.0.0.1", 5001, "default"),
    };
    let host = sources.derived("host", arguments.host.clone(), (own_host.to_owned(), source))?;
    let host = parse_host(&host)?;
    let port = sources.derived("port", arguments.port, (own_port, source))?;
    let advertise = arguments.advertise.as_deref().map(Address::parse).transpose();
    let advertise = advertise.map_err(|error| format!("--advertise: {error}"))?;
    let usual = listed.cloned().unwrap_or_else(|| host_and_port(&host, port));
    let advertise = sources.optional("advertise", advertise, &usual)?;
    let join = sources.optional("join", arguments.joining.join.clone(), "none")?;
    let join = join.as_deref().map(parse_join).transpose()?;
    let peers = sources.table("peers", parse_nodes)?;
    for (node, address) in &peers {
        Address::parse(address).map_err(|error| format!("peers.{node}: {error}"))?;
    }
    Ok(Addresses { host, port, advertise, cluster, join, peers })
}

pub(super) fn allowed_hosts(
    sources: &mut Sources,
    flag: Option<String>,
) -> Result<Vec<String>, String> {
    let list = sources.optional("allowed-hosts", flag, "none")?.unwrap_or_default();
    let names = list.split(',').map(str::trim).filter(|name| !name.is_empty());
    let is_of_name = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    let checked = |name: &str| match name.bytes().all(is_of_name) {
        true => Ok(name.to_owned()),
        false => Err(format!("--allowed-hosts {name:?}: write a name, without scheme, port or *")),
    };
    names.map(checked).collect()
}

/// The host to listen on. IPv6 may be in brackets.
fn parse_host(text: &str) -> Result<String, String> {
    let host = text.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(text);
    let without_zone = host.split_once('%').map_or(host, |(ip, _)| ip);
    if host.is_empty() || (host.contains(':') && without_zone.parse::<Ipv6Addr>().is_err()) {
        return Err(format!("--host {text:?}: write a name or an IP address, without a port"));
    }
    Ok(host.to_owned())
}

/// The node to join through, whether or not it is written as a URL.
fn parse_join(at: &str) -> Result<String, String> {
    let address = at.strip_prefix("http://").or_else(|| at.strip_prefix("https://"));
    let address = address.unwrap_or(at).trim_end_matches('/');
    Address::parse(address).map_err(|error| format!("--join: {error}"))?;
    Ok(address.to_owned())
}

/// Reads a list of nodes and their addresses.
fn parse_nodes(list: &str) -> Result<BTreeMap<String, String>, String> {
    let (mut nodes, mut taken) = (BTreeMap::new(), Vec::<Address>::new());
    for node in list.split(',').map(str::trim).filter(|node| !node.is_empty()) {
        let fail = |error: &str| format!("{node:?}: {error}");
        let (id, text) = node.split_once('=').ok_or_else(|| fail("write node1=127.0.0.1:5001"))?;
        let address = Address::parse(text).map_err(|error| fail(&error))?;
        if taken.iter().any(|other| other.is_same(&address)) {
            return Err(fail("another node has the same address"));
        }
        taken.push(address);
        if nodes.insert(id.to_owned(), text.to_owned()).is_some() {
            return Err(fail("the list has this node twice"));
        }
    }
    if nodes.is_empty() {
        return Err("the list is empty; write node1=127.0.0.1:5001,...".to_owned());
    }
    Ok(nodes)
}
