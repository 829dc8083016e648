//! Names the causes of trouble, from the vitals that all nodes tell each other.

use std::{collections::BTreeMap, sync::Arc};

use raft_kv_peer::Vitals;
use raft_kv_proto::v1::ClusterFault;
use serde::Serialize;
use utoipa::ToSchema;

use super::Confirmations;
use crate::part::part;

/// A sync that takes this long is named even if all disks are as slow, as in the alert rules.
const SLOW_SYNC_MS: u64 = 100;
/// A shorter lag comes with load, and is not named.
const LONG_LAG_MS: u64 = 5000;
/// The nodes that one message names.
const MAX_NAMED: usize = 3;

/// A fault of a link, a disk, a replica, an endpoint or a clock, an overload, or a difference between nodes.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Fault {
    /// `unreachable`, `relayed`, `unsteady`, `cut_off`, `lagging`, `hung_disk`, `slow_disk`, `full_disk`,
    /// `failing_endpoint`, `wrong_clock`, `differs`, `refused_file`, `stale_access`, `overloaded`, `no_history`
    /// or `unmarked`.
    pub kind: &'static str,
    /// The node that has it, or that others cannot reach.
    pub node_id: String,
    /// The cause, for people.
    pub message: String,
    /// What follows from it, and what to do.
    pub advice: &'static str,
    /// For `differs` and `refused_file`: the entry of a file or the setting, such as `endpoints.payments`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub entry: String,
    /// For `differs` and `refused_file`: all nodes that have this difference. `node_id` is the first of them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
}

impl Fault {
    pub(super) fn new(
        kind: &'static str,
        node_id: String,
        message: String,
        advice: &'static str,
    ) -> Self {
        Fault { kind, node_id, message, advice, entry: String::new(), nodes: Vec::new() }
    }
}

impl From<Fault> for ClusterFault {
    fn from(Fault { kind, node_id, message, advice, entry, nodes }: Fault) -> Self {
        let mut fault = ClusterFault::default();
        (fault.kind, fault.node_id) = (kind.to_owned(), node_id);
        (fault.message, fault.advice) = (message, advice.to_owned());
        (fault.entry, fault.nodes) = (entry, nodes);
        fault
    }
}

part! {
    /// Lists the cluster's faults.
    pub struct Faults {
        uses network, info, meta;
        takes confirmations: Arc<Confirmations>;
    }
}

impl Faults {
    /// The cluster's faults. Nodes that reach each other list the same, within a second.
    pub fn faults(&self) -> Vec<Fault> {
        let mut nodes = self.network.vitals();
        nodes.insert(self.info.node_id.clone(), self.network.own_vitals());
        let own = nodes.iter().flat_map(|(node, vitals)| of_node(node, vitals));
        let mut faults: Vec<Fault> = own.chain(of_links(&nodes)).collect();
        faults.extend(self.confirmations.lagging_nodes());
        let copy = self.meta.copy();
        faults.retain(|fault| copy.nodes.contains_key(&fault.node_id));
        faults
    }
}

fn of_node(node: &str, vitals: &Vitals) -> Vec<Fault> {
    let mut faults = Vec::new();
    let mut add = |kind, what: &str, advice| {
        faults.push(Fault::new(kind, node.to_owned(), format!("{node} {what}"), advice));
    };
    let sync_ms = vitals.sync_micros / 1000;
    if vitals.is_hung {
        let advice = match vitals.is_down {
            true => "It counts as down. Check the disk, and stop no other node.",
            false => "Its shards have no majority without it. Check the disk.",
        };
        add("hung_disk", "has a disk that does not answer", advice);
    } else if vitals.is_slow || sync_ms >= SLOW_SYNC_MS {
        let advice = match vitals.is_slow {
            true => "Others lead its shards until its disk has kept up for a while. Check it.",
            false => "Writes wait for that. Check its disk.",
        };
        let what = match vitals.slowest_write_micros / 1000 {
            slowest if slowest > 2 * sync_ms => format!("takes up to {slowest} ms to sync"),
            _ => format!("takes {sync_ms} ms to sync"),
        };
        add("slow_disk", &what, advice);
    }
    if vitals.is_full {
        let advice = match vitals.is_down {
            true => "It counts as down. Make room or move replicas, and stop no other node.",
            false => {
                "Its shards refuse writes. Start nodes that are down, delete keys, or make room."
            }
        };
        add("full_disk", "has a nearly full disk", advice);
    }
    if vitals.is_cut_off {
        let advice = "It is not ready. Start the nodes that are down, or check its network.";
        add("cut_off", "reaches no steady majority of most shards", advice);
    }
    if vitals.lag_ms >= LONG_LAG_MS {
        let (seconds, count) = (vitals.lag_ms / 1000, vitals.lagging_replicas);
        let shards = if count == 1 { "shard" } else { "shards" };
        let advice = "The leaders answer its reads. Stop no other node until it has caught up.";
        add("lagging", &format!("lags by up to {seconds} s in {count} {shards}"), advice);
    }
    for endpoint in &vitals.failing_endpoints {
        let advice = "The calls are retried. `outbox list` shows their errors.";
        add("failing_endpoint", &format!("keeps failing to call the endpoint {endpoint}"), advice);
    }
    if vitals.has_wrong_clock {
        add("wrong_clock", "has a wrong clock", "The others' time counts. Check its time service.");
    }
    if vitals.is_overloaded {
        let advice = "It refuses calls that would wait too long. Lower the load, or add nodes.";
        add("overloaded", "is overloaded", advice);
    }
    if !vitals.history_failure.is_empty() && !vitals.is_full {
        let advice = "Only the other replicas' history can undo a mistake. Check its disk.";
        add("no_history", &format!("keeps no history: {}", vitals.history_failure), advice);
    }
    if !vitals.mark_failure.is_empty() {
        let advice = "No restore can go back to those times. Mend the cause, or take backups.";
        add("unmarked", &format!("has kept no moment of {}", vitals.mark_failure), advice);
    }
    faults
}

/// A fault of the links to one node. The fields are its kind, the verb of its message, and its advice.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct LinkFault(&'static str, &'static str, &'static str);

const UNREACHABLE: LinkFault =
    LinkFault("unreachable", "cannot reach", "Start it, or check the network.");
const RELAYED: LinkFault = LinkFault(
    "relayed",
    "cannot reach",
    "Another node relays the traffic. Check the network between them.",
);
const UNSTEADY: LinkFault = LinkFault(
    "unsteady",
    "repeatedly lost packets or the connection to",
    "Check that node for pauses, and the network for packet loss, flapping links and size limits.",
);

/// At most one of each kind for each node, with the nodes whose links to it have that fault.
fn of_links(nodes: &BTreeMap<String, Vitals>) -> impl Iterator<Item = Fault> {
    let mut callers: BTreeMap<(&str, LinkFault), Vec<&str>> = BTreeMap::new();
    for (node, vitals) in nodes {
        for (target, relay) in &vitals.broken_links {
            let fault = if relay.is_empty() { UNREACHABLE } else { RELAYED };
            callers.entry((target, fault)).or_default().push(node);
        }
        for target in &vitals.unsteady_links {
            callers.entry((target, UNSTEADY)).or_default().push(node);
        }
    }
    callers.into_iter().map(|((target, LinkFault(kind, verb, advice)), callers)| {
        let message = format!("{} {verb} {target}", listed(&callers));
        Fault::new(kind, target.to_owned(), message, advice)
    })
}

pub(super) fn listed(nodes: &[&str]) -> String {
    match nodes {
        _ if nodes.len() > MAX_NAMED => {
            format!("{} and {} more", nodes[..MAX_NAMED].join(", "), nodes.len() - MAX_NAMED)
        }
        [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        _ => nodes.concat(),
    }
}
